//! One virtual router: when it advertises, and how it reacts to other routers.

use std::net::{IpAddr, Ipv4Addr};
use std::time::Duration;

use leasehold_model::{BootNanos, ForeignMaster};

use super::super::router::SOURCES;
use super::super::*;

const VIP: IpAddr = IpAddr::V4(Ipv4Addr::new(192, 0, 2, 100));
const OWN: Ipv4Addr = Ipv4Addr::new(192, 0, 2, 1);
const LOW: Ipv4Addr = Ipv4Addr::new(192, 0, 2, 0);
const OTHER: Ipv4Addr = Ipv4Addr::new(192, 0, 2, 9);

fn settings(policy: ForeignMaster) -> Settings {
    Settings {
        expected: Expected {
            version: VrrpVersion::V2,
            vrid: 51,
            auth: Auth::None,
            interval_ms: 1000,
            addresses: [VIP].into(),
            audience: Audience::Group(GROUP4.into()),
            checksum_as_v2: false,
        },
        priority: 100,
        source: Some(OWN.into()),
        policy,
    }
}

fn at(ms: u64) -> BootNanos {
    BootNanos::default().after(Duration::from_millis(100_000 + ms))
}

fn router(policy: ForeignMaster) -> Router {
    Router::new(settings(policy), at(0))
}

fn advert(source: Ipv4Addr, priority: u8) -> Received {
    let advert = Advert {
        version: VrrpVersion::V2,
        vrid: 51,
        priority,
        interval_ms: 1000,
        addresses: vec![VIP],
        auth: Auth::None,
    };
    let (source, destination) = (source.into(), GROUP4.into());
    let envelope = Envelope { source, destination, ttl: TTL, id: 7, checksum_as_v2: false };
    Received::ipv4(encode(&advert, &envelope).expect("it has a form")).expect("an IP packet")
}

fn commands(router: &mut Router) -> Vec<Command> {
    std::iter::from_fn(|| router.poll_command()).collect()
}

/// The times in milliseconds at which the router advertises, up to `end`.
fn beats(router: &mut Router, end: u64) -> Vec<u128> {
    let mut beats = Vec::new();
    while let Some(due) = router.poll_timeout().filter(|due| *due <= at(end)) {
        router.handle_timeout(due);
        let spoke = commands(router).iter().any(|command| matches!(command, Command::Advertise(_)));
        beats.extend(spoke.then(|| due.since(at(0)).as_millis()));
    }
    beats
}

#[test]
fn a_router_advertises_while_its_lease_is_open_and_resigns_when_it_ends() {
    let mut router = router(ForeignMaster::Warn);
    router.handle_lease_state(LeaseState::Granted, at(0));
    assert_eq!(commands(&mut router), [], "a grant alone says nothing");
    router.handle_lease_state(LeaseState::Open, at(5));
    assert_eq!(commands(&mut router), [Command::Advertise(100)]);
    assert_eq!(beats(&mut router, 3500), [1005, 2005, 3005]);
    router.handle_lease_state(LeaseState::Nobody, at(3600));
    assert_eq!(commands(&mut router), [Command::Advertise(0)]);
    assert_eq!(beats(&mut router, 60_000), [0; 0]);
    router.handle_lease_state(LeaseState::Another, at(3700));
    assert_eq!(commands(&mut router), [], "once");
}

#[test]
fn an_expired_lease_sends_priority_0() {
    let mut router = router(ForeignMaster::Warn);
    router.handle_lease_state(LeaseState::Open, at(0));
    commands(&mut router);
    router.handle_lease_state(LeaseState::Granted, at(10));
    assert_eq!(commands(&mut router), [Command::Advertise(0)]);
}

#[test]
fn a_late_wake_up_makes_no_burst() {
    let mut router = router(ForeignMaster::Warn);
    router.handle_lease_state(LeaseState::Open, at(0));
    commands(&mut router);
    router.handle_timeout(at(5300));
    assert_eq!(commands(&mut router), [Command::Advertise(100)]);
    assert_eq!(beats(&mut router, 7000), [6300]);
}

#[test]
fn a_lower_master_triggers_an_advert_and_announcements() {
    let mut router = router(ForeignMaster::Yield);
    router.handle_lease_state(LeaseState::Open, at(0));
    commands(&mut router);
    router.handle_packet(&advert(OTHER, 99), at(400));
    assert_eq!(commands(&mut router), [Command::Advertise(100), Command::Announce]);
    router.handle_packet(&advert(LOW, 100), at(500));
    assert_eq!(commands(&mut router), [], "a flood is not answered packet by packet");
    router.handle_packet(&advert(LOW, 100), at(900));
    assert_eq!(
        commands(&mut router)[1],
        Command::Announce,
        "of equals, the lower address is below"
    );
}

#[test]
fn a_master_that_stops_is_answered_at_once_and_not_packet_by_packet() {
    let mut router = router(ForeignMaster::Warn);
    router.handle_lease_state(LeaseState::Open, at(0));
    commands(&mut router);
    router.handle_packet(&advert(OTHER, 99), at(400));
    commands(&mut router);
    router.handle_packet(&advert(OTHER, 0), at(450));
    assert_eq!(commands(&mut router), [Command::Advertise(100)]);
    assert_eq!(beats(&mut router, 1500), [1450], "the next advert counts from this one");
    router.handle_packet(&advert(OTHER, 0), at(1900));
    router.handle_packet(&advert(LOW, 0), at(1910));
    assert_eq!(commands(&mut router), [Command::Advertise(100)]);
    router.handle_lease_state(LeaseState::Nobody, at(2000));
    commands(&mut router);
    router.handle_packet(&advert(OTHER, 0), at(3000));
    assert_eq!(commands(&mut router), [], "only the master answers");
}

#[test]
fn a_router_yields_to_a_higher_master_only_with_the_yield_policy() {
    for (policy, yields) in [(ForeignMaster::Warn, false), (ForeignMaster::Yield, true)] {
        let mut router = router(policy);
        router.handle_lease_state(LeaseState::Open, at(0));
        commands(&mut router);
        router.handle_packet(&advert(OTHER, 100), at(400));
        assert_eq!(commands(&mut router).contains(&Command::Yield), yields, "{policy:?}");
        assert_eq!(router.foreign_master(at(400)).map(|foreign| foreign.priority), Some(100));
    }
}

#[test]
fn a_master_counts_until_it_is_down() {
    let mut router = router(ForeignMaster::Yield);
    router.handle_lease_state(LeaseState::Another, at(0));
    router.handle_lease_state(LeaseState::Nobody, at(10));
    router.handle_packet(&advert(OTHER, 150), at(1000));
    // The master down interval: three advert intervals, plus a skew of (256 - 100) / 256 s.
    assert!(router.foreign_master(at(1000 + 3609)).is_some());
    assert!(router.foreign_master(at(1000 + 3610)).is_none());
    router.handle_timeout(at(1000 + 3610));
    assert_eq!(router.poll_timeout(), None);
}

#[test]
fn a_master_that_stops_is_followed_after_the_skew() {
    let mut router = router(ForeignMaster::Yield);
    router.handle_lease_state(LeaseState::Another, at(0));
    router.handle_lease_state(LeaseState::Nobody, at(10));
    router.handle_packet(&advert(OTHER, 150), at(1000));
    router.handle_packet(&advert(OTHER, 0), at(1500));
    assert!(router.foreign_master(at(1500 + 609)).is_some());
    assert!(router.foreign_master(at(1500 + 610)).is_none());
}

#[test]
fn without_a_leader_only_known_foreign_masters_are_tracked() {
    let mut router = router(ForeignMaster::Yield);
    router.handle_lease_state(LeaseState::Another, at(0));
    router.handle_lease_state(LeaseState::Nobody, at(10));
    assert!(!router.listens(at(10)));
    router.handle_packet(&advert(OTHER, 150), at(1000));
    router.handle_lease_state(LeaseState::Unknown, at(1100));
    router.handle_packet(&advert(LOW, 200), at(2000));
    router.handle_packet(&advert(OTHER, 150), at(2000));
    assert_eq!(router.foreign_master(at(5000)).map(|foreign| foreign.priority), Some(150));
    router.handle_lease_state(LeaseState::Nobody, at(5000));
    assert!(router.listens(at(5000)), "what it missed it has to hear first");
}

#[test]
fn the_number_of_tracked_sources_is_bounded() {
    let mut router = router(ForeignMaster::Warn);
    router.handle_lease_state(LeaseState::Nobody, at(0));
    for last in 1..=255 {
        router.handle_packet(&advert(Ipv4Addr::new(192, 0, 3, last), 50), at(1));
    }
    assert_eq!(router.foreign.len(), SOURCES);
}

#[test]
fn with_the_yield_policy_a_router_listens_first() {
    let listening = router(ForeignMaster::Yield);
    assert!(listening.listens(at(3609)));
    assert!(!listening.listens(at(3610)));
    assert!(!router(ForeignMaster::Warn).listens(at(0)));
}

#[test]
fn a_program_of_this_machine_that_serves_the_addresses_is_yielded_to() {
    let mut router = router(ForeignMaster::Yield);
    router.handle_lease_state(LeaseState::Nobody, at(10));
    router.handle_claimed(true, at(5000));
    assert!(router.listens(at(5000)), "what it sends is not heard here");
    // This director and the other program took over at the same time.
    router.handle_lease_state(LeaseState::Open, at(5100));
    commands(&mut router);
    router.handle_timeout(at(6100));
    assert_eq!(commands(&mut router), [Command::Advertise(100), Command::Yield]);
    router.handle_claimed(false, at(6200));
    assert!(!router.listens(at(6200)));
}

#[test]
fn a_grant_is_advertised_to_a_foreign_master_before_traffic_passes() {
    let mut router = router(ForeignMaster::Yield);
    router.handle_lease_state(LeaseState::Nobody, at(10));
    router.handle_packet(&advert(OTHER, 50), at(5000));
    router.handle_lease_state(LeaseState::Granted, at(5100));
    assert_eq!(commands(&mut router), [Command::Advertise(100)]);
}

#[test]
fn the_previous_holders_last_advert_is_not_a_foreign_master() {
    let mut router = router(ForeignMaster::Yield);
    router.handle_lease_state(LeaseState::Another, at(0));
    router.handle_packet(&advert(OTHER, 150), at(100));
    assert_eq!(router.foreign_master(at(100)), None, "its holder judges");
    router.handle_lease_state(LeaseState::Open, at(200));
    commands(&mut router);
    router.handle_packet(&advert(OTHER, 150), at(201));
    assert_eq!(commands(&mut router), []);
    router.handle_packet(&advert(OTHER, 150), at(1201));
    assert_eq!(commands(&mut router), [Command::Yield], "one that goes on is");
}

#[test]
fn dropped_packets_are_counted_by_reason() {
    let mut router = router(ForeignMaster::Yield);
    let mut settings = settings(ForeignMaster::Yield);
    settings.expected.auth = Auth::Pass(Auth::padded("secret"));
    router.handle_settings(settings, at(0));
    router.handle_lease_state(LeaseState::Open, at(0));
    commands(&mut router);
    router.handle_packet(&advert(OTHER, 255), at(100));
    assert_eq!(commands(&mut router), []);
    assert_eq!(router.counters.dropped, [(Reason::AuthType, 1)].into());
    assert_eq!(router.foreign_master(at(100)), None);
}
