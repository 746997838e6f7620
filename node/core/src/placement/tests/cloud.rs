//! Who holds an instance whose addresses a provider attaches.

use leasehold_model::{AttachmentStatus, AwsSettings, Cloud, Severity};

use super::conditions::{health, serving};
use super::*;
use crate::observability::cluster_health::HealthVerdict;

/// ds1 holds the instance and has its addresses.
fn attached() -> World {
    let mut world = serving();
    world.groups[0].instance.cloud = Some(Cloud::Aws(AwsSettings::default()).into());
    (1..=3).for_each(|node| status(&mut world, node).is_tested = true);
    (status(&mut world, 1).epoch, status(&mut world, 1).is_confirmed) = (Some(Epoch(0)), true);
    world
}

fn status(world: &mut World, node: u64) -> &mut AttachmentStatus {
    world.report(node).attachments.entry("web".to_owned()).or_default()
}

fn loses_access(world: &mut World, node: u64) {
    let condition = Condition::new(Code::CloudFailed, "refused").with_severity(Severity::Suspect);
    world.report(node).conditions.insert(Some("web"), condition);
}

#[test]
fn an_instance_is_served_only_once_it_is_confirmed_under_the_current_lease() {
    let mut world = attached();
    assert_eq!(health(&mut world).verdict, HealthVerdict::Ok);
    status(&mut world, 1).epoch = Some(Epoch(7));
    assert_eq!((world.decisions(), health(&mut world).verdict), (vec![], HealthVerdict::Down));
}

#[test]
fn a_served_instance_moves_only_to_a_director_with_tested_access() {
    let mut world = attached();
    loses_access(&mut world, 1);
    loses_access(&mut world, 2);
    assert_eq!(world.decisions(), handover(3, Cause::Unserviceable));
    world.report(3).attachments.clear();
    assert_eq!(world.decisions(), []);
    loses_access(&mut world, 3);
    world.drain(1);
    assert_eq!((world.decisions(), health(&mut world).verdict), (vec![], HealthVerdict::Degraded));
}

#[test]
fn a_standby_that_has_only_just_recovered_replaces_only_an_unconfirmed_holder() {
    let mut world = attached();
    world.groups[0].instance.directors.entry("ds2".to_owned()).or_default().priority = Some(254);
    loses_access(&mut world, 1);
    loses_access(&mut world, 3);
    world.report(2).conditions.add("web", Code::CloudRecovered, "just now");
    assert_eq!(world.decisions(), []);
    status(&mut world, 1).is_confirmed = false;
    assert_eq!(world.decisions(), handover(2, Cause::Unserviceable));
    world.held_by(2);
    assert_eq!(world.decisions(), []);
}

#[test]
fn a_drain_waits_until_a_standby_has_shown_its_access() {
    let mut world = attached();
    world.drain(1);
    status(&mut world, 2).is_tested = false;
    assert_eq!(world.decisions(), handover(3, Cause::Drained));
    let recent = Condition::new(Code::CloudFailed, "refused").with_severity(Severity::Warning);
    world.report(1).conditions.insert(Some("web"), recent);
    assert_eq!(world.decisions(), []);
}

#[test]
fn a_pin_does_not_keep_an_instance_on_a_holder_that_loses_its_access() {
    let mut world = attached();
    world.groups[0].pin = Some(NodeId(1));
    assert_eq!(world.decisions(), []);
    loses_access(&mut world, 1);
    assert_eq!(world.decisions(), handover(2, Cause::Unserviceable));
}

#[test]
fn without_a_provider_the_lease_goes_to_where_the_addresses_went_last() {
    let mut world = attached();
    (1..=3).for_each(|node| loses_access(&mut world, node));
    status(&mut world, 3).epoch = Some(Epoch(7));
    world.held_by(2);
    assert_eq!(world.decisions(), handover(3, Cause::Unserviceable));
}

#[test]
fn a_slow_provider_does_not_fail_the_holders_client_check() {
    let mut world = attached();
    clients::fails(&mut world, 2, false);
    clients::fails(&mut world, 3, false);
    assert_eq!(world.decisions(), []);
    status(&mut world, 1).is_settled = true;
    assert_eq!(world.decisions(), handover(2, Cause::ClientCheckFailed));
}

#[test]
fn a_drained_director_takes_back_addresses_that_cannot_leave_it() {
    // The new holder has attached none of them, or only some.
    for attached_under in [None, Some(Epoch(7))] {
        let mut world = attached();
        status(&mut world, 1).is_confirmed = false;
        status(&mut world, 2).epoch = attached_under;
        world.drain(1);
        loses_access(&mut world, 3);
        world.held_by(2);
        assert_eq!(world.decisions(), []);
        loses_access(&mut world, 2);
        assert_eq!(world.decisions(), handover(1, Cause::Unserviceable));
        world.held_by(1);
        assert_eq!(world.decisions(), []);
    }
}

#[test]
fn a_pin_does_not_keep_an_instance_on_a_holder_that_never_had_access() {
    let mut world = attached();
    *status(&mut world, 1) = AttachmentStatus::default();
    loses_access(&mut world, 1);
    world.groups[0].pin = Some(NodeId(1));
    assert_eq!(world.decisions(), handover(2, Cause::Unserviceable));
}

#[test]
fn a_director_that_failed_to_attach_is_no_spare_and_after_two_tries_needs_a_move() {
    let mut world = attached();
    loses_access(&mut world, 3);
    let failure = Condition::new(Code::CloudAttachFailed, "refused");
    world.report(2).conditions.insert(Some("web"), failure.clone());
    assert_eq!(health(&mut world).survives, Some(0));
    world.report(2).conditions.insert(Some("web"), failure.with_severity(Severity::Suspect));
    world.drain(1);
    assert_eq!(world.decisions(), []);
    world.groups[0].pin = Some(NodeId(2));
    assert_eq!(world.decisions(), handover(2, Cause::Drained));
}

#[test]
fn a_director_that_failed_to_attach_long_ago_is_a_spare_but_does_not_preempt() {
    let mut world = attached();
    loses_access(&mut world, 3);
    let failure = Condition::new(Code::CloudAttachFailed, "refused");
    world.report(2).conditions.insert(Some("web"), failure.with_severity(Severity::Notice));
    world.groups[0].instance.directors.get_mut("ds2").unwrap().priority = Some(200);
    assert_eq!((world.decisions(), health(&mut world).survives), (vec![], Some(1)));
    world.report(1).priority_delta.insert("web".to_owned(), -20);
    assert_eq!(world.decisions(), handover(2, Cause::Preempted));
}

#[test]
fn without_a_provider_a_pin_outranks_the_record_of_the_addresses() {
    let mut world = attached();
    status(&mut world, 1).is_confirmed = false;
    (1..=3).for_each(|node| loses_access(&mut world, node));
    world.groups[0].pin = Some(NodeId(2));
    assert_eq!(world.decisions(), handover(2, Cause::Moved));
    world.held_by(2);
    assert_eq!(world.decisions(), []);
    world.report(1).conditions.remove(&[Code::CloudFailed]);
    status(&mut world, 1).is_tested = false;
    assert_eq!(world.decisions(), [], "the former holder has restarted");
}
