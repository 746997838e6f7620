//! Tests of the pace, with senders that ask for more than it allows.

use std::net::{Ipv4Addr, Ipv6Addr};

use super::Purpose::*;
use super::*;

const ADDRESS: IpAddr = IpAddr::V4(Ipv4Addr::new(192, 0, 2, 1));

fn at(ms: u64) -> BootNanos {
    BootNanos::default().after(Duration::from_millis(1_000_000 + ms))
}

fn paced(interval_us: u64) -> (Pacer, Lane) {
    let pacer = Pacer { ipv4_interval: Duration::from_micros(interval_us), ..Pacer::default() };
    let lane = pacer.lane("eth0", ADDRESS);
    (pacer, lane)
}

#[test]
fn first_announcements_go_first_and_then_nobody_starves() {
    let others =
        [RepeatedAnnouncement, GatewayProbe, OtherClusterProbe, ConflictProbe, PreflightProbe];
    for kernel_period in [1, 70, 200, 250, 400, 800, 1000] {
        let ((mut pacer, lane), mut backlog) = (paced(200_000), Backlog::default());
        for purpose in others {
            backlog.push(lane.clone(), purpose, purpose, 1000);
        }
        let mut sent = Vec::new();
        for ms in 0..60_000 {
            if ms == 1010 {
                backlog.push(lane.clone(), FirstAnnouncement, FirstAnnouncement, 20);
            }
            if ms == 1010 || backlog.poll_timeout().is_none_or(|due| due <= at(ms)) {
                let taken =
                    backlog.take(|lane, purpose| pacer.request(lane, purpose, at(ms)), |_, _| true);
                sent.extend(taken.into_iter().map(|purpose| (ms, Some(purpose))));
            }
            if ms % kernel_period == 0 && pacer.request_kernel_probe(&lane, at(ms)) {
                sent.push((ms, None));
            }
        }
        assert!((295..=302).contains(&sent.len()), "{}", sent.len());
        assert!(sent.windows(8).all(|frames| frames[7].0 - frames[0].0 >= 1000), "{sent:?}");
        let mut later = sent.iter().filter(|(ms, _)| *ms >= 1010).map(|(_, purpose)| *purpose);
        assert!(later.by_ref().take(20).all(|purpose| purpose == Some(FirstAnnouncement)));
        for purpose in others.map(Some).into_iter().chain([None]) {
            let turns = later.clone().filter(|sent| *sent == purpose).count();
            assert!(turns >= 15, "{purpose:?} had {turns} turns at {kernel_period} ms");
        }
    }
}

#[test]
fn a_probe_does_not_delay_a_takeover() {
    let (mut pacer, lane) = paced(1_000_000);
    assert_eq!(pacer.request(&lane, GatewayProbe, at(0)), Turn::Now);
    assert_eq!(pacer.request(&lane, FirstAnnouncement, at(1)), Turn::Now);
    assert_eq!(pacer.request(&lane, FirstAnnouncement, at(1)), Turn::AskAgainAt(at(1001)));
    assert_eq!(pacer.request(&lane, ConflictProbe, at(1)), Turn::AskAgainAt(at(2000)));
    assert_eq!(pacer.request(&lane, ConflictProbe, at(2000)), Turn::Now, "the other has left");
}

#[test]
fn stacked_interfaces_share_a_pace_and_families_do_not() {
    let (mut pacer, lane) = paced(200_000);
    pacer.macvlan_parents.insert("vrrp.1".into(), "eth0.7".into());
    pacer.handle_links([("eth0.7".into(), "eth0".into())].into());
    assert_eq!(pacer.lane("vrrp.1", ADDRESS), lane);
    assert_ne!(pacer.lane("eth1", ADDRESS), lane);
    let unpaced = pacer.lane("eth0", Ipv6Addr::LOCALHOST.into());
    assert!((0..100).all(|_| pacer.request(&unpaced, ConflictProbe, at(0)) == Turn::Now));
}

#[test]
fn a_tiny_interval_is_not_rounded_up_to_the_timers_resolution() {
    let (mut pacer, lane) = paced(10);
    let sent = (0..500).filter(|_| pacer.request(&lane, FirstAnnouncement, at(0)) == Turn::Now);
    assert_eq!(sent.count(), 100);
}

#[test]
fn a_backlog_merges_bursts_and_drops_unwanted_frames() {
    let ((_, lane), mut backlog) = (paced(0), Backlog::default());
    for frame in "abcabc".chars() {
        backlog.push(lane.clone(), RepeatedAnnouncement, frame, 2);
    }
    assert_eq!(backlog.take(|_, _| Turn::Now, |_, frame| *frame != 'b'), ['a', 'c', 'a', 'c']);
    assert_eq!(backlog.poll_timeout(), None);
}
