//! The rounds of a failing client check, with the real probes, leader and replicated state.

use std::collections::BTreeMap;

use leasehold_model::{ClientCheck, ClientFailure, Code, Config, Instance, SyncGroup};
use leasehold_raft_core::state::{FORMAT, PauseChange};

use super::*;
use crate::host::client_probes::{ClientProbes, Outcome};
use crate::observability::cluster_health::{ClusterHealth, HealthVerdict};
use crate::placement::FailoverPreview;

const ALL: [NodeId; 3] = [DS1, DS2, DS3];
const HOUR: u64 = 3600;

/// A site whose first instance has a client check, and prefers ds1, then ds2, then ds3.
struct Checked {
    site: LeaderWithDirectors,
    probes: BTreeMap<NodeId, ClientProbes>,
    /// The directors on which port 80 is closed. No other port is open anywhere.
    closed: Vec<NodeId>,
    can_check: bool,
    /// A director that drops pings too.
    unreachable: Option<NodeId>,
}

impl Checked {
    fn start(instances: usize, closed: &[NodeId]) -> Self {
        let (site, probes, closed) =
            (LeaderWithDirectors::new(instances), BTreeMap::new(), closed.to_vec());
        let mut checked = Self { site, probes, closed, can_check: true, unreachable: None };
        checked.edit("V0", |instance| instance.client_check = Some(ClientCheck::Port(80)));
        checked
    }

    /// The check has passed on ds1 for a few seconds.
    fn serving() -> Self {
        let mut checked = Self::start(1, &[]);
        assert_eq!((checked.run(3), checked.holder()), (vec![], DS1));
        checked
    }

    fn configure(&mut self, change: impl FnOnce(&mut Config)) {
        let mut config = Config::clone(&self.site.state.config);
        change(&mut config);
        self.site.commit(Command::Apply { config: config.into(), if_revision: None, note: None });
        self.site.settle();
    }

    fn edit(&mut self, name: &str, change: impl FnOnce(&mut Instance)) {
        self.configure(|config| change(config.instances.get_mut(name).unwrap()));
    }

    fn drain(&mut self, node: NodeId) {
        self.site.commit(Command::Drain { node, drained: true });
    }

    fn track(&mut self, node: NodeId, delta: i16) {
        self.site.director(node).report.priority_delta.insert("V0".to_owned(), delta);
    }

    fn holder(&self) -> NodeId {
        self.site.state.leases[&GROUP].holder.unwrap()
    }

    fn verdict(&self) -> HealthVerdict {
        self.health().verdict
    }

    fn health(&self) -> ClusterHealth {
        let LeaderWithDirectors { state, leader, .. } = &self.site;
        let input = PlacementInput::new(state, &leader.reports, |_, _| false);
        let preview = FailoverPreview::of(state, &input.directors(), &input.slots(), DS3);
        ClusterHealth::new(Vec::new(), preview.findings.as_ref(), 1)
    }

    /// Lets time pass. Returns each move's second and new holder.
    fn run_timed(&mut self, seconds: u64) -> Vec<(u64, NodeId)> {
        let mut moves = Vec::new();
        for round in 0..seconds * 2 {
            let before = self.holder();
            ALL.into_iter().for_each(|node| self.probe(node));
            self.site.run(5);
            if self.holder() != before {
                moves.push((round / 2, self.holder()));
                // An election follows, as it does when the leader gets the lease.
                self.site.lead(self.site.leader.term.map(|term| term + 1));
            }
        }
        moves
    }

    fn run(&mut self, seconds: u64) -> Vec<NodeId> {
        self.run_timed(seconds).into_iter().map(|(_, holder)| holder).collect()
    }

    fn probe(&mut self, node: NodeId) {
        let is_open = !self.closed.contains(&self.holder());
        let is_reachable = self.unreachable != Some(self.holder());
        let probes = self.probes.entry(node).or_default();
        let liveness = Liveness { has_quorum: true, ..Liveness::default() };
        for probe in probes.handle_round(node, &self.site.state, &liveness) {
            let outcome = match probe.check.as_ref().map(|check| check.0.port()) {
                _ if !self.can_check => Outcome::Impossible,
                Some(port) if port != 80 || !is_open => {
                    Outcome::Failed(ClientFailure { why: "refused".to_owned(), is_reachable })
                }
                Some(_) | None => Outcome::Passed,
            };
            probes.handle_outcome(&probe, outcome);
        }
        // With `unreachable`, the site is a pair.
        if self.unreachable.is_none() || node != DS3 {
            self.site.director(node).report.client_view = probes.view();
        }
    }
}

#[test]
#[ignore = "slow"]
fn the_moves_in_an_hour_of_a_fault_that_follows_the_vip() {
    for (directors, first_hour, second_hour) in [(2, 32, 24), (3, 48, 36)] {
        let mut site = Checked::serving();
        ALL[directors..].iter().for_each(|node| site.drain(*node));
        site.closed = ALL.into();
        let (first, second) = (site.run_timed(HOUR), site.run(HOUR));
        assert_eq!((first.len(), second.len()), (first_hour, second_hour), "{first:?}");
        let rounds: Vec<_> = first.chunks_exact(directors).collect();
        assert!(rounds.iter().all(|round| round[directors - 1].1 == DS1), "{rounds:?}");
        let waits = rounds.windows(2).map(|pair| pair[1][0].0 - pair[0][directors - 1].0);
        assert_eq!(Vec::from_iter(waits.take(7)), [10, 20, 40, 80, 160, 300, 300]);
    }
}

#[test]
fn a_director_is_unproven_until_the_check_passes_on_it_whether_or_not_it_restarts() {
    let mut site = Checked::start(1, &[]);
    site.edit("V0", |instance| instance.preempt = false);
    let names_ds1 = |site: &Checked| {
        let mut all = site.health().conditions.into_iter();
        all.any(|found| found.code == Code::DirectorUnproven && found.members.contains("ds1"))
    };
    site.run(3);
    site.closed = vec![DS1];
    assert_eq!((site.run(70), names_ds1(&site)), (vec![DS2], true));
    site.site.restart(DS1, FORMAT);
    assert_eq!((site.run(3), names_ds1(&site)), (vec![], true));
    site.closed.clear();
    for node in [DS1, DS2] {
        site.site.commit(Command::Pin { group: GROUP, node });
        site.run(3);
        assert_eq!((site.holder(), names_ds1(&site)), (node, false));
    }
}

#[test]
fn a_failure_that_a_tracked_item_explains_ends_with_that_items_repair() {
    let mut site = Checked::serving();
    site.site.director(DS1).report.conditions.add("V0", Code::TrackingWarning, "script failed");
    site.closed = vec![DS1];
    assert_eq!(site.run(90), [DS2], "its priority does not count while the item fails");
    assert!(site.health().conditions.iter().all(|found| found.code != Code::DirectorUnproven));
    site.site.director(DS1).report.conditions.remove(&[Code::TrackingWarning]);
    assert_eq!(site.run(200), [DS1, DS2], "the port is still closed, which nothing explains");
    assert!(site.health().conditions.iter().any(|found| found.code == Code::DirectorUnproven));
}

#[test]
fn a_director_that_fails_the_check_during_a_pause_is_unproven_too() {
    let mut site = Checked::start(1, &[]);
    site.run(3);
    let (duration_ms, (author, message)) = (100_000, Default::default());
    site.site.commit(Command::Pause(PauseChange::Begin { duration_ms, author, message }));
    site.closed = vec![DS1];
    assert_eq!(site.run(10), []);
    assert_eq!(site.site.state.client_records[&GROUP].unproven, [DS1].into());
}

#[test]
fn a_turn_ends_on_a_standby_that_answers_nothing_to_the_only_other_director() {
    for repair_seconds in [0, 30] {
        let mut site = Checked::serving();
        site.drain(DS3);
        site.site.director(DS3).report.client_view = Default::default();
        (site.closed, site.unreachable) = (vec![DS1, DS2], Some(DS2));
        assert_eq!(site.run(6), [DS2]);
        site.drain(DS1);
        assert_eq!(site.run(repair_seconds), []);
        site.site.commit(Command::Drain { node: DS1, drained: false });
        site.closed = vec![DS2];
        assert_eq!(site.run(120), [DS1], "after a repair of {repair_seconds} s");
    }
}

#[test]
fn a_blip_ends_on_the_director_that_last_passed_if_the_others_lack_the_port() {
    let mut site = Checked::serving();
    site.site.commit(Command::Pin { group: GROUP, node: DS3 });
    site.edit("V0", |instance| instance.preempt = false);
    assert_eq!(site.run(3), [DS3]);
    site.closed = ALL.into();
    assert_eq!(site.run(7), [DS1]);
    site.closed = vec![DS1, DS2];
    assert_eq!((site.run(55), site.verdict()), (vec![DS2, DS3], HealthVerdict::Degraded));
    assert_eq!((site.run(15), site.verdict()), (vec![], HealthVerdict::Ok));
}

#[test]
#[ignore = "slow"]
fn any_director_that_recovers_is_found_despite_restarts() {
    for repaired in ALL {
        let mut site = Checked::serving();
        site.closed = ALL.into();
        for seconds in [6, 600] {
            site.run(seconds);
            site.site.restart_leader(1);
            site.probes.clear();
        }
        site.closed.retain(|node| *node != repaired);
        site.run(315);
        assert_eq!(site.holder(), repaired);
        assert_eq!((site.run(65), site.verdict()), (vec![], HealthVerdict::Ok));
    }
}

#[test]
fn a_preferred_director_that_failed_does_not_preempt_but_tracking_brings_it_back() {
    for seconds in [3, 600] {
        let mut site = Checked::serving();
        site.closed = vec![DS1];
        assert_eq!((site.run(6), site.verdict()), (vec![DS2], HealthVerdict::Degraded));
        site.drain(DS3);
        assert_eq!(site.run(seconds), []);
        let explanation =
            site.site.leader.explain(&[GROUP], site.site.now, 0).unwrap()[0].to_string();
        assert!(explanation.contains("its priority alone moves nothing"), "{explanation}");
        site.track(DS2, -20);
        assert_eq!(site.run(1), [DS1]);
    }
}

#[test]
#[ignore = "slow"]
fn a_director_that_tracking_favours_in_vain_waits_longer_each_time() {
    let mut site = Checked::serving();
    site.drain(DS3);
    site.track(DS2, -20);
    site.closed = vec![DS1];
    let tries = site.run_timed(HOUR).into_iter().filter(|(_, holder)| *holder == DS1);
    assert_eq!(Vec::from_iter(tries.map(|(second, _)| second / 60)), [3, 8, 17, 34]);
    site.track(DS2, 0);
    assert_eq!(site.run(1), []);
    site.track(DS2, -20);
    assert_eq!(site.run(1), [DS1], "a new failure of the tracked item counts at once");
}

#[test]
fn tracking_decides_between_rounds_in_which_all_fail() {
    let mut site = Checked::serving();
    site.drain(DS3);
    site.closed = ALL.into();
    site.run(400);
    site.track(DS1, -20);
    assert_eq!(site.run(200), [DS2]);
    assert_eq!(site.run(200), [DS1, DS2]);
}

#[test]
#[ignore = "slow"]
fn a_check_that_has_never_passed_gets_one_round_and_leaves_tracking_on() {
    let mut site = Checked::serving();
    site.run(70);
    site.edit("V0", |instance| instance.client_check = Some(ClientCheck::Port(88)));
    assert_eq!((site.run(900), site.verdict()), (vec![DS2, DS3, DS1], HealthVerdict::Down));
    site.track(DS1, -20);
    assert_eq!(site.run(900), [DS2]);
    site.track(DS1, 0);
    assert_eq!(site.run(30), [DS1]);
    site.site.commit(Command::Pin { group: GROUP, node: DS2 });
    assert_eq!(site.run(900), [DS2], "an operator's move lasts");
    site.edit("V0", |instance| instance.client_check = Some(ClientCheck::Port(80)));
    assert_eq!((site.run(10), site.verdict()), (vec![], HealthVerdict::Ok));
}

#[test]
fn a_first_start_behind_a_closed_port_becomes_healthy_by_itself() {
    for can_check in [true, false] {
        let mut site = Checked::start(1, &ALL);
        assert_eq!(site.run(30), [DS2, DS3, DS1]);
        (site.closed, site.can_check) = (vec![], can_check);
        assert_eq!((site.run(55), site.verdict()), (vec![], HealthVerdict::Degraded));
        let seconds = if can_check { 10 } else { 540 };
        assert_eq!((site.run(seconds), site.verdict()), (vec![], HealthVerdict::Ok));
    }
}

#[test]
fn a_sync_group_has_passed_only_if_all_its_checks_have() {
    let mut site = Checked::start(2, &[]);
    site.configure(|config| {
        config.instances.get_mut("V1").unwrap().client_check = Some(ClientCheck::Port(88));
        let members = ["V0", "V1"].map(str::to_owned).into();
        config.sync_groups.insert("G".to_owned(), SyncGroup { members, ..SyncGroup::default() });
    });
    site.run(30);
    assert_eq!((site.run(600), site.verdict()), (vec![], HealthVerdict::Down));
    assert_eq!(site.site.state.client_records[&GROUP].failed, ALL.into());
}

#[test]
fn a_pause_holds_up_a_round() {
    let mut site = Checked::serving();
    site.closed = vec![DS1, DS2];
    assert_eq!(site.run(6), [DS2]);
    let (duration_ms, (author, message)) = (100_000, Default::default());
    site.site.commit(Command::Pause(PauseChange::Begin { duration_ms, author, message }));
    assert_eq!((site.run(99), site.run(2)), (vec![], vec![DS3]));
}
