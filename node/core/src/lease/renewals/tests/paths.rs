//! Tests of the choice of paths.

use std::net::{Ipv4Addr, SocketAddr, SocketAddrV4};

use super::*;

const UDP: Path = Path::Udp(SocketAddr::V4(SocketAddrV4::new(Ipv4Addr::LOCALHOST, 7400)));
const LINK: Path = Path::Link { interface: 2, mac: [2; 6] };

#[derive(Default)]
struct Sender {
    paths: PeerPaths,
    now: BootNanos,
}

impl Sender {
    /// Sends a renewal after 100 ms, and returns its paths. Those in `working` reply.
    fn renew(&mut self, working: &[Path]) -> Vec<Path> {
        self.now = self.now.after(Duration::from_millis(100));
        let chosen = self.paths.choose(&[UDP, LINK], self.now);
        for (id, _) in chosen.iter().filter(|(_, path)| working.contains(path)) {
            self.paths.handle_reply(*id, self.now, self.now.after(Duration::from_millis(1)));
        }
        chosen.into_iter().map(|(_, path)| path).collect()
    }

    fn status_after(&mut self, renewals: usize, working: &[Path]) -> Vec<(Path, bool)> {
        (0..renewals).for_each(|_| drop(self.renew(working)));
        let status = self.paths.status(DS2, self.now);
        status.into_iter().map(|status| (status.path, status.is_up)).collect()
    }
}

#[test]
fn the_first_renewal_takes_every_path_and_a_spare_is_tested_once_a_second() {
    let mut sender = Sender::default();
    assert_eq!(sender.renew(&[UDP, LINK]), [UDP, LINK, Path::Tls]);
    let used: Vec<Path> = (0..20).flat_map(|_| sender.renew(&[UDP, LINK])).collect();
    let count = |path| used.iter().filter(|other| **other == path).count();
    assert_eq!([UDP, LINK, Path::Tls].map(count), [20, 2, 0]);
}

#[test]
fn one_missing_reply_switches_to_the_spare_and_a_test_switches_back() {
    let mut sender = Sender::default();
    sender.renew(&[UDP, LINK]);
    assert_eq!(sender.renew(&[LINK]), [UDP]);
    assert!((0..17).all(|_| sender.renew(&[LINK]) == [UDP, LINK]), "it may only be lossy");
    assert_eq!(sender.renew(&[LINK]), [LINK]);
    assert_eq!(sender.status_after(20, &[LINK]), [(UDP, false), (LINK, true)]);
    assert_eq!(sender.status_after(10, &[UDP, LINK]), [(UDP, true), (LINK, true)]);
    assert!(sender.renew(&[UDP, LINK]).contains(&UDP));
}

#[test]
fn tls_is_listed_only_while_no_datagram_passes() {
    let mut sender = Sender::default();
    assert_eq!(
        sender.status_after(20, &[Path::Tls]),
        [(UDP, false), (LINK, false), (Path::Tls, true)]
    );
    assert_eq!(sender.status_after(1, &[UDP, Path::Tls]), [(UDP, true), (LINK, false)]);
}

#[test]
fn a_replayed_reply_does_not_vouch_for_a_path() {
    let mut sender = Sender::default();
    let (first, sent) = (sender.paths.choose(&[UDP, LINK], sender.now)[0].0, sender.now);
    sender.paths.handle_reply(first, sent, sent);
    sender.renew(&[]);
    sender.paths.handle_reply(first, sent, sender.now);
    assert_eq!(sender.renew(&[]), [UDP, LINK, Path::Tls]);
}

#[test]
fn at_most_two_links_are_used_and_a_removed_interface_makes_way() {
    let mut links = SharedLinks::default();
    let hear =
        |links: &mut SharedLinks| (2..9).for_each(|index| links.handle_hello(DS2, index, [2; 6]));
    let on = |interface| Path::Link { interface, mac: [2; 6] };
    hear(&mut links);
    assert_eq!(links.paths()[&DS2], [on(2), on(3)]);
    links.retain(|_| true, |index| index != 2);
    links.handle_hello(DS2, 8, [2; 6]);
    assert_eq!(links.paths()[&DS2], [on(3), on(8)]);
}
