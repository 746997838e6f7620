//! Tests of reports that two machines might serve one VIP: another cluster, or a displaced fence.

use super::*;

#[test]
fn a_new_group_waits_for_the_probes_and_is_not_granted_if_another_cluster_serves_it() {
    let mut world = World::of(&[150]);
    world.revision = Revision(2);
    world.report(1).other_clusters_checked = Some(Revision(0));
    assert_eq!(world.decisions(), []);
    world.report(1).other_clusters_checked = Some(world.revision);
    world.report(1).conditions.add("web", Code::OtherCluster, "another cluster serves it");
    assert_eq!(world.place(), Placement::default());
    world.report(1).conditions.remove(&[Code::OtherCluster]);
    assert_eq!(world.decisions().len(), 1);
}

#[test]
fn a_move_waits_until_a_director_that_has_just_started_can_bind() {
    let mut world = World::of(&[150, 100]);
    world.revision = Revision(2);
    world.held_by(1);
    world.groups[0].pin = Some(NodeId(2));
    (1..=2).for_each(|node| world.report(node).other_clusters_checked = Some(Revision(0)));
    assert_eq!(world.decisions(), []);
    world.report(2).other_clusters_checked = Some(world.revision);
    assert_eq!(world.decisions(), handover(2, Cause::Moved));
}

#[test]
fn a_drain_waits_for_such_a_director_only_while_the_holder_serves() {
    let mut world = World::of(&[150, 100]);
    world.revision = Revision(2);
    world.held_by(1);
    world.drain(1);
    world.report(2).other_clusters_checked = Some(Revision(0));
    assert_eq!(world.decisions(), []);
    assert!(world.explain().contains("ds2 once it has listened"), "{}", world.explain());
    world.report(1).stopping = true;
    assert!(matches!(world.decisions()[..], [Decision::Handover { to: NodeId(2), .. }]));
    world.report(1).stopping = false;
    world.report(2).other_clusters_checked = Some(world.revision);
    assert_eq!(world.decisions(), handover(2, Cause::Drained));
}

#[test]
fn a_director_whose_fence_is_displaced_ranks_below_the_others() {
    let mut world = World::of(&[150, 100]);
    let displaced = Condition::new(Code::FenceDisplaced, "the fence can't stay first");
    world.report(1).conditions.insert(None, displaced);
    assert_eq!(world.decisions()[0].to(), NodeId(2));
    world.silence(2);
    assert_eq!(world.decisions()[0].to(), NodeId(1));
}
