//! Decides which arbiter a director calls after its setting has changed.
//!
//! Only the store that has a spare's record can give that vote away. So the director keeps calling it
//! until the spare has left. If it fails, the new setting is tried, which may name the same store.

use leasehold_model::{Condition, NodeId, Severity};

use super::{ArbiterStatus, View};

/// The arbiter of this director's setting. Unequal values of `A` may be different stores.
#[derive(Clone, Debug)]
pub struct ConfiguredArbiter<A> {
    pub arbiter: A,
    /// It has passed its test, so the pair may arm with it.
    pub is_approved: bool,
}

#[derive(Debug, PartialEq, Eq)]
pub struct Choice<A> {
    pub arbiter: Option<A>,
    pub status: ArbiterStatus,
    /// A spare that has left, and the replaced arbiter that must delete its record.
    pub obsolete: Option<(NodeId, A)>,
}

#[derive(Debug)]
pub struct ArbiterChooser<A> {
    /// The spare that this director has confirmed, and its arbiter.
    confirmed: Option<(NodeId, A)>,
}

impl<A> Default for ArbiterChooser<A> {
    fn default() -> Self {
        Self { confirmed: None }
    }
}

impl<A: Clone + PartialEq> ArbiterChooser<A> {
    /// `condition` is the latest of the [keeper](super::SpareKeeper::condition).
    pub fn choose(
        &mut self,
        view: &View<'_>,
        configured: Option<ConfiguredArbiter<A>>,
        condition: Option<&Condition>,
    ) -> Choice<A> {
        let status = match configured {
            Some(ConfiguredArbiter { is_approved: true, .. }) => ArbiterStatus::Approved,
            Some(_) => ArbiterStatus::Unapproved,
            None => ArbiterStatus::Absent,
        };
        let arbiter = configured.map(|configured| configured.arbiter);
        let is_failing = condition.is_some_and(|found| found.severity >= Severity::Warning);
        let replaced = self.confirmed.take().filter(|(_, used)| Some(used) != arbiter.as_ref());
        let choice = match replaced {
            Some((spare, _)) if Some(spare) != view.spare() => {
                Choice { arbiter, status, obsolete: replaced }
            }
            Some((_, used)) if arbiter.is_none() || !is_failing => {
                Choice { arbiter: Some(used), status: ArbiterStatus::Unapproved, obsolete: None }
            }
            Some(_) | None => Choice { arbiter, status, obsolete: None },
        };
        let confirmed =
            view.state.spare_vote.as_ref().filter(|spare| spare.confirmed_by.contains(&view.node));
        self.confirmed = confirmed.map(|spare| spare.id).zip(choice.arbiter.clone());
        choice
    }
}
