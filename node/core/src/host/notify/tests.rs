//! The notification rules, one per test.

use std::collections::BTreeSet;

use leasehold_model::{Code, Config, Instance, MemberReport, Notify, Script, SyncGroup};
use proptest::prelude::*;

use super::*;

fn member(name: &str) -> MemberFacts {
    MemberFacts { name: name.to_owned(), priority: 100, ..MemberFacts::default() }
}

fn unit(group: Option<&str>, members: &[&str]) -> UnitFacts {
    UnitFacts {
        group: group.map(|name| MemberFacts { priority: 0, ..member(name) }),
        members: members.iter().map(|name| member(name)).collect(),
        lease: None,
        held: None,
        left: None,
    }
}

fn held(epoch: u64) -> Option<Held> {
    Some(Held { epoch: Epoch(epoch), cause: "moved by an operator".to_owned() })
}

/// A lone instance `web`, and a notifier that has reported its initial state.
struct World {
    notifier: Notifier,
    facts: Facts,
}

impl World {
    fn of(units: Vec<UnitFacts>) -> Self {
        Self { notifier: Notifier::default(), facts: Facts { units, stopping: false } }
    }

    /// The new transitions as FIFO lines, each with its epoch.
    fn poll(&mut self) -> Vec<String> {
        self.notifier.handle_facts(&self.facts);
        let lines = std::iter::from_fn(|| self.notifier.poll_transition());
        lines.map(|transition| format!("{transition} {}", transition.epoch.0)).collect()
    }

    fn web(&mut self) -> &mut UnitFacts {
        &mut self.facts.units[0]
    }
}

fn begun() -> World {
    let mut world = World::of(vec![unit(None, &["web"])]);
    assert_eq!(world.poll(), ["INSTANCE \"web\" BACKUP 100 0"]);
    world
}

fn fault(world: &mut World, why: &str) {
    world.web().members[0].fault = Some(why.to_owned());
}

#[test]
fn the_initial_state_is_backup_or_fault() {
    begun();
    let mut world = World::of(vec![unit(None, &["web"])]);
    fault(&mut world, "eth0 is down");
    assert_eq!(world.poll(), ["INSTANCE \"web\" FAULT 100 0"]);
}

#[test]
fn an_instance_held_from_the_start_is_backup_first() {
    let mut world = World::of(vec![unit(None, &["web"])]);
    world.web().held = held(7);
    assert_eq!(world.poll(), ["INSTANCE \"web\" BACKUP 100 0", "INSTANCE \"web\" MASTER 100 7"]);
}

#[test]
fn nothing_is_reported_of_an_instance_that_is_left_to_another_router() {
    let mut world = World::of(vec![unit(None, &["web"])]);
    for to in [LeftTo::Unknown, LeftTo::ThisHost, LeftTo::Unknown, LeftTo::OtherHost] {
        world.web().left = Some(to);
        assert!(world.poll().is_empty());
    }
    let ended = ["INSTANCE \"web\" BACKUP 100 7"];
    for (to, expected) in [(LeftTo::ThisHost, &ended[..0]), (LeftTo::OtherHost, &ended[..])] {
        (world.web().left, world.web().held) = (None, held(7));
        assert_eq!(world.poll(), ["INSTANCE \"web\" MASTER 100 7"]);
        (world.web().left, world.web().held) = (Some(to), None);
        assert_eq!(world.poll(), expected);
    }
    world.facts.stopping = true;
    assert!(world.poll().is_empty() && world.notifier.is_stopped());
}

/// Sync group `G` of `a` and `b`, after its first notifications.
fn grouped(held: Option<Held>) -> World {
    let mut group = UnitFacts { lease: Some(GroupId(1)), held, ..unit(Some("G"), &["a", "b"]) };
    for (member, last) in group.members.iter_mut().zip(1..) {
        member.vips.push([192, 0, 2, last].into());
    }
    let mut world = World::of(vec![group]);
    world.poll();
    world
}

#[test]
fn a_new_name_is_only_notified_of_the_state_that_its_lease_has() {
    for (held, state) in [(held(7), "MASTER 100 7"), (None, "BACKUP 100 0")] {
        let mut world = grouped(held);
        world.web().members[0].name = "www".to_owned();
        assert_eq!(world.poll(), [format!("INSTANCE \"www\" {state}")]);
        for name in [Some("H"), None, Some("G")] {
            world.web().group = name.map(member);
            let expected = name.map(|name| format!("GROUP \"{name}\" {state}"));
            assert_eq!(world.poll(), Vec::from_iter(expected));
        }
    }
}

#[test]
fn an_instance_that_leaves_its_vip_to_an_existing_instance_is_removed() {
    let mut world = grouped(held(7));
    let removed = world.web().members.remove(1);
    world.web().members[0].vips.extend(removed.vips);
    assert_eq!(world.poll(), ["INSTANCE \"b\" FAULT 100 7"]);
}

#[test]
fn an_instance_that_takes_its_vips_out_of_a_held_group_is_removed() {
    let mut world = grouped(held(7));
    world.web().members[1] = member("c");
    assert_eq!(world.poll(), ["INSTANCE \"b\" FAULT 100 7", "INSTANCE \"c\" MASTER 100 7"]);
}

#[test]
fn no_state_is_notified_twice() {
    let mut world = begun();
    assert_eq!(world.poll(), [""; 0]);
    world.web().held = held(7);
    assert_eq!(world.poll(), ["INSTANCE \"web\" MASTER 100 7"]);
    assert_eq!(world.poll(), [""; 0]);
    fault(&mut world, "eth0 is down");
    world.web().held = None;
    assert_eq!(world.poll(), ["INSTANCE \"web\" FAULT 100 7"]);
    fault(&mut world, "another reason");
    assert_eq!(world.poll(), [""; 0]);
}

#[test]
fn a_fault_is_notified_only_after_the_release() {
    let mut world = begun();
    world.web().held = held(7);
    world.poll();
    fault(&mut world, "eth0 is down");
    assert_eq!(world.poll(), [""; 0]);
    world.web().held = None;
    assert_eq!(world.poll(), ["INSTANCE \"web\" FAULT 100 7"]);
    world.web().members[0].fault = None;
    assert_eq!(world.poll(), ["INSTANCE \"web\" BACKUP 100 7"]);
}

#[test]
fn fault_changes_to_master_through_backup() {
    let mut world = World::of(vec![unit(None, &["web"])]);
    fault(&mut world, "eth0 is down");
    world.poll();
    world.web().members[0].fault = None;
    world.web().held = held(9);
    assert_eq!(world.poll(), ["INSTANCE \"web\" BACKUP 100 0", "INSTANCE \"web\" MASTER 100 9"]);
}

#[test]
fn a_new_epoch_is_notified_as_backup_then_master() {
    let mut world = begun();
    world.web().held = held(7);
    world.poll();
    world.web().held = held(12);
    assert_eq!(world.poll(), ["INSTANCE \"web\" BACKUP 100 7", "INSTANCE \"web\" MASTER 100 12"]);
}

#[test]
fn a_group_is_notified_after_its_members_at_every_step() {
    let mut world = World::of(vec![unit(Some("G"), &["out", "in"])]);
    let each = |state: &str, epoch: u64| {
        ["INSTANCE \"out\"", "INSTANCE \"in\"", "GROUP \"G\""]
            .map(|who| {
                let priority = if who.starts_with('G') { 0 } else { 100 };
                format!("{who} {state} {priority} {epoch}")
            })
            .to_vec()
    };
    world.web().held = held(7);
    assert_eq!(world.poll(), [each("BACKUP", 0), each("MASTER", 7)].concat());
    // A fault in one member puts the whole group in FAULT.
    world.web().held = None;
    world.web().members[1].fault = Some("eth1 is down".to_owned());
    assert_eq!(world.poll(), each("FAULT", 7));
    world.facts.stopping = true;
    assert_eq!(world.poll(), each("STOP", 7));
}

#[test]
fn stop_comes_once_the_lease_is_closed_and_nothing_comes_after_it() {
    let mut world = begun();
    world.web().held = held(7);
    world.poll();
    world.facts.stopping = true;
    assert_eq!(world.poll(), [""; 0], "the lease is open still");
    assert!(!world.notifier.is_stopped());
    world.web().held = None;
    fault(&mut world, "eth0 is down");
    assert_eq!(world.poll(), ["INSTANCE \"web\" STOP 100 7"]);
    assert!(world.notifier.is_stopped());
    world.web().held = held(8);
    assert_eq!(world.poll(), [""; 0]);
    world.notifier.handle_lower_advert("web");
    assert_eq!(world.poll(), [""; 0]);
}

#[test]
fn deleted_is_sent_only_with_notify_deleted() {
    let mut world = World::of(vec![unit(Some("G"), &["a", "b"]), unit(None, &["c"])]);
    world.web().members[0].notifies_deletion = true;
    world.poll();
    world.facts.units.remove(0);
    let lines =
        ["INSTANCE \"a\" DELETED 100 0", "INSTANCE \"b\" FAULT 100 0", "GROUP \"G\" FAULT 0 0"];
    assert_eq!(world.poll(), lines);
    assert_eq!(world.poll(), [""; 0]);
}

#[test]
fn deleted_is_sent_after_a_fault_too() {
    let mut world = World::of(vec![unit(None, &["a"]), unit(None, &["b"])]);
    for (unit, notifies) in world.facts.units.iter_mut().zip([true, false]) {
        unit.members[0].notifies_deletion = notifies;
        unit.members[0].fault = Some("a script failed".to_owned());
    }
    world.poll();
    world.facts.units.clear();
    assert_eq!(world.poll(), ["INSTANCE \"a\" DELETED 100 0"]);
}

#[test]
fn an_instance_that_is_added_again_starts_as_backup() {
    let mut world = begun();
    let unit = world.facts.units.remove(0);
    world.poll();
    world.facts.units.push(unit);
    assert_eq!(world.poll(), ["INSTANCE \"web\" BACKUP 100 0"]);
}

#[test]
fn joining_a_group_notifies_only_instances_whose_state_changes() {
    let mut world = World::of(vec![unit(None, &["a"]), unit(None, &["b"])]);
    world.facts.units[0].held = held(3);
    world.poll();
    world.facts.units = vec![unit(Some("G"), &["a", "b"])];
    assert_eq!(world.poll(), ["INSTANCE \"a\" BACKUP 100 3", "GROUP \"G\" BACKUP 0 0"]);
}

#[test]
fn priority_changes_are_notified_if_enabled_and_the_state_is_unchanged() {
    let mut world = begun();
    world.web().members[0].priority = 90;
    assert_eq!(world.poll(), [""; 0]);
    world.web().members[0].notifies_priority = true;
    world.web().members[0].priority = 80;
    assert_eq!(world.poll(), ["INSTANCE \"web\" BACKUP_PRIORITY 80 0"]);
    world.web().held = held(7);
    world.web().members[0].priority = 120;
    assert_eq!(world.poll(), ["INSTANCE \"web\" MASTER 120 7"]);
    world.web().members[0].priority = 110;
    assert_eq!(world.poll(), ["INSTANCE \"web\" MASTER_PRIORITY 110 7"]);
    world.web().held = None;
    fault(&mut world, "eth0 is down");
    world.poll();
    world.web().members[0].priority = 1;
    assert_eq!(world.poll(), [""; 0]);
}

#[test]
fn a_lower_advert_is_notified_only_while_master() {
    let mut world = begun();
    world.notifier.handle_lower_advert("web");
    world.notifier.handle_lower_advert("unheard of");
    assert_eq!(world.poll(), [""; 0]);
    world.web().held = held(7);
    world.poll();
    world.notifier.handle_lower_advert("web");
    assert_eq!(world.poll(), ["INSTANCE \"web\" MASTER_RX_LOWER_PRI 100 7"]);
}

#[test]
fn every_transition_has_a_cause() {
    let mut world = World::of(vec![unit(None, &["web"])]);
    world.web().held = held(7);
    world.notifier.handle_facts(&world.facts);
    world.web().held = None;
    world.notifier.handle_facts(&world.facts);
    fault(&mut world, "interface eth0 is down or missing");
    world.notifier.handle_facts(&world.facts);
    let causes: Vec<_> = std::iter::from_fn(|| world.notifier.poll_transition())
        .map(|transition| format!("{}: {}", transition.state.keyword(), transition.cause))
        .collect();
    assert_eq!(
        causes,
        [
            "BACKUP: initial state on this director",
            "MASTER: moved by an operator",
            "BACKUP: this director does not hold the lease",
            "FAULT: interface eth0 is down or missing",
        ]
    );
}

fn synced() -> Config {
    let script = Script { command: "/bin/gone".to_owned(), user: None, group: None };
    let mut config = Config::default();
    let mut out = Instance::new(1, "eth0");
    out.priority = Some(100);
    out.notify = Notify { notify_deleted: Some(script), ..Notify::default() };
    let mut inside = Instance::new(2, "eth1");
    inside.priority = Some(90);
    inside.notify.notify_priority_changes = Some(true);
    config.instances.insert("out".to_owned(), out);
    config.instances.insert("in".to_owned(), inside);
    let members = vec!["out".to_owned(), "in".to_owned()];
    config.sync_groups.insert("G".to_owned(), SyncGroup { members, ..SyncGroup::default() });
    config
}

#[test]
fn facts_combine_the_configuration_and_the_directors_report() {
    let mut report = MemberReport {
        interfaces_up: BTreeSet::from(["eth0".to_owned()]),
        ..MemberReport::default()
    };
    report.priority_delta.insert("in".to_owned(), -20);
    let facts = Facts::gather(
        &synced(),
        "ds1",
        &report,
        |_| None,
        |name| (name == "out").then(|| held(4)).flatten(),
    );
    let [unit] = &facts.units[..] else { panic!("one lease, one unit: {facts:?}") };
    assert_eq!(unit.held, held(4));
    assert_eq!(unit.group, Some(MemberFacts { name: "G".to_owned(), ..MemberFacts::default() }));
    let out = MemberFacts {
        name: "out".to_owned(),
        priority: 100,
        notifies_deletion: true,
        ..MemberFacts::default()
    };
    assert_eq!(unit.members[0], out);
    let inside = &unit.members[1];
    assert_eq!((inside.priority, inside.notifies_priority), (70, true));
    assert_eq!(inside.fault.as_deref(), Some("interface eth1 is down or missing"));
}

#[test]
fn a_directors_notify_overrides_apply_only_to_that_director() {
    let mut config = synced();
    let own = config.instances["out"].notify.clone();
    let inside = config.instances.get_mut("in").expect("it is there");
    inside.directors.entry("ds1".to_owned()).or_default().notify = own;
    for (director, notifies) in [("ds1", true), ("ds2", false)] {
        let facts = Facts::gather(&config, director, &MemberReport::default(), |_| None, |_| None);
        assert_eq!(facts.units[0].members[1].notifies_deletion, notifies, "{director}");
    }
}

#[test]
fn stopping_or_being_impaired_is_no_fault() {
    let mut report = MemberReport { stopping: true, ..MemberReport::default() };
    report.interfaces_up.extend(["eth0".to_owned(), "eth1".to_owned()]);
    report.conditions.add("out", Code::BalancingFailed, "no IPVS");
    let facts = Facts::gather(&synced(), "ds1", &report, |_| None, |_| None);
    assert!(facts.stopping);
    assert!(facts.units[0].members.iter().all(|member| member.fault.is_none()));
    report.conditions.add("in", Code::TrackingFault, "script web failed");
    let facts = Facts::gather(&synced(), "ds1", &report, |_| None, |_| None);
    assert_eq!(facts.units[0].members[1].fault.as_deref(), Some("fault: script web failed"));
}

#[test]
fn waiting_for_a_first_result_neither_begins_nor_ends_a_fault() {
    let mut world = World::of(Vec::new());
    for (code, expected) in [
        (Some(Code::TrackingPending), Some("GROUP \"G\" BACKUP 0 0")),
        (Some(Code::ScriptFailed), Some("GROUP \"G\" FAULT 0 0")),
        (Some(Code::TrackingPending), None),
        (None, Some("GROUP \"G\" BACKUP 0 0")),
    ] {
        let interfaces_up = ["eth0", "eth1"].map(str::to_owned).into();
        let mut report = MemberReport { interfaces_up, ..MemberReport::default() };
        code.into_iter().for_each(|code| report.conditions.add("in", code, "script chk"));
        world.facts = Facts::gather(&synced(), "ds1", &report, |_| None, |_| None);
        assert_eq!(world.poll().pop().as_deref(), expected, "{code:?}");
    }
}

/// Random snapshots: the held epoch, a fault, whether the group exists, and the priority.
fn snapshots() -> impl Strategy<Value = Vec<(Option<u64>, bool, bool, u8)>> {
    prop::collection::vec(
        (prop::option::of(1..4_u64), any::<bool>(), any::<bool>(), 1..4_u8),
        1..40,
    )
}

proptest! {
    /// The notifications end in the actual state, MASTER only follows BACKUP, no state is repeated,
    /// and a group is reported after its members.
    #[test]
    fn the_stream_agrees_with_the_facts(snapshots in snapshots()) {
        let mut world = World::of(vec![]);
        let mut last: BTreeMap<(Kind, String), State> = BTreeMap::new();
        for (epoch, is_fault, exists, priority) in snapshots {
            let mut now = unit(Some("G"), &["a", "b"]);
            now.held = epoch.and_then(held);
            now.members[1].priority = priority;
            now.members[1].notifies_priority = true;
            now.members[1].fault = is_fault.then(|| "broken".to_owned());
            world.facts.units = if exists { vec![now] } else { vec![] };
            world.notifier.handle_facts(&world.facts);
            while let Some(transition) = world.notifier.poll_transition() {
                let key = (transition.kind, transition.name.clone());
                let before = last.get(&key).copied();
                match transition.state {
                    State::MasterPriority => prop_assert_eq!(before, Some(State::Master)),
                    State::BackupPriority => prop_assert_eq!(before, Some(State::Backup)),
                    State::Master => prop_assert_eq!(before, Some(State::Backup)),
                    State::Backup => prop_assert_ne!(before, Some(State::Backup)),
                    State::Fault => prop_assert_ne!(before, Some(State::Fault)),
                    State::Stop | State::Deleted | State::MasterRxLowerPri => {
                        prop_assert!(false, "nothing asked for {transition}");
                    }
                }
                if !matches!(transition.state, State::MasterPriority | State::BackupPriority) {
                    last.insert(key, transition.state);
                }
                if transition.kind == Kind::Group {
                    for name in ["a", "b"] {
                        let of = last.get(&(Kind::Instance, name.to_owned()));
                        prop_assert_eq!(of, Some(&transition.state));
                    }
                }
            }
            let expected = match (exists, epoch, is_fault) {
                (true, Some(_), _) => State::Master,
                (true, None, false) => State::Backup,
                (true, None, true) => State::Fault,
                (false, ..) => { last.clear(); continue }
            };
            prop_assert!(last.len() == 3 && last.values().all(|state| *state == expected));
        }
    }
}
