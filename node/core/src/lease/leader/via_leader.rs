//! All that the leader does differently in a cluster that still renews with the leader. There, a
//! report is also a renewal, and a [`Grantor`] decides when a lease is over.

use std::collections::{BTreeSet, VecDeque};

use leasehold_model::{BootNanos, NodeId};
use leasehold_raft_core::lease::Timing;
use leasehold_raft_core::lease::via_leader::{Grantor, GrantorCommand};
use leasehold_raft_core::state::{Command, Lease, Retiring, VOTER_RENEWALS};

use super::in_flight::Subject;
use super::{GRACE_TTLS, Leader, LeaderCommand, Leases, Reply};

/// Who confirms the renewals.
#[derive(Clone, Debug)]
pub(super) enum Protocol {
    Voters,
    ViaLeader(Box<ViaLeader>),
}

#[derive(Clone, Debug)]
pub(super) struct ViaLeader {
    grantor: Grantor,
    /// When a quorum last confirmed this leadership.
    confirmed: Option<BootNanos>,
    /// After a change to a shorter ttl: the change's log index, and the time by which all holders
    /// had applied the change.
    adopted: Option<(u64, BootNanos)>,
}

impl Protocol {
    /// The protocol of an empty log.
    pub(super) fn first(timing: Timing) -> Self {
        let grantor = Grantor::new(timing);
        Self::ViaLeader(Box::new(ViaLeader { grantor, confirmed: None, adopted: None }))
    }

    pub(super) fn grantor(&self) -> Option<&Grantor> {
        if let Self::ViaLeader(old) = self { Some(&old.grantor) } else { None }
    }

    /// Passes an event to the grantor, if there is a grantor.
    pub(super) fn inform(&mut self, event: impl FnOnce(&mut Grantor)) {
        if let Self::ViaLeader(old) = self {
            event(&mut old.grantor);
        }
    }

    pub(super) fn poll_command(&mut self) -> Option<LeaderCommand> {
        let Self::ViaLeader(old) = self else { return None };
        Some(match old.grantor.poll_command()? {
            GrantorCommand::Confirm { round } => LeaderCommand::Confirm { round },
            GrantorCommand::Refuse { request } => {
                LeaderCommand::Answer { request, reply: Reply::AskAgain }
            }
            GrantorCommand::Answer { request, good } => {
                LeaderCommand::Answer { request, reply: Reply::Confirmed(good) }
            }
        })
    }

    /// Refuses the renewals that wait: no round that ends after the switch may confirm a lease.
    fn switch(&mut self, commands: &mut VecDeque<LeaderCommand>, now: BootNanos) {
        self.inform(|grantor| grantor.handle_deposed(now));
        commands.extend(std::iter::from_fn(|| self.poll_command()));
        *self = Self::Voters;
    }
}

impl Leader {
    /// Handles the result of [`LeaderCommand::AskVoters`]: no earlier leader was acknowledged after
    /// `latest`.
    pub fn handle_takeover_bound(&mut self, term: u64, latest: BootNanos) {
        self.protocol.inform(|grantor| grantor.handle_takeover_bound(term, latest));
        self.schedule.trigger();
    }

    /// Handles the result of [`LeaderCommand::Confirm`].
    pub fn handle_confirmed(&mut self, round: u64, ok: bool, now: BootNanos) {
        let Protocol::ViaLeader(old) = &mut self.protocol else { return };
        old.confirmed = ok.then_some(now);
        old.grantor.handle_confirm_result(round, ok, &self.state, now);
    }

    /// Whether the reply to a report renews leases.
    #[must_use]
    pub fn confirms_renewals(&self) -> bool {
        self.protocol.grantor().is_some()
    }

    pub(super) fn follow_protocol(&mut self, now: BootNanos) {
        if self.state.renews_with_voters() {
            self.protocol.switch(&mut self.commands, now);
        }
        self.protocol.inform(|grantor| {
            grantor.handle_timing(self.timing);
            grantor.handle_applied(&self.state, now);
        });
    }

    pub(super) fn begin_term(&mut self, now: BootNanos) {
        let Protocol::ViaLeader(old) = &mut self.protocol else { return };
        old.confirmed = None;
        let Some(term) = self.term else { return old.grantor.handle_deposed(now) };
        old.grantor.handle_elected(term, now);
        old.grantor.handle_applied(&self.state, now);
        self.commands.push_back(LeaderCommand::AskVoters { term });
    }

    pub(super) fn answer_report(
        &mut self,
        request: u64,
        from: NodeId,
        mut leases: Leases,
        now: BootNanos,
    ) {
        if let Protocol::ViaLeader(old) = &mut self.protocol {
            let grace = self.timing.ttl * GRACE_TTLS;
            leases.retain(|lease| self.overdue.may_renew(*lease, grace, now));
            // A renewal without leases needs no quorum round of its own, if a recent round succeeded.
            let is_recent = |at| now.since(at) < self.timing.report_interval();
            if !leases.is_empty() || !old.confirmed.is_some_and(is_recent) {
                return old.grantor.handle_renew(request, from, leases, now);
            }
        }
        self.answer(Some(request), Reply::Confirmed(Leases::new()));
    }

    /// The retiring addresses that their old holders have dropped.
    pub(super) fn retired(&self, now: BootNanos) -> BTreeSet<Retiring> {
        let programmed = self.reports.programmed();
        let is_dropped = |item: &&Retiring| programmed.get(&item.holder) >= Some(&item.index);
        match self.protocol.grantor() {
            Some(grantor) => grantor.retired(&self.state, &programmed, now).into_iter().collect(),
            None => self.state.retiring.iter().filter(is_dropped).cloned().collect(),
        }
    }

    /// Whether all renewals under the `longer` timing from before the entry `index` have expired.
    pub(super) fn has_outlasted(&mut self, longer: Timing, index: u64, now: BootNanos) -> bool {
        let Protocol::ViaLeader(old) = &mut self.protocol else {
            return self.state.rules_are_settled(self.failures.liveness.cleared);
        };
        let has_applied =
            |node| self.reports.get(node).is_some_and(|report| report.programmed >= index);
        let knows = |lease: &Lease| lease.epoch.0 > index || lease.holder.is_none_or(has_applied);
        let known = old.adopted.filter(|(adopted, _)| *adopted == index);
        old.adopted =
            known.or_else(|| self.state.leases.values().all(knows).then_some((index, now)));
        old.adopted.is_some_and(|(_, since)| now >= longer.expiry(since))
    }

    /// Proposes [`Command::RenewWithVoters`] once every member can read it.
    pub(super) fn switch_to_voters(&mut self) {
        if self.confirms_renewals()
            && self.state.applied >= self.inherited
            && self.state.common_format() >= VOTER_RENEWALS
        {
            self.propose_once(Subject::RenewWithVoters, Command::RenewWithVoters);
        }
    }
}
