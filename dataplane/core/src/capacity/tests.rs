//! When the warnings begin and end, and what a host pays for them.

use leasehold_model::{Dataplane, Forward};

use super::*;
use crate::fixture::{at, config, server};

const LIMIT: u64 = 262_144;

#[derive(Default)]
struct Host {
    usage: Usage,
    capacity: Capacity,
    drops: u64,
    now: BootNanos,
}

impl Host {
    /// A second passes.
    fn read(&mut self, entries: u64, new_drops: u64) -> Vec<(Code, bool)> {
        self.now = self.now.after(Duration::from_secs(1));
        self.drops += new_drops;
        self.usage.handle_reading((entries, LIMIT), || Some(self.drops), self.now);
        self.capacity.handle_usage(self.usage, self.now);
        self.found()
    }

    fn scan(&mut self, used: u64, is_whole: bool) -> Vec<(Code, bool)> {
        let ports = [(at("10.9.0.1:80"), used)].into();
        let cpu_time = Duration::from_millis(if is_whole { 500 } else { 30 });
        self.capacity.handle_scan(Scan { ports, is_whole, cpu_time }, self.now);
        self.found()
    }

    fn found(&self) -> Vec<(Code, bool)> {
        let all = self.capacity.conditions(self.now);
        all.iter().map(|found| (found.code, found.is_exhaustion())).collect()
    }
}

#[test]
fn the_table_is_named_from_70_per_cent_and_is_exhausted_only_while_it_drops() {
    let mut host = Host::default();
    let [low, full] = [false, true].map(|is_exhausted| vec![(Code::ConntrackFull, is_exhausted)]);
    assert_eq!(host.read(LIMIT * 69 / 100, 0), []);
    assert_eq!(host.read(LIMIT * 71 / 100, 0), low);
    assert_eq!(host.read(LIMIT * 66 / 100, 0), low);
    assert_eq!(host.read(LIMIT, 0), low);
    assert_eq!(host.read(LIMIT, 9), full);
    let after = Vec::from_iter((0..6).map(|_| host.read(0, 0)));
    assert_eq!((&after[4], &after[5]), (&full, &vec![]));
}

#[test]
fn drops_excuse_a_probe_only_if_they_are_recent_and_the_table_is_crowded() {
    let mut host = Host::default();
    let begun = host.now;
    host.read(1000, 0);
    host.usage.handle_reading((1000, LIMIT), || panic!("the drops are read"), host.now);
    host.read(70_000, 0);
    assert_eq!(host.usage.lack_since(begun), None);
    host.read(70_000, 1);
    assert_eq!(host.usage.lack_since(begun), Some(Lack::Ports));
    host.read(LIMIT, 1);
    assert_eq!(host.usage.lack_since(begun), Some(Lack::Entries));
    assert_eq!(host.usage.lack_since(host.now.after(Duration::from_secs(2))), None);
}

#[test]
fn a_busy_hosts_races_excuse_no_probe_until_a_servers_ports_may_have_run_out() {
    let mut host = Host::default();
    let begun = host.now;
    host.read(100_000, 0);
    host.usage.handle_scan(&[(at("10.9.0.1:80"), 30_000)].into());
    host.read(105_000, 40);
    assert_eq!(host.usage.lack_since(begun), None);
    host.read(115_000, 1);
    assert_eq!(host.usage.lack_since(begun), Some(Lack::Ports));
}

#[test]
fn a_table_that_shrinks_hides_no_lack_of_ports() {
    let mut host = Host::default();
    host.read(120_000, 0);
    host.usage.handle_scan(&[(at("10.9.0.1:80"), SOURCE_PORTS)].into());
    host.read(90_000, 0);
    host.read(90_000, 1);
    assert_eq!(host.usage.lack_since(host.now), Some(Lack::Ports));
}

#[test]
fn a_sample_can_end_a_warning_of_ports_but_only_a_whole_scan_begins_it() {
    let mut host = Host::default();
    host.read(40_000, 0);
    assert_eq!(host.capacity.poll_scan(host.now), None);
    host.read(100_000, 0);
    assert_eq!(host.capacity.poll_scan(host.now), Some(8192));
    assert_eq!(host.scan(50_000, false), []);
    assert_eq!(host.capacity.poll_scan(host.now), Some(u64::MAX));
    assert_eq!(host.scan(46_000, true), [(Code::SourcePortsLow, false)]);
    let reason = &host.capacity.conditions(host.now)[0].reason;
    assert!(reason.contains("source ports for real server 10.9.0.1:80"), "{reason}");
    assert_eq!(host.scan(43_000, false), [(Code::SourcePortsLow, false)]);
    assert_eq!(host.capacity.poll_scan(host.now), None);
    assert_eq!(host.capacity.poll_scan(host.now.after(Duration::from_secs(19))), Some(8192));
    assert_eq!(host.scan(40_000, false), []);
}

#[test]
fn with_drops_a_sample_is_enough_and_the_exhaustion_outlasts_the_entries() {
    let mut host = Host::default();
    host.read(100_000, 5);
    assert_eq!(host.scan(64_000, false), [(Code::SourcePortsLow, true)]);
    let after = Vec::from_iter((0..6).map(|_| host.read(0, 0).len()));
    assert_eq!(after, [1, 1, 1, 1, 1, 0]);
}

#[test]
fn the_limits_follow_the_memory_and_never_fall() {
    let raised = |entries, buckets, gib: u64| {
        let Limits { entries, buckets } = Limits { entries, buckets }.raised_for(gib << 30);
        (entries, buckets)
    };
    assert_eq!(raised(65_536, 65_536, 4), (1 << 19, 1 << 19));
    assert_eq!(raised(LIMIT, LIMIT, 64), (1 << 23, 1 << 21));
    assert_eq!(raised(1 << 22, 1024, 4), (1 << 22, 1 << 19));
    assert_eq!(raised(0, 1 << 22, 4), (0, 1 << 22));
}

#[test]
fn plain_ipvs_needs_no_conntrack() {
    let mut pool = server("10.0.0.1:80", &["10.1.0.1:80"]);
    assert!(!needs_conntrack(&config(vec![pool.clone()]), true, || true));
    pool.lb_kind = Forward::Nat;
    let mut nat = config(vec![pool.clone()]);
    assert!(!needs_conntrack(&nat, true, || false));
    assert!(needs_conntrack(&nat, true, || true) && needs_conntrack(&nat, false, || false));
    nat.global.dataplane = Dataplane::Nftables;
    assert!(needs_conntrack(&nat, true, || false));
    pool.real_servers[0].source_nat = true;
    assert!(needs_conntrack(&config(vec![pool]), true, || false));
}
