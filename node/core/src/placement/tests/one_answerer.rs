//! Tests of reports that two machines might serve one VIP: another cluster, or a displaced fence.

use leasehold_model::OtherClusters;

use super::*;

#[test]
fn a_new_group_waits_for_the_probes_and_is_not_granted_if_another_cluster_serves_it() {
    let mut world = World::of(&[150]);
    world.revision = Revision(2);
    world.report(1).other_clusters = Some(OtherClusters::default());
    assert_eq!(world.decisions(), []);
    let free = OtherClusters { checked: world.revision, ..OtherClusters::default() };
    let blocked = [("web".to_owned(), "another cluster serves it".to_owned())].into();
    world.report(1).other_clusters = Some(OtherClusters { blocked, ..free.clone() });
    assert_eq!(world.place(), Placement::default());
    world.report(1).other_clusters = Some(free);
    assert_eq!(world.decisions().len(), 1);
}

#[test]
fn a_director_whose_fence_is_displaced_ranks_below_the_others() {
    let mut world = World::of(&[150, 100]);
    world.report(1).fence_displaced = Some("the fence can't stay first".to_owned());
    assert_eq!(world.decisions()[0].to(), NodeId(2));
    world.silence(2);
    assert_eq!(world.decisions()[0].to(), NodeId(1));
}
