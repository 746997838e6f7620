//! Conditions that are judged by comparing the directors, and the verdict that follows from them.

use leasehold_model::{Down, Severity, Since};
use serde_json::json;

use super::*;
use crate::observability::cluster_health::own_report::list_own_report;
use crate::observability::cluster_health::{ClusterHealth, ListedCondition};

/// ds1 holds the group, and all three directors have checked revision 2.
pub(super) fn serving() -> World {
    let mut world = World::of(&[150, 100, 90]);
    world.held_by(1);
    world.revision = Revision(2);
    (1..=3).for_each(|node| world.report(node).tracked = Some(Revision(2)));
    world
}

fn cannot_start(world: &mut World, node: u64) {
    let since = Some(Since { unix_ms: 0, revision: Revision(2) });
    let condition = Condition { since, ..Condition::script_cannot_start("chk", "is missing") };
    world.report(node).conditions.insert(Some("web"), condition);
}

fn sees_down(world: &mut World, node: u64, unnamed: u32) {
    world.report(node).down = Some(Down { unnamed, ..Down::default() });
    if unnamed > 0 {
        world.report(node).conditions.add("web", Code::TooFewRealServers, "too few");
    }
}

pub(super) fn health(world: &mut World) -> ClusterHealth {
    let state = world.state.clone();
    let preview = world.with(|_, all, slots| FailoverPreview::of(&state, all, slots, NodeId(1)));
    ClusterHealth::new(Vec::new(), preview.findings.as_ref(), 1)
}

fn lines(world: &mut World) -> Vec<String> {
    health(world).conditions.iter().map(ListedCondition::line).collect()
}

#[test]
fn a_script_that_cannot_start_costs_the_vip_once_it_is_known_to_run_elsewhere() {
    let mut world = serving();
    cannot_start(&mut world, 1);
    cannot_start(&mut world, 3);
    world.report(2).tracked = Some(Revision(1));
    assert_eq!(world.decisions(), [], "ds2 has not tried it yet");
    world.report(2).tracked = Some(Revision(2));
    assert_eq!(world.decisions(), handover(2, Cause::Unserviceable));
    world.report(2).conditions.add("web", Code::ScriptFailed, "script chk exited with 1");
    world.groups[0].over = true;
    assert_eq!(world.decisions(), [], "it runs and fails on ds2, and passes nowhere");
}

#[test]
fn a_holder_lists_its_own_outage_as_the_leader_would() {
    let faults: [fn(&mut MemberReport); 2] = [
        |report| report.conditions.add("web", Code::HookFailed, "it exited with 1"),
        |report| report.interfaces_up.clear(),
    ];
    for fault in faults {
        let mut world = serving();
        fault(world.report(1));
        let (state, report) = (world.state.clone(), world.report(1).clone());
        let list = |served: &[PlacementSlot<'_>]| {
            list_own_report(&state, (NodeId(1), "ds1"), &report, served)
        };
        let listed = world.with(|_, _, slots| list(slots));
        assert_eq!(listed, health(&mut world).conditions);
        assert_eq!(listed[0].severity, Severity::Down);
        assert!(list(&[]).iter().all(|on_standby| on_standby.severity < Severity::Down));
    }
}

#[test]
fn a_script_that_starts_nowhere_is_ignored_but_degrades_the_cluster() {
    let mut world = serving();
    (1..=3).for_each(|node| cannot_start(&mut world, node));
    assert_eq!(world.place(), Placement::default());
    let line = "web on ds1, ds2, ds3: script chk is ignored: it is missing; install the script";
    assert!(lines(&mut world)[0].starts_with(line), "{:?}", lines(&mut world));
    assert!(health(&mut world).headline.starts_with("DEGRADED"));
}

#[test]
fn a_holder_that_alone_lacks_real_servers_hands_over() {
    let mut world = serving();
    (1..=3).for_each(|node| sees_down(&mut world, node, 2));
    world.report(3).conditions.remove(&[Code::TooFewRealServers]);
    assert_eq!(world.place(), Placement::default(), "an older ds3 sees the same");
    assert_eq!(
        health(&mut world).headline,
        "DOWN: 1 of 1 instances held, but some or all clients of web are refused"
    );
    sees_down(&mut world, 3, 0);
    world.report(3).conditions.add("web", Code::RealServersRecovered, "just now");
    assert_eq!(world.place(), Placement::default(), "ds3 may only have checked first");
    world.report(3).conditions.remove(&[Code::RealServersRecovered]);
    assert_eq!(world.decisions(), handover(3, Cause::Unserviceable));
}

#[test]
fn failures_of_other_real_servers_do_not_block_that_handover() {
    let down = |ports: &[u16]| {
        let service = leasehold_model::Service::Address(([192, 0, 2, 1], 80).into());
        let name = |port: &u16| leasehold_model::RealName {
            service: service.clone(),
            protocol: leasehold_model::Protocol::Tcp,
            address: ([10, 0, 0, 1], *port).into(),
        };
        let named = ports.iter().map(|port| (name(port), String::new().into())).collect();
        Some(Down { named: std::sync::Arc::new(named), ..Down::default() })
    };
    let mut world = serving();
    sees_down(&mut world, 1, 1);
    (world.report(1).down, world.report(2).down) = (down(&[1]), down(&[2, 3]));
    assert_eq!(world.decisions(), handover(2, Cause::Unserviceable));
}

#[test]
fn a_fault_that_all_share_moves_nothing_but_is_down() {
    let mut world = serving();
    for node in 1..=3 {
        world.report(node).conditions.add("web", Code::BalancingFailed, "ip_forward is 0");
    }
    assert_eq!(world.place(), Placement::default());
    let found = health(&mut world);
    let severities: Vec<_> = found.conditions.iter().map(|found| found.severity).collect();
    assert_eq!((severities, found.survives), (vec![Severity::Down, Severity::Impaired], Some(0)));
}

#[test]
fn a_check_that_only_the_holder_passes_is_a_fault_too() {
    let mut world = serving();
    world.report(2).conditions.add("web", Code::ScriptFailed, "script primary exited with 1");
    let degraded = "DEGRADED: 1 of 1 instances served; survives 1 more failure";
    assert_eq!(health(&mut world).headline, degraded);
    world.report(3).conditions.add("web", Code::ScriptFailed, "script primary exited with 1");
    let no_margin = "DEGRADED: 1 of 1 instances served; one more failure can cause an outage";
    assert_eq!(health(&mut world).headline, no_margin);
}

#[test]
fn no_takeover_is_promised_if_the_quorum_needs_the_holder() {
    let mut world = serving();
    assert_eq!(health(&mut world).headline, "OK: 1 of 1 instances served; survives 1 more failure");
    world.silence(3);
    assert_eq!(health(&mut world).survives, Some(0));
    let text = world.explain();
    assert!(text.contains("if ds1 fails, nobody takes over: the quorum needs ds1"), "{text}");
}

#[test]
fn explain_keeps_its_json_fields() {
    let mut world = serving();
    world.drain(1);
    world.report(1).interfaces_up.clear();
    world.report(1).conditions.add("web", Code::ScriptFailed, "script chk exited with 1");
    world.report(1).conditions.add("web", Code::BalancingFailed, "no nft");
    world.silence(2);
    let now = world.now;
    let explained = world.with(|placer, all, slots| {
        serde_json::to_value(&placer.explain(all, slots, NodeId(1), now, &[GroupId(0)]).unwrap()[0])
            .unwrap()
    });
    let [first, second] = [0, 1].map(|nth| &explained["parts"][nth]);
    assert_eq!(first["impaired"], "no nft");
    let why = &second["conditions"][0]["code"];
    assert_eq!((why, &second["effective"]), (&json!("member_unreachable"), &json!(100)));
}

fn add(world: &mut World, node: u64, code: Code) {
    world.report(node).conditions.add("web", code, "why");
}

fn weigh(world: &mut World, node: u64, delta: i16) {
    world.report(node).priority_delta.insert("web".to_owned(), delta);
}

fn pin_to_ds3(world: &mut World) {
    world.groups[0].pin = Some(NodeId(3));
    settle(world);
}

fn stay_on(world: &mut World, node: u64) {
    world.groups[0].instance.preempt = false;
    world.held_by(node);
}

pub(super) fn settle(world: &mut World) -> Option<u64> {
    for _ in 0..3 {
        let decisions = world.decisions();
        world.carry_out(&decisions);
        world.wait(Duration::from_secs(60));
    }
    world.groups[0].holder.map(|node| node.0)
}

type Arrange<'a> = &'a dyn Fn(&mut World);

/// Situations that a reader of the specification must be able to work out.
#[test]
fn the_holder_is_the_director_that_the_manual_predicts() {
    let situations: [(Arrange<'_>, u64); 10] = [
        (
            &|world| {
                world.drain(1);
                add(world, 2, Code::BalancingFailed);
            },
            3,
        ),
        (
            &|world| {
                cannot_start(world, 1);
                add(world, 2, Code::ScriptFailed);
            },
            3,
        ),
        (&|world| (1..=3).for_each(|node| cannot_start(world, node)), 1),
        (
            &|world| {
                stay_on(world, 2);
                add(world, 2, Code::BalancingFailed);
            },
            1,
        ),
        (&|world| stay_on(world, 3), 3),
        (
            &|world| {
                pin_to_ds3(world);
                weigh(world, 3, -60);
            },
            3,
        ),
        (
            &|world| {
                pin_to_ds3(world);
                add(world, 3, Code::BalancingFailed);
            },
            1,
        ),
        (
            &|world| {
                weigh(world, 1, -55);
                add(world, 2, Code::ClientNetwork);
            },
            1,
        ),
        (&|world| (1..=3).for_each(|node| sees_down(world, node, 2)), 1),
        (
            &|world| {
                cannot_start(world, 1);
                add(world, 2, Code::ScriptFailed);
                add(world, 3, Code::ScriptFailed);
            },
            1,
        ),
    ];
    for (nth, (arrange, holder)) in situations.into_iter().enumerate() {
        let mut world = serving();
        arrange(&mut world);
        assert_eq!(settle(&mut world), Some(holder), "situation {}", nth + 1);
    }
}

#[test]
fn a_witness_is_not_blamed_for_an_interface() {
    let mut world = World::of(&[200, 100]);
    world.report(2).interfaces_up.clear();
    assert!(world.explain().contains("down or missing"));
    world.members[1].2 = Role::Witness;
    assert!(!world.explain().contains("down or missing"), "{}", world.explain());
}

#[test]
fn a_director_that_never_holds_the_group_is_no_candidate_no_fault_and_no_comparison() {
    let mut world = serving();
    world.groups[0].instance.directors.get_mut("ds2").unwrap().never_holds = true;
    assert_eq!(world.successor(1), Some(NodeId(3)));
    world.report(2).interfaces_up.clear();
    assert_eq!(lines(&mut world), [""; 0]);
    cannot_start(&mut world, 1);
    cannot_start(&mut world, 3);
    assert!(lines(&mut world)[0].contains("is ignored"), "ds2 does not run the script");
    world.drain(3);
    assert_eq!(health(&mut world).survives, Some(0));
}

#[test]
fn without_rebalance_only_a_higher_priority_takes_a_group() {
    let mut world = World::empty(2);
    for name in ["a", "b"] {
        let group = world.add(name, &[100, 100]);
        (group.holder, group.over, group.instance.rebalance) = (Some(NodeId(1)), false, false);
    }
    assert_eq!(world.place(), Placement::default());
    world.report(2).priority_delta.insert("a".to_owned(), 1);
    assert_eq!(world.decisions(), handover(2, Cause::Preempted));
}

#[test]
fn no_director_takes_a_vip_from_a_router_that_none_hears() {
    let mut world = World::of(&[100, 90]);
    world.groups[0].instance.adverts.foreign_master = ForeignMaster::Yield;
    quiet(&mut world, 1);
    let bound = ForeignRouter { master: None, listens: true, in_use: true };
    world.report(2).foreigners.insert("web".to_owned(), bound);
    assert_eq!(world.decisions(), vec![]);
    hears(&mut world, 1, 95);
    assert_eq!(world.decisions(), grant(1, Cause::Created), "a lower master can be preempted");
}

#[test]
fn an_advert_that_a_standby_heard_before_the_grant_is_no_foreign_master() {
    let mut world = World::of(&[150, 100]);
    let is_reported = |world: &mut World| {
        health(world).conditions.iter().any(|found| found.code == Code::ForeignMaster)
    };
    hears(&mut world, 2, 150);
    assert!(is_reported(&mut world));
    world.held_by(1);
    assert!(!is_reported(&mut world));
    hears(&mut world, 1, 90);
    assert!(is_reported(&mut world));
}

#[test]
fn a_holder_does_not_yield_to_its_own_advert_that_a_standby_reports() {
    let mut world = World::of(&[150, 100]);
    world.groups[0].instance.adverts.foreign_master = ForeignMaster::Yield;
    world.held_by(1);
    quiet(&mut world, 1);
    hears(&mut world, 2, 150);
    assert!(!world.explain().contains("is master"), "{}", world.explain());
    hears(&mut world, 1, 150);
    assert!(world.explain().contains("is master"), "{}", world.explain());
}

#[test]
fn a_probe_from_before_the_grant_does_not_evict_the_holder() {
    let mut world = World::of(&[100, 90]);
    let group = &mut world.groups[0];
    group.instance.adverts.foreign_master = ForeignMaster::Yield;
    (group.holder, group.over) = (Some(NodeId(1)), false);
    quiet(&mut world, 2);
    let probing = ForeignRouter { listens: true, ..ForeignRouter::default() };
    world.report(1).foreigners.insert("web".to_owned(), probing);
    assert_eq!(world.decisions(), vec![]);
}

#[test]
fn a_pair_has_a_margin_only_while_both_directors_can_count_on_the_spare_vote() {
    let margin = |change: &dyn Fn(&mut World)| {
        let mut world = World::of(&[150, 100]);
        world.held_by(1);
        world.state = crate::fixtures::armed_pair();
        change(&mut world);
        (health(&mut world).survives, world.explain().contains("if ds1 fails, ds2 takes over"))
    };
    assert_eq!(margin(&|_| {}), (Some(1), true));
    assert_eq!(margin(&|world| world.silence(2)), (Some(0), false));
    assert_eq!(margin(&|world| world.state.voters.push([NodeId(1)].into())), (Some(0), false));
    for code in
        [Code::ArbiterFailing, Code::ArbiterUnfit, Code::ArbiterUntested, Code::SpareVoteLost]
    {
        let notice = Condition::new(code, "why").with_severity(Severity::Notice);
        let found = margin(&|world| {
            world.report(2).conditions.insert(None, notice.clone());
        });
        assert_eq!(found, (Some(0), false), "{code:?}");
    }
}
