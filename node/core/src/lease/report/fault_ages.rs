//! Dates a director's connectivity faults, so that the leader can tell a breakage from the way that
//! the site was built.

use leasehold_model::{BootNanos, ConnectivityFault, Revision};

use crate::placement::timers::NEW_FAULT_FOR;

#[derive(Debug, Default)]
pub struct FaultAges {
    /// The faults of the last check, each with the time at which it becomes longstanding.
    known: Vec<(ConnectivityFault, Option<BootNanos>)>,
    checked: Option<Revision>,
}

impl FaultAges {
    /// Sets `since` and `is_longstanding` in the result of a check of `revision`.
    pub fn date(&mut self, faults: &mut [ConnectivityFault], revision: Revision, now: BootNanos) {
        let is_recheck = self.checked.replace(revision) == Some(revision);
        let date = |fault: &mut ConnectivityFault| {
            let same = || self.known.iter().filter(|(known, _)| known.is_same_problem(fault));
            let since = same().next().map_or(revision, |(known, _)| known.since);
            // A route that was seen and is gone is no guess.
            let is_lost_route = is_recheck && !fault.firewall;
            let known = same().find(|(known, _)| known.is_hidden == fault.is_hidden);
            let from =
                known.map_or((!is_lost_route).then(|| now.after(NEW_FAULT_FOR)), |(_, from)| *from);
            (fault.since, fault.is_longstanding) = (since, from.is_some_and(|from| now >= from));
            (fault.clone(), from)
        };
        self.known = faults.iter_mut().map(date).collect();
    }
}

#[cfg(test)]
mod tests {
    use leasehold_model::Network;

    use super::*;

    #[test]
    fn a_fault_from_the_start_becomes_longstanding_but_a_lost_route_does_not() {
        let (mut ages, network) = (FaultAges::default(), Network::of([10, 0, 0, 1].into(), 24));
        let steps = [(false, false), (false, true), (true, false), (false, false), (false, false)];
        for (step, (is_hidden, is_longstanding)) in (1_u32..).zip(steps) {
            let fault = ConnectivityFault::new("eth0", network, false, String::new());
            let mut faults = [ConnectivityFault { is_hidden, ..fault }];
            ages.date(&mut faults, Revision(1), BootNanos(0).after(NEW_FAULT_FOR * step));
            assert_eq!(
                (faults[0].since, faults[0].is_longstanding),
                (Revision(1), is_longstanding)
            );
        }
    }
}
