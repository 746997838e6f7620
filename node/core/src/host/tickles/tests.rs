//! Tests of the lists, the rounds and the scans.

use std::net::Ipv4Addr;
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use leasehold_node_config::document::parse_toml;
use leasehold_raft_core::state::Lease;

use super::*;

const OWN: NodeId = NodeId(1);
const OTHER: NodeId = NodeId(2);
const THIRD: NodeId = NodeId(3);
const GROUP: GroupId = GroupId(1);
const VIP: IpAddr = IpAddr::V4(Ipv4Addr::new(192, 0, 2, 9));

struct Director {
    tickles: Tickles,
    state: State,
    now: BootNanos,
}

impl Director {
    fn new(holder: NodeId) -> Self {
        let text = "[instance.web]\nvirtual_router_id = 1\ninterface = 'eth0'\n\
                    virtual_ipaddress = ['192.0.2.9/24']";
        let config = Arc::new(parse_toml("a.toml", text).0.unwrap());
        let groups = Arc::new([("web".to_owned(), GROUP)].into());
        let state = State { config, groups, ..State::default() };
        let mut director = Self { tickles: Tickles::new(OWN), state, now: BootNanos(0) };
        director.grant(Some(holder));
        director
    }

    fn grant(&mut self, holder: Option<NodeId>) {
        self.state.leases.insert(GROUP, Lease { holder, ..Lease::default() });
        let taken = BTreeMap::from_iter((holder == Some(OWN)).then_some((GROUP, Epoch(1))));
        self.tickles.handle_leases(&self.state, &taken, self.now);
    }

    fn receive(&mut self, numbers: Range<u32>) {
        self.tickles.handle_received(OTHER, clients(numbers), self.now);
    }

    /// The tickles of the next `ms` milliseconds.
    fn run(&mut self, ms: u64) -> ByVip {
        let (end, mut sent) = (self.now.after(Duration::from_millis(ms)), Vec::new());
        self.tickles.handle_tick(self.now);
        while let Some(due) = self.tickles.poll_timeout().filter(|due| *due <= end) {
            sent.extend(self.tickles.take_due(due).into_values().flatten());
        }
        self.now = end;
        self.tickles.handle_tick(end);
        sent.sort();
        by_vip(sent)
    }

    fn own_count(&self, known: Version) -> usize {
        self.tickles.own_lists(known).map(|(_, list)| list.len()).sum()
    }
}

fn clients(numbers: Range<u32>) -> ByVip {
    let connection =
        |number| ClientConnection::new((VIP, 80).into(), (Ipv4Addr::from(number), 1).into());
    by_vip(numbers.map(connection))
}

fn member(role: &str) -> Member {
    let member = serde_json::json!({"name": "", "address": "", "role": role});
    serde_json::from_value(member).unwrap()
}

#[test]
fn a_takeover_tickles_the_latest_list_and_what_arrives_later() {
    let mut director = Director::new(OTHER);
    director.receive(0..2);
    director.receive(1..3);
    assert_eq!(director.run(3_600_000), ByVip::new());
    director.grant(Some(OWN));
    assert_eq!(director.run(100), clients(1..3));
    director.receive(1..5);
    assert_eq!(director.run(100), clients(3..5));
}

#[test]
fn tickles_repeat_for_15_seconds_and_only_while_the_vip_is_served() {
    let mut director = Director::new(OWN);
    director.receive(0..1);
    assert_eq!(director.run(1000)[&VIP].len(), 2);
    director.grant(None);
    assert_eq!(director.run(11_000), ByVip::new());
    director.grant(Some(OWN));
    assert_eq!(director.run(3000), clients(0..1));
    assert_eq!(director.tickles.poll_timeout(), None);
}

#[test]
fn a_former_holder_keeps_its_list_for_itself_too() {
    let mut director = Director::new(OWN);
    director.tickles.handle_scan(clients(0..2));
    assert_eq!(director.run(1000), ByVip::new());
    director.grant(Some(OTHER));
    director.tickles.handle_scan(ByVip::new());
    director.tickles.handle_stranded(clients(1..3), director.now);
    assert_eq!(director.own_count(Version::default()), 3);
    director.grant(Some(OWN));
    assert_eq!(director.run(100), clients(0..3));
}

#[test]
fn a_list_outlasts_any_outage_but_only_a_minute_of_another_holder() {
    for (holder, ms, kept) in
        [(None, 3_600_000, 1), (Some(THIRD), 59_000, 1), (Some(THIRD), 60_000, 0)]
    {
        let mut director = Director::new(OTHER);
        director.receive(0..1);
        director.grant(holder);
        director.run(ms);
        director.grant(Some(OWN));
        assert_eq!(director.run(590), clients(0..kept), "{holder:?} for {ms} ms");
    }
}

#[test]
fn a_holder_that_has_rebooted_gets_its_list_back() {
    let mut director = Director::new(OTHER);
    director.receive(0..2);
    for (incarnation, to_send) in [(1, 0), (1, 0), (2, 2)] {
        director.state.members.insert(OTHER, Member { incarnation, ..member("director") });
        director.grant(Some(OTHER));
        assert_eq!(director.own_count(Version::default()), to_send);
    }
}

#[test]
fn only_a_changed_list_is_sent_again() {
    let mut director = Director::new(OWN);
    director.tickles.handle_scan(clients(0..2));
    let known = director.tickles.version();
    director.tickles.handle_scan(clients(0..2));
    assert_eq!(director.own_count(known), 0);
    director.tickles.handle_scan(clients(0..100_000));
    assert_eq!(director.own_count(known), CONNECTIONS_MAX);
}

#[test]
fn the_rate_is_bounded_and_first_tickles_go_before_repeats() {
    let mut director = Director::new(OWN);
    director.receive(0..70_000);
    assert!(director.run(1010) == clients(0..20_000));
    director.run(2300);
    director.receive(80_000..80_001);
    assert_eq!(director.run(100)[&VIP].last(), clients(80_000..80_001)[&VIP].last());
}

#[test]
fn the_list_of_an_earlier_move_does_not_crowd_out_the_last_holders() {
    let mut director = Director::new(THIRD);
    director.receive(0..70_000);
    director.run(5000);
    director.grant(Some(OWN));
    director.tickles.handle_received(THIRD, clients(80_000..80_001), director.now);
    assert!(director.run(100) == clients(80_000..80_001));
}

#[test]
fn the_setting_and_a_shared_instance_leave_the_clients_alone() {
    for is_shared in [false, true] {
        let mut director = Director::new(OTHER);
        let config = Arc::make_mut(&mut director.state.config);
        config.global.tickle = Some(is_shared);
        config.instances.get_mut("web").unwrap().shared = is_shared;
        director.receive(0..1);
        director.grant(Some(OWN));
        director.tickles.handle_stranded(clients(1..2), director.now);
        assert_eq!((director.run(1000), director.own_count(Version::default())), (ByVip::new(), 0));
    }
}

#[test]
fn lists_go_only_to_other_directors() {
    let mut state = Director::new(OWN).state;
    for (role, node) in ["director", "director", "director", "witness"].into_iter().zip(1..) {
        state.members.insert(NodeId(node), member(role));
    }
    assert_eq!(Vec::from_iter(recipients(&state, OWN).map(|(node, _)| node)), [OTHER, THIRD]);
}

#[test]
fn scans_keep_to_their_share_of_a_core_and_wait_for_a_change() {
    let scans_in_1000_s = |cost_ms, is_empty, accepted_per_s: u64| {
        let (mut scans, mut count) = (Scans::default(), 0);
        for second in 0..1000 {
            let (counts, now) =
                (Some([second * accepted_per_s, 0]), BootNanos(second * 1_000_000_000));
            if scans.is_due(counts, now) {
                scans.handle_scan(counts, is_empty, Duration::from_millis(cost_ms), now);
                count += 1;
            }
        }
        count
    };
    assert_eq!(scans_in_1000_s(2, false, 0), 1);
    assert_eq!(scans_in_1000_s(2, false, 1), 1000);
    assert_eq!(scans_in_1000_s(1, true, 1), 500);
    assert_eq!(scans_in_1000_s(25, true, 1), 200);
    assert_eq!(scans_in_1000_s(100, false, 1), 50);
    assert_eq!(scans_in_1000_s(5000, false, 1), 17);
}
