//! All that a member does differently in a cluster that still renews with the leader. There, a
//! report is also a renewal, and the leader's reply extends the leases.

use std::sync::Arc;

use leasehold_model::BootNanos;
use leasehold_raft_core::lease::via_leader::Renewer;
use leasehold_raft_core::lease::{Holder, Timing};
use leasehold_raft_core::state::State;

use super::{Member, Settings};
use crate::lease::leader::Leases;
use crate::lease::renewals::Renewals;

/// Who confirms the renewals.
#[derive(Debug)]
pub(super) enum Protocol {
    Voters(Box<Renewals>),
    /// Also until the daemon's start is applied, during which time it has no leases.
    ViaLeader(Box<Renewer>),
}

impl Protocol {
    /// The protocol of an empty log.
    pub(super) fn first(timing: Timing) -> Self {
        Self::ViaLeader(Box::new(Renewer::new(timing)))
    }

    pub(super) fn renewals(&self) -> Option<&Renewals> {
        if let Self::Voters(renewals) = self { Some(renewals) } else { None }
    }

    pub(super) fn renewals_mut(&mut self) -> Option<&mut Renewals> {
        if let Self::Voters(renewals) = self { Some(renewals) } else { None }
    }

    /// Switches to the voters as soon as `state` allows it.
    pub(super) fn handle_applied(&mut self, state: &Arc<State>, own: &Settings, now: BootNanos) {
        if let Self::Voters(renewals) = self {
            renewals.handle_applied(state.clone(), now);
        } else if let Some(renewals) =
            Renewals::start((own.node, own.incarnation), state, own.timing, now)
        {
            *self = Self::Voters(Box::new(renewals));
        }
    }

    pub(super) fn handle_timing(&mut self, timing: Timing) {
        if let Self::ViaLeader(renewer) = self {
            renewer.handle_timing(timing);
        }
    }

    pub(super) fn handle_clock_jump(&mut self, now: BootNanos) {
        match self {
            Self::Voters(renewals) => renewals.handle_clock_jump(now),
            Self::ViaLeader(renewer) => renewer.handle_clock_jump(),
        }
    }

    /// See [`Member::handle_answer`].
    pub(super) fn handle_answer(
        &mut self,
        holder: &mut Holder,
        sent: BootNanos,
        good: Option<Leases>,
        now: BootNanos,
    ) {
        let Self::ViaLeader(renewer) = self else { return };
        match good {
            Some(good) => renewer.handle_confirmed(holder, sent, &good, now),
            None => renewer.handle_failed(sent, now),
        }
    }

    pub(super) fn request_report(&mut self) {
        if let Self::ViaLeader(renewer) = self {
            renewer.renew_now();
        }
    }

    /// When the next report is due. `plain` gives that time for a report that renews nothing.
    pub(super) fn next_report(
        &self,
        holder: &Holder,
        plain: impl FnOnce() -> BootNanos,
    ) -> BootNanos {
        match self {
            Self::Voters(_) => plain(),
            Self::ViaLeader(renewer) => renewer.poll_timeout(holder),
        }
    }

    /// The leases of the report that is due. `plain` gives them for a report that renews nothing.
    pub(super) fn poll_report(
        &mut self,
        holder: &Holder,
        now: BootNanos,
        plain: impl FnOnce() -> Option<Leases>,
    ) -> Option<Leases> {
        match self {
            Self::Voters(_) => plain(),
            Self::ViaLeader(renewer) => renewer.poll_renewal(holder, now),
        }
    }
}

impl Member {
    /// Whether the leases depend on the leader's replies to the reports.
    #[must_use]
    pub fn reports_are_renewals(&self) -> bool {
        !self.state.renews_with_voters()
    }
}
