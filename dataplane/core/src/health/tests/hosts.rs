//! When a real server's host counts as dead.

use std::net::IpAddr;

use super::*;

const A: &str = "10.1.0.1:80";
const B: &str = "10.1.0.2:80";
const C: &str = "10.1.0.3:80";
/// A host on another link.
const FAR: &str = "10.2.0.1:80";

#[derive(Default)]
struct Network {
    hosts: Hosts,
    second: u64,
    /// The hosts that were pinged in the last round.
    pinged: Vec<SocketAddr>,
}

impl Network {
    /// All `servers` have passed a check, and those in `answering` have answered a ping.
    fn new(servers: &[&str], answering: &[&str]) -> Self {
        let mut network = Self::default();
        servers.iter().for_each(|server| network.probe(server, Evidence::Answered));
        network.rounds(1, answering);
        network
    }

    fn probe(&mut self, server: &str, evidence: Evidence) {
        self.hosts.handle_probe(at(server), evidence, seconds(self.second));
    }

    /// Runs rounds in which only `answering` answer pings, and returns the dead hosts.
    fn rounds(&mut self, count: u32, answering: &[&str]) -> Vec<String> {
        let mut dead = BTreeSet::new();
        for _ in 0..count {
            self.pinged = self.hosts.begin_round(8);
            let ping = |address: &SocketAddr| Ping {
                host: address.ip(),
                link: Some(IpAddr::from([10, if *address == at(FAR) { 2 } else { 1 }, 0, 254])),
                is_answered: answering.iter().any(|server| at(server) == *address),
            };
            self.second += 1;
            let pings = Vec::from_iter(self.pinged.iter().map(ping));
            dead = self.hosts.end_round(&pings, seconds(self.second));
        }
        dead.iter().map(|host| format!("{host}:80")).collect()
    }
}

#[test]
fn a_host_is_dead_after_ten_silent_rounds_and_until_it_answers() {
    let mut network = Network::new(&[A, B], &[A, B]);
    assert!(!network.hosts.needs_round(), "healthy hosts are pinged only once");
    network.probe(A, Evidence::Silent);
    assert!(network.hosts.needs_round());
    assert!(network.rounds(9, &[B]).is_empty());
    assert_eq!(network.rounds(1, &[B]), [A]);
    assert!(network.rounds(1, &[A, B]).is_empty());
    assert!(!network.hosts.needs_round());
}

#[test]
fn a_host_that_answers_pings_or_checks_is_not_dead() {
    let mut network = Network::new(&[A, B], &[A, B]);
    for _ in 0..20 {
        network.probe(A, Evidence::Silent);
        assert!(network.rounds(1, &[A, B]).is_empty(), "its accept queue is full");
    }
    for _ in 0..4 {
        network.probe(A, Evidence::Silent);
        assert!(network.rounds(9, &[B]).is_empty(), "another of its ports answers");
        network.probe("10.1.0.1:443", Evidence::Answered);
    }
}

#[test]
fn a_passing_program_does_not_keep_a_host_alive() {
    let mut network = Network::new(&[A, B], &[A, B]);
    network.probe(A, Evidence::Silent);
    network.rounds(5, &[B]);
    network.probe(A, Evidence::None);
    assert_eq!(network.rounds(5, &[B]), [A]);
}

#[test]
fn a_host_that_never_answered_pings_is_never_dead() {
    let mut network = Network::new(&[A, B], &[B]);
    network.probe(A, Evidence::Silent);
    assert!(!network.hosts.needs_round());
    assert!(network.rounds(30, &[B]).is_empty());
}

#[test]
fn a_lost_first_ping_is_repeated_ever_more_rarely() {
    let mut network = Network::new(&[A], &[]);
    let pinged_at = (0..20).filter(|_| {
        network.probe(A, Evidence::Answered);
        network.rounds(1, &[]);
        !network.pinged.is_empty()
    });
    assert!(pinged_at.eq([1, 4, 9, 18]));
}

#[test]
fn a_fault_of_our_link_makes_no_host_dead() {
    let mut network = Network::new(&[A, B, FAR], &[A, B, FAR]);
    for _ in 0..30 {
        network.probe(A, Evidence::Silent);
        network.probe(B, Evidence::Silent);
        network.probe(FAR, Evidence::Answered);
        assert!(network.rounds(1, &[FAR]).is_empty());
    }
    assert!(network.rounds(9, &[B, FAR]).is_empty(), "B is only the first to be heard again");
    assert_eq!(network.rounds(1, &[B, FAR]), [A]);
}

#[test]
fn a_neighbour_that_blocks_pings_proves_the_link_by_its_checks() {
    let mut network = Network::new(&[A, C], &[A]);
    network.probe(A, Evidence::Silent);
    let link = Some(IpAddr::from([10, 1, 0, 254]));
    let mut dead = BTreeSet::new();
    for _ in 0..10 {
        network.hosts.begin_round(8);
        network.probe(C, Evidence::Answered);
        let ping = Ping { host: at(A).ip(), link, is_answered: false };
        dead = network.hosts.end_round(&[ping], seconds(1));
    }
    assert_eq!(dead, [at(A).ip()].into());
}
