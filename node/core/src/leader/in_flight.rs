//! Proposals that are not settled yet, and the groups that they affect.

use std::collections::{BTreeMap, BTreeSet};

use leasehold_model::{Epoch, GroupId};
use leasehold_raft_core::state::Command;

/// What a proposed change is about.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Subject {
    /// The end of the group's present epoch: none of its renewals is approved meanwhile.
    Ends(GroupId),
    /// The group's holder is asked to hand over.
    Asks(GroupId),
    Retires,
    Shortens,
}

/// One change that is to be proposed.
#[derive(Clone, Debug, PartialEq)]
pub(super) struct Change {
    pub(super) subject: Subject,
    pub(super) command: Command,
}

impl Change {
    /// The lease that this change ends, if it is a release.
    fn release(&self) -> Option<(GroupId, Epoch)> {
        if let Command::Release { group, epoch, .. } = &self.command {
            return Some((*group, *epoch));
        }
        None
    }
}

/// One log entry that was proposed.
#[derive(Clone, Debug)]
pub(super) struct Proposal {
    pub(super) subjects: Vec<Subject>,
    releases: Vec<(GroupId, Epoch)>,
    /// The release request to answer when this entry is settled.
    pub(super) request: Option<u64>,
}

#[derive(Clone, Debug, Default)]
pub(super) struct InFlight {
    proposals: BTreeMap<u64, Proposal>,
    /// The last proposal's number. Kept across terms: a late result must not settle a newer one.
    last: u64,
    /// The number of unsettled changes for each subject.
    subjects: BTreeMap<Subject, usize>,
    /// Holders repeat a release until the log has it. These are proposed already.
    releases: BTreeSet<(GroupId, Epoch)>,
}

impl InFlight {
    pub(super) fn any(&self) -> bool {
        !self.proposals.is_empty()
    }

    pub(super) fn is_under_way(&self, subject: Subject) -> bool {
        self.subjects.contains_key(&subject)
    }

    pub(super) fn is_about(&self, group: GroupId) -> bool {
        self.is_under_way(Subject::Ends(group)) || self.is_under_way(Subject::Asks(group))
    }

    pub(super) fn is_releasing(&self, lease: (GroupId, Epoch)) -> bool {
        self.releases.contains(&lease)
    }

    /// These changes are proposed as one entry. Returns the proposal's number.
    pub(super) fn begin(&mut self, changes: &[Change], request: Option<u64>) -> u64 {
        let subjects: Vec<Subject> = changes.iter().map(|change| change.subject).collect();
        for subject in &subjects {
            *self.subjects.entry(*subject).or_default() += 1;
        }
        let releases: Vec<_> = changes.iter().filter_map(Change::release).collect();
        self.releases.extend(releases.iter().copied());
        self.last += 1;
        self.proposals.insert(self.last, Proposal { subjects, releases, request });
        self.last
    }

    /// Removes and returns the proposal. `None` if it was made in an earlier term.
    pub(super) fn settle(&mut self, number: u64, definite: bool) -> Option<Proposal> {
        let proposal = self.proposals.remove(&number)?;
        // A release that is repeated is proposed again, whatever became of this entry.
        for lease in &proposal.releases {
            self.releases.remove(lease);
        }
        // An entry that may yet be applied stays under way, as the block on its groups does.
        for subject in proposal.subjects.iter().filter(|_| definite) {
            if let Some(count) = self.subjects.get_mut(subject) {
                *count -= 1;
                if *count == 0 {
                    self.subjects.remove(subject);
                }
            }
        }
        Some(proposal)
    }

    /// The term is over. Returns the requests that waited.
    pub(super) fn abandon(&mut self) -> Vec<u64> {
        let ended = std::mem::replace(self, Self { last: self.last, ..Self::default() });
        ended.proposals.into_values().filter_map(|one| one.request).collect()
    }
}

#[cfg(test)]
mod tests {
    use leasehold_model::Cause;

    use super::*;

    const LEASE: (GroupId, Epoch) = (GroupId(1), Epoch(7));

    fn release() -> [Change; 1] {
        let (group, epoch) = LEASE;
        let command = Command::Release { group, epoch, next: None, cause: Cause::Stopped };
        [Change { subject: Subject::Ends(group), command }]
    }

    #[test]
    fn a_release_is_under_way_until_it_is_settled_either_way() {
        for definite in [true, false] {
            let mut in_flight = InFlight::default();
            let number = in_flight.begin(&release(), None);
            assert!(in_flight.is_releasing(LEASE));
            assert!(!in_flight.is_releasing((LEASE.0, Epoch(8))));
            assert!(in_flight.settle(number, definite).is_some());
            assert!(!in_flight.is_releasing(LEASE), "asked again, it is proposed again");
            assert_eq!(in_flight.is_about(LEASE.0), !definite);
        }
    }

    #[test]
    fn a_result_of_an_earlier_term_settles_nothing() {
        let mut in_flight = InFlight::default();
        let earlier = in_flight.begin(&release(), Some(5));
        assert_eq!(in_flight.abandon(), [5]);
        in_flight.begin(&release(), None);
        assert!(in_flight.settle(earlier, true).is_none());
        assert!(in_flight.is_about(LEASE.0));
    }
}
