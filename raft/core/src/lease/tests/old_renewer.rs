//! Tests of the rules that only renewals with the leader have.

use super::super::via_leader::Renewer;
use super::super::{Holder, HolderCommand};
use super::{at, lease, timing};

/// A holder of epoch 7 that has sent its first renewal at 1000 ms.
fn granted() -> (Holder, Renewer) {
    let mut holder = Holder::new(timing());
    holder.handle_programmed(7);
    holder.handle_applied(&[lease(7)], at(1000));
    let mut renewer = Renewer::new(timing());
    assert_eq!(renewer.poll_renewal(&holder, at(1000)), Some(vec![lease(7)]));
    (holder, renewer)
}

#[test]
fn a_new_leader_is_asked_at_once() {
    let (holder, mut renewer) = granted();
    assert_eq!(renewer.poll_renewal(&holder, at(1020)), None);
    renewer.renew_now();
    assert_eq!(renewer.poll_renewal(&holder, at(1020)), Some(vec![lease(7)]));
}

#[test]
fn renewals_in_flight_are_bounded_and_the_oldest_is_forgotten() {
    let (mut holder, mut renewer) = granted();
    for ms in 1001..=1008 {
        renewer.renew_now();
        renewer.poll_renewal(&holder, at(ms));
    }
    renewer.handle_confirmed(&mut holder, at(1000), &[lease(7)], at(1010));
    assert_eq!(holder.poll_command(), None);
    renewer.handle_confirmed(&mut holder, at(1001), &[lease(7)], at(1010));
    let (group, epoch) = lease(7);
    let open = HolderCommand::OpenUntil { group, epoch, deadline: at(1981), first: true };
    assert_eq!(holder.poll_command(), Some(open));
}
