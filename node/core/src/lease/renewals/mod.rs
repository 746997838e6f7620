//! A member's part in the [lease protocol](leasehold_raft_core::lease): when to renew, how to reply
//! to other members' renewals, and which members have failed.
//!
//! After each batch of `handle_*` calls, send the result of
//! [`poll_renewal`](Renewals::poll_renewal) to all [`voters`](Renewals::voters), and sleep until
//! [`poll_timeout`](Renewals::poll_timeout).

mod contacts;
mod detector;
mod links;
mod paths;
mod spare_vote;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use leasehold_model::{BootNanos, Epoch, NodeId};
use leasehold_raft_core::lease::{Clearance, Promise, Renewal, RenewalId, Renewer, Timing, Voter};
use leasehold_raft_core::state::State;

use crate::lease::holdings::Holdings;
use contacts::Contacts;
use detector::FailureDetector;

pub use leasehold_raft_core::lease::Liveness;
pub use links::{LINKS_MAX, SharedLinks};
pub use paths::{Path, PathStatus, PeerPaths};

/// A member whose deadline has passed suspects itself after this many unanswered renewals. A member
/// that was only paused has sent fewer.
const UNANSWERED_MAX: u32 = 4;

#[derive(Debug)]
pub struct Renewals {
    node: NodeId,
    incarnation: u64,
    state: Arc<State>,
    timing: Timing,
    voter: Voter,
    renewer: Renewer,
    detector: FailureDetector,
    contacts: Contacts,
    holdings: Holdings,
    /// The highest epoch that each holder has in `state`, and when this member applied that grant.
    latest_grants: BTreeMap<NodeId, (u64, BootNanos)>,
    /// The last renewal that got a promise from this voter, for each node.
    answered: BTreeMap<NodeId, RenewalId>,
    /// For each member whose renewals lack the current configuration: its applied index, and when it
    /// first sent that index.
    outdated: BTreeMap<NodeId, (u64, BootNanos)>,
    last_sent: Renewal,
    /// How many renewals in a row have got no reply from a quorum.
    unanswered: u32,
    is_urgent: bool,
    /// Since when this member has renewed with the same voters, and without a pause of its own.
    renewing_since: BootNanos,
}

impl Renewals {
    /// `None` unless `state` has this daemon's start, and has switched to renewals with the voters.
    /// `first` is the cluster's initial timing.
    #[must_use]
    pub fn start(
        (node, incarnation): (NodeId, u64),
        state: &Arc<State>,
        first: Timing,
        now: BootNanos,
    ) -> Option<Self> {
        if !state.has_start(node, incarnation) {
            return None;
        }
        let mut renewals = Self {
            node,
            incarnation,
            state: state.clone(),
            timing: first,
            voter: Voter::new(state.revocations.as_ref()?, state.longest_timing(first), now),
            renewer: Renewer::new(incarnation),
            detector: FailureDetector::new(now),
            contacts: Contacts::default(),
            holdings: Holdings::default(),
            latest_grants: BTreeMap::new(),
            answered: BTreeMap::new(),
            outdated: BTreeMap::new(),
            last_sent: Renewal::default(),
            unanswered: 0,
            is_urgent: true,
            renewing_since: now,
        };
        renewals.handle_applied(state.clone(), now);
        Some(renewals)
    }

    /// Handles the newest applied state.
    pub fn handle_applied(&mut self, state: Arc<State>, now: BootNanos) {
        let before = self.reasons_to_renew();
        self.timing = state.timing(self.timing);
        if let Some(revocations) = &state.revocations {
            self.voter.handle_applied(revocations, state.longest_timing(self.timing));
        }
        self.holdings.update(&state);
        let grant = |(holder, Epoch(epoch))| {
            let known = self.latest_grants.get(&holder).filter(|(latest, _)| *latest >= epoch);
            (holder, (epoch, known.map_or(now, |(_, at)| *at)))
        };
        self.latest_grants = self.holdings.latest().map(grant).collect();
        if self.state.voters != state.voters {
            self.renewing_since = now;
        }
        self.state = state;
        self.is_urgent |= before != self.reasons_to_renew();
    }

    /// Handles a member's renewal, and returns the reply. A removed member gets none.
    pub fn handle_renewal(
        &mut self,
        from: NodeId,
        renewal: &Renewal,
        now: BootNanos,
    ) -> Option<Promise> {
        // A removed voter still needs its own promise, until Raft's membership follows.
        if from != self.node && !self.state.accepts(from) {
            return None;
        }
        // Nobody has compared the history of a sender that is ahead. Its next promise has the same
        // news, and follows its own comparison.
        if renewal.applied <= self.state.applied {
            self.renewer.handle_clearance(from, renewal.clearance, &self.state);
        }
        let must_know = self.voter.must_know(from);
        let answered = self.answered.entry(from).or_default();
        if renewal.id.incarnation < answered.incarnation {
            return None;
        }
        // A repeated or overtaken renewal is no sign of life, and the last promise covers it.
        if renewal.id > *answered {
            *answered = renewal.id;
            // A short ttl must not shorten the time that a member has for applying a grant.
            let grace = self.timing.for_control().ttl.saturating_sub(self.timing.ttl);
            let knows_grants = self
                .latest_grants
                .get(&from)
                .is_none_or(|(epoch, at)| *epoch <= renewal.applied || now.since(*at) < grace);
            let is_good = renewal.is_well && knows_grants && must_know <= renewal.applied;
            self.detector.handle_renewal(from, is_good, &renewal.suspects, now);
            let is_deaf = from != self.node && !renewal.is_well && renewal.suspects.contains(&from);
            self.detector.handle_deaf(from, is_deaf, now);
            self.detector.handle_last_heard(&renewal.last_heard, now);
            self.voter.promise(from, now);
            self.is_urgent |= self.renews_with_promise(from, now);
            self.contacts.handle_message(from, now);
            self.contacts.handle_index(from, renewal.applied, self.state.applied, now);
            let unmoved = self.outdated.remove(&from).filter(|(at, _)| *at == renewal.applied);
            if renewal.applied < self.state.revision.0 {
                self.outdated.insert(from, unmoved.unwrap_or((renewal.applied, now)));
            }
        }
        Some(Promise { renewal: renewal.id, must_know, clearance: self.clearance() })
    }

    pub fn handle_promise(&mut self, from: NodeId, promise: &Promise, now: BootNanos) {
        // Notice a gap in this member's own quorum before the promise closes it.
        self.update_detector(now);
        self.contacts.handle_message(from, now);
        let promise = Promise { clearance: self.limited(promise.clearance), ..*promise };
        self.renewer.handle_promise(from, &promise, &self.state);
    }

    /// The machine was suspended or its clocks were stopped.
    pub fn handle_clock_jump(&mut self, now: BootNanos) {
        self.renewer.handle_clock_jump(now);
        self.is_urgent = true;
    }

    /// Runs the timers, and returns a renewal if one is due or this member has news for the voters.
    /// `can_report` is false while a release or a changed report can't reach a leader.
    pub fn poll_renewal(&mut self, can_report: bool, now: BootNanos) -> Option<Renewal> {
        self.voter.handle_timeout(now);
        self.update_detector(now);
        let was_paused = now.since(self.last_sent.id.sent) > self.timing.ttl / 2;
        if was_paused {
            let heard_again_by = now.after(self.timing.holder_interval());
            self.detector.handle_own_pause(self.last_sent.id.sent..heard_again_by);
        }
        let mut suspects = self.detector.suspects(self.state.members.keys().copied(), now);
        if self.unanswered >= UNANSWERED_MAX && !self.has_quorum(now) {
            suspects.insert(self.node);
        }
        let renewal = Renewal {
            id: RenewalId { incarnation: self.incarnation, sent: now },
            clearance: self.clearance(),
            applied: self.state.applied,
            is_well: can_report && self.has_quorum(now),
            last_heard: self.detector.last_heard(&suspects, now),
            suspects,
        };
        let last = &self.last_sent;
        self.is_urgent |= renewal.clearance.waited != last.clearance.waited
            || renewal.is_well != last.is_well
            || renewal.suspects != last.suspects;
        if now < self.next_renewal() {
            return None;
        }
        self.is_urgent = false;
        if was_paused {
            self.renewing_since = now;
        }
        self.unanswered = if self.is_answered() { 0 } else { self.unanswered.saturating_add(1) };
        self.last_sent.clone_from(&renewal);
        let own = self.handle_renewal(self.node, &renewal, now)?;
        self.handle_promise(self.node, &own, now);
        Some(renewal)
    }

    /// When to call [`poll_renewal`](Self::poll_renewal) again.
    #[must_use]
    pub fn poll_timeout(&self, now: BootNanos) -> BootNanos {
        let misses_peer = self.misses_peer_from().filter(|at| *at > now);
        let timers = [misses_peer, self.voter.poll_timeout(), self.detector.poll_timeout(now)];
        timers.into_iter().flatten().fold(self.next_renewal(), Ord::min)
    }

    /// The other members that get this member's renewals.
    #[must_use]
    pub fn voters(&self) -> BTreeSet<NodeId> {
        let all = self.state.voters.iter().flatten().copied();
        all.filter(|voter| *voter != self.node && !voter.is_spare()).collect()
    }

    /// The newest applied state.
    #[must_use]
    pub fn state(&self) -> &Arc<State> {
        &self.state
    }

    /// Whether the member may take leases and addresses from [`state`](Self::state).
    #[must_use]
    pub fn may_act(&self) -> bool {
        self.renewer.may_act_on(&self.state)
    }

    /// Until when this member may answer for the leases that it has in [`state`](Self::state).
    #[must_use]
    pub fn deadline(&self) -> BootNanos {
        self.renewer.deadline(&self.state, &self.timing).unwrap_or_default()
    }

    #[must_use]
    pub fn liveness(&self, now: BootNanos) -> Liveness {
        let uses_spare_vote = self.uses_spare_vote();
        let failed = match uses_spare_vote {
            true => self.detector.failed_for_winner(self.node),
            false => self.detector.failed(&self.state.voters, now),
        };
        let silent = failed.keys().copied().filter(|node| self.detector.is_silent(*node, now));
        let silent = silent.collect();
        let cleared = self.renewer.cleared();
        let has_bad_renewal = self.detector.has_bad_renewal(now);
        let outdated = self.outdated.iter().filter(|(node, (_, since))| {
            now.since(*since) >= self.timing.ttl && !self.detector.is_silent(**node, now)
        });
        let mut heard = self.contacts.heard(self.timing.ttl, now);
        heard.remove(&self.node);
        Liveness {
            has_quorum: self.has_quorum(now),
            has_bad_renewal,
            failed,
            silent,
            outdated: outdated.map(|(node, (applied, _))| (*node, *applied)).collect(),
            heard,
            is_behind: self.contacts.is_behind(self.state.applied, self.timing.ttl, now),
            cleared,
            misses_peer: self.misses_peer_from().is_some_and(|at| at <= now),
            uses_spare_vote,
        }
    }

    #[must_use]
    pub fn has_quorum(&self, now: BootNanos) -> bool {
        now < self.deadline()
    }

    /// [`Renewal::is_well`] of this member's last renewal.
    pub(crate) fn was_well(&self) -> bool {
        self.last_sent.is_well
    }

    fn clearance(&self) -> Clearance {
        Clearance { waited: self.voter.waited(), cleared: self.renewer.cleared() }
    }

    /// Beyond this member's applied index, a peer's history may part from this member's.
    fn limited(&self, Clearance { waited, cleared }: Clearance) -> Clearance {
        Clearance {
            waited: waited.min(self.state.applied),
            cleared: cleared.min(self.state.applied),
        }
    }

    fn update_detector(&mut self, now: BootNanos) {
        let votes = self.state.voters.iter().any(|voters| voters.contains(&self.node));
        let timing = self.state.longest_timing(self.timing);
        // A holder's fence closes after this long, so no earlier suspicion could be justified.
        let timeout = timing.ttl.saturating_sub(timing.margin);
        self.detector.handle_listening(votes && self.has_quorum(now), timeout, now);
    }

    /// The parts of the state whose change calls for a renewal at once.
    fn reasons_to_renew(&self) -> (Option<u64>, Option<u64>, Timing) {
        let revoked = self.state.revocations.as_ref().map(|all| all.of(self.node));
        (self.latest_grants.get(&self.node).map(|(epoch, _)| *epoch), revoked, self.timing)
    }

    /// A standby sends its renewal with its last promise to a holder before that renewal is due. So
    /// neither member wakes up for it.
    fn renews_with_promise(&self, to: NodeId, now: BootNanos) -> bool {
        let holds = |node| self.latest_grants.contains_key(&node);
        let due = self.last_sent.id.sent.after(self.timing.standby_interval());
        holds(to) && !holds(self.node) && now.after(self.timing.holder_interval()) > due
    }

    fn is_answered(&self) -> bool {
        self.renewer.renewed_at(&self.state) >= Some(self.last_sent.id.sent)
    }

    fn next_renewal(&self) -> BootNanos {
        let sent = self.last_sent.id.sent;
        sent.after(if self.is_urgent {
            // The send time identifies a renewal, so it must differ.
            Duration::from_nanos(1)
        } else if !self.is_answered() || !self.may_act() {
            self.timing.renew_interval / 2
        } else if self.latest_grants.contains_key(&self.node) {
            self.timing.holder_interval()
        } else {
            self.timing.standby_interval()
        })
    }
}
