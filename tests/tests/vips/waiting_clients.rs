//! A client that only waits learns of a failover, and keeps a connection that has survived.

use std::io::{ErrorKind, Read, Write};
use std::net::{TcpListener, TcpStream};

use leasehold_lab::cluster::{Cluster, Fault, SOON};
use leasehold_lab::peers::firewall::FirewalledClient;
use leasehold_lab::{Host, Program, Result, Traffic};

use crate::own_connections::{VIPS, serving};

/// As firewalld and ufw do.
const HOST_FIREWALL: &str = "table inet host {
    chain input { type filter hook input priority 0; meta l4proto tcp ct state invalid drop; }
}";

/// The client's and the server's end of an idle connection from each client to each VIP.
struct Waiting(Vec<[TcpStream; 2]>);

impl Waiting {
    fn open(cluster: &Cluster, holder: usize, clients: &[&Host]) -> Result<Self> {
        let host = &cluster.nodes()[holder].host;
        let listener = host.enter(|| TcpListener::bind("[::]:0"))?.expect("a listener");
        let port = listener.local_addr().expect("a port").port();
        let mut all = Vec::new();
        for (client, vip) in clients.iter().flat_map(|client| VIPS.map(|vip| (client, vip))) {
            let connect = |_: &Cluster| client.enter(|| TcpStream::connect((vip, port))).ok()?.ok();
            let end = cluster.wait_for("a connection to the VIP", connect)?;
            end.set_read_timeout(Some(SOON)).expect("a timeout");
            all.push([end, listener.accept().expect("a connection").0]);
        }
        Ok(Self(all))
    }

    fn assert_reset(&self, after: &str) {
        for mut client in self.0.iter().map(|[client, _]| client) {
            let read = client.read(&mut [0]).map_err(|error| error.kind());
            assert_eq!(read, Err(ErrorKind::ConnectionReset), "{client:?} after {after}");
        }
    }
}

#[test]
fn even_the_newest_learn_of_a_move_a_crash_and_a_stop_through_firewalls() -> Result<()> {
    let mut cluster = serving(3)?;
    let firewalled = FirewalledClient::attach(&cluster.lan)?;
    for node in cluster.nodes() {
        node.host.feed("nft", &["-f", "-"], HOST_FIREWALL)?;
    }
    for fault in [Fault::Move, Fault::KillDaemon, Fault::Terminate] {
        let holder = cluster.settled("web")?;
        let waiting = Waiting::open(&cluster, holder, &[&cluster.client, &firewalled.host])?;
        fault.inject(&cluster, "web", holder)?;
        waiting.assert_reset(&fault.name());
        if fault == Fault::KillDaemon {
            cluster.daemon(holder)?.wait_for_line("the guard has cleaned up", SOON)?;
            cluster.mark_down(holder);
            cluster.run(holder)?;
        }
    }
    Ok(())
}

#[test]
fn a_client_that_answers_few_syn_acks_learns_of_all_its_connections() -> Result<()> {
    let cluster = serving(3)?;
    // Linux 5 answers 1,000 a second.
    cluster.client.sysctl("net.ipv4.tcp_challenge_ack_limit", "1")?;
    let holder = cluster.settled("web")?;
    let waiting = Waiting::open(&cluster, holder, &[&cluster.client; 50])?;
    Fault::Move.inject(&cluster, "web", holder)?;
    waiting.assert_reset("a move");
    Ok(())
}

#[test]
fn they_learn_of_a_power_loss_even_if_the_network_follows_late() -> Result<()> {
    let cluster = serving(3)?;
    let holder = cluster.settled("web")?;
    let waiting = Waiting::open(&cluster, holder, &[&cluster.client])?;
    // Sleeps for the last seconds, which the standbys' lists may miss.
    std::thread::sleep(SOON / 4);
    let words = ["-l", "-n", "--immediate-mode", "-Q", "in", "-i", "eth0", "tcp"];
    let sniffer = Program::new("tcpdump", "tcpdump").args(words).start(&cluster.client)?;
    sniffer.wait_for_line("listening on", SOON)?;
    let mute = "table inet late { chain out { type filter hook output priority 0; meta l4proto tcp drop; }; }";
    cluster.client.feed("nft", &["-f", "-"], mute)?;
    Fault::PowerLoss.inject(&cluster, "web", holder)?;
    sniffer.wait_for_line("Flags [.]", SOON)?;
    cluster.client.run("nft", &["flush", "ruleset"])?;
    waiting.assert_reset("a power loss");
    Ok(())
}

#[test]
fn a_holder_that_returns_from_a_restart_tells_those_that_its_successor_could_not() -> Result<()> {
    let mut cluster = serving(3)?;
    let holder = cluster.settled("web")?;
    let waiting = Waiting::open(&cluster, holder, &[&cluster.client])?;
    let others = [1, 2].map(|step| &cluster.nodes()[(holder + step) % 3].host);
    cluster.lan.cut(&others, &[&cluster.client], Traffic::All)?;
    cluster.stop(holder)?;
    cluster.run(holder)?;
    assert!(waiting.0.iter().all(|[client, _]| matches!(client.take_error(), Ok(None))));
    let back = ["move", "web", "--to", &cluster.nodes()[holder].name];
    cluster.wait_for("the move back", |this| this.cli(holder, &back).ok())?;
    waiting.assert_reset("a restart");
    Ok(())
}

#[test]
fn only_the_connections_that_a_restart_has_lost_are_tickled() -> Result<()> {
    let mut cluster = serving(1)?;
    cluster.wait_for_holder("web")?;
    let mut kept = Waiting::open(&cluster, 0, &[&cluster.client])?;
    let lost = Waiting::open(&cluster, 0, &[&cluster.client])?;
    let [kept_port, lost_port] =
        [&kept, &lost].map(|waiting| waiting.0[0][1].local_addr().expect("an address").port());
    let rules = format!(
        "table inet seen {{ chain in {{ type filter hook input priority 0; tcp sport {kept_port} counter; }}; }}"
    );
    cluster.client.feed("nft", &["-f", "-"], &rules)?;
    cluster.stop(0)?;
    cluster.nodes()[0].host.run("ss", &["--kill", &format!("sport = {lost_port}")])?;
    cluster.run(0)?;
    lost.assert_reset("a restart");
    assert!(cluster.client.run("nft", &["list", "ruleset"])?.contains("packets 0 "));
    for [client, server] in &mut kept.0 {
        server.write_all(b"x").and_then(|()| client.read_exact(&mut [0])).expect("the reply");
    }
    Ok(())
}

#[test]
fn a_router_that_takes_only_arp_replies_follows_a_move() -> Result<()> {
    let cluster = serving(3)?;
    let (holder, router, vip) = (cluster.settled("web")?, &cluster.client, VIPS[0]);
    let rules = "table arp router { chain in { type filter hook input priority 0; arp operation request drop; }; }";
    router.feed("nft", &["-f", "-"], rules)?;
    let mac_of = |index: usize| cluster.nodes()[index].port.mac.to_string();
    router.ip(&format!("neigh replace {vip} dev eth0 lladdr {} nud stale", mac_of(holder)))?;
    Fault::Move.inject(&cluster, "web", holder)?;
    let next = cluster.settled("web")?;
    assert_ne!(next, holder);
    let entry = || router.ip(&format!("neigh show {vip}")).unwrap_or_default();
    cluster
        .eventually("the router to follow", entry, |entry| entry.contains(&mac_of(next)))
        .map(drop)
}
