//! The leader's state machine: collects the members' reports, and decides which director gets each
//! lease.
//!
//! Every member has a [`Leader`], which refuses all requests while its node does not lead. After
//! each wake-up, the event loop must call these methods in order:
//!
//! 1. [`handle_applied`](Leader::handle_applied) with the newest state, so that the result of a
//!    proposal is never checked against an older state;
//! 2. the `handle_*` method of the event, if there was one;
//! 3. [`handle_timeout`](Leader::handle_timeout), which runs the timers and placement;
//! 4. [`poll_command`](Leader::poll_command) until it is empty, executing each [`LeaderCommand`];
//! 5. [`handle_idle`](Leader::handle_idle), then sleep until
//!    [`poll_timeout`](Leader::poll_timeout).

mod client_records;
mod command;
mod expiry;
mod in_flight;
mod overdue;
mod pause;
mod placement_input;
mod progress;
mod propose;
mod reports;
mod retime;
mod schedule;
mod silent_holders;
mod standings;
#[cfg(test)]
mod tests;

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use leasehold_model::{BootNanos, Cause, Epoch, GroupId, NodeId};
use leasehold_raft_core::lease::{IDLE_INTERVAL, Timing};
use leasehold_raft_core::state::{Command, State};

use crate::lease::group_index::GroupIndex;
use crate::lease::holdings::Holdings;
use crate::lease::renewals::Liveness;
use crate::placement::timers::GRACE_TTLS;
use crate::placement::{Explanation, Lag, Placer};
use client_records::RecordAges;
use expiry::Failures;
use in_flight::{InFlight, Subject};
use overdue::OverdueHolders;
use progress::Progress;
use schedule::PlacementSchedule;

pub use command::{Contact, LeaderCommand, Notice, Reply, ReportMessage, Settled};
pub use placement_input::PlacementInput;
pub use reports::{ReceivedReport, Reports};

/// After this many stalls in a row, the leader steps down.
const STALLS_MAX: u32 = 3;

/// Leases, each identified by its group and epoch.
pub type Leases = Vec<(GroupId, Epoch)>;

#[derive(Clone, Debug)]
pub struct Leader {
    node: NodeId,
    /// The [control timing](Timing::for_control) of the longest ttl that a holder may still use.
    timing: Timing,
    /// The log index of the current pause, and its end by this node's clock.
    pause_end: Option<(u64, BootNanos)>,
    /// The last index of this node's log when it was elected.
    inherited: u64,
    state: Arc<State>,
    /// The term that this node leads in.
    term: Option<u64>,
    elected: BootNanos,
    holdings: Holdings,
    index: GroupIndex,
    failures: Failures,
    reports: Reports,
    placer: Placer,
    record_ages: RecordAges,
    overdue: OverdueHolders,
    progress: Progress,
    in_flight: InFlight,
    schedule: PlacementSchedule,
    /// When the loop is to wake up. A much later wake-up is a stall.
    wake: BootNanos,
    /// When the loop's current step began.
    step_began: BootNanos,
    /// When Raft last showed that no quorum was replying to this leader.
    unacknowledged_at: BootNanos,
    last_stall: BootNanos,
    /// The number of consecutive stalls, each within four ttls of the previous stall.
    stalls: u32,
    commands: VecDeque<LeaderCommand>,
}

impl Leader {
    #[must_use]
    pub fn new(node: NodeId, timing: Timing, now: BootNanos) -> Self {
        Self {
            node,
            timing,
            pause_end: None,
            inherited: 0,
            state: Arc::default(),
            term: None,
            elected: now,
            holdings: Holdings::default(),
            index: GroupIndex::default(),
            failures: Failures::default(),
            reports: Reports::default(),
            placer: Placer::new(),
            record_ages: RecordAges::default(),
            overdue: OverdueHolders::default(),
            progress: Progress::new(timing.ttl),
            in_flight: InFlight::default(),
            schedule: PlacementSchedule::default(),
            wake: now,
            step_began: now,
            unacknowledged_at: BootNanos::default(),
            last_stall: now,
            stalls: 0,
            commands: VecDeque::new(),
        }
    }

    /// Records the newest applied state.
    pub fn handle_applied(&mut self, state: Arc<State>, now: BootNanos) {
        if !Arc::ptr_eq(&self.state, &state) {
            self.progress.handle_applied(&state, now);
            self.holdings.update(&state);
            self.record_ages.handle_applied(&self.state, &state, now);
            self.failures.handle_applied(&self.holdings, self.state.applied, now);
            let is_move = !self.index.update(&state) && only_moves_leases(&self.state, &state);
            self.state = state;
            self.update_timing();
            self.time_pause(now);
            if is_move {
                self.schedule.trigger_soon(now);
            } else {
                self.schedule.trigger();
            }
        }
    }

    /// Records what this node's renewals show about the cluster.
    pub fn handle_liveness(&mut self, liveness: Liveness, now: BootNanos) {
        self.failures.handle_liveness(liveness, now);
        self.schedule.trigger();
    }

    /// Records that no quorum has replied to this leader's Raft messages lately. What the leader sees
    /// until then may be due to its own isolation.
    pub fn handle_unacknowledged(&mut self, now: BootNanos) {
        self.unacknowledged_at = now;
    }

    /// Records the last index of this node's log. Call this before each change of leadership.
    ///
    /// An earlier leader may have set a longer ttl. A new leader therefore runs no placement until
    /// it has applied `index`.
    pub fn handle_inherited(&mut self, index: u64) {
        self.inherited = index;
    }

    /// Records that this node leads in `term`, or does not lead.
    pub fn handle_leadership(&mut self, term: Option<u64>, now: BootNanos) {
        if term == self.term {
            return;
        }
        (self.term, self.elected) = (term, now);
        self.reports = Reports::default();
        self.placer = Placer::new();
        for request in self.in_flight.abandon() {
            self.answer(Some(request), Reply::AskAgain);
        }
        self.publish();
    }

    /// Handles a member's report. `request` identifies the call in the reply.
    pub fn handle_report(
        &mut self,
        request: u64,
        from: NodeId,
        report: ReportMessage,
        mut contact: Contact,
        now: BootNanos,
    ) {
        let ReportMessage { sent, programmed, content, .. } = report;
        if self.term.is_none() || self.reports.get(from).is_some_and(|known| sent < known.sent) {
            return self.answer(Some(request), Reply::AskAgain);
        }
        contact.answers |= !self.can_detect_unreachable(now) || self.is_returning_holder(from, now);
        if self.reports.get(from).is_none() {
            self.progress.handle_return(from);
        }
        if self.reports.record(from, (sent, programmed), *content, contact, now) {
            self.publish();
        } else if !self.state.retiring.is_empty() {
            // The member may have dropped an address that another director waits for.
            self.schedule.trigger();
        }
        self.answer(Some(request), Reply::Received);
    }

    /// Handles a release: the holder `from` has stopped serving these leases.
    pub fn handle_release(&mut self, request: u64, from: NodeId, leases: Leases, cause: Cause) {
        self.release(Some(request), from, leases, cause);
    }

    /// Handles a guard's report that the daemon of `node` is dead and its fence is closed.
    pub fn handle_died(&mut self, node: NodeId, leases: Leases) {
        self.reports.forget(node);
        self.publish();
        self.release(None, node, leases, Cause::DaemonDied);
    }

    /// Runs the timers that are due, and runs placement if an event has changed its inputs.
    pub fn handle_timeout(&mut self, now: BootNanos) {
        self.detect_stall(now);
        self.run_progress_timers(now);
        self.step_began = now;
        if self.term.is_none() {
            return;
        }
        if self.expire_reports(now) {
            self.publish();
        }
        if !self.state.renews_with_voters() {
            self.schedule.handle_started(None, now);
            return self.switch_to_voters();
        }
        self.update_lags(now);
        self.shorten_timing();
        self.count_pause_down(now);
        if self.schedule.is_due(now) && self.state.applied < self.inherited {
            // Skip this round. Applying the next entry schedules placement again.
            self.schedule.handle_started(None, now);
        } else if let Some(until) = self.awaits_reports(now) {
            self.schedule.handle_started(Some(until), now);
        } else if self.schedule.is_due(now) {
            let again = self.decide(now);
            self.schedule.handle_started(again, now);
        }
    }

    pub fn poll_command(&mut self) -> Option<LeaderCommand> {
        self.commands.pop_front()
    }

    /// Computes the next wake-up. Call this after executing all commands, before sleeping.
    pub fn handle_idle(&mut self, now: BootNanos) {
        self.schedule.handle_finished(now);
        let placement = self.term.map(|_| self.schedule.due());
        // Use the start of this step, not `now`, so that a very slow step also counts as a stall.
        let tick = self.step_began.after(self.tick_interval());
        self.wake = placement.map_or(tick, |due| due.min(tick)).max(self.step_began);
    }

    /// When the event loop must wake up if no event arrives before.
    #[must_use]
    pub fn poll_timeout(&self) -> BootNanos {
        self.wake
    }

    /// Explains the placement of a group. `None` if this node does not lead, or the group does not
    /// exist.
    #[must_use]
    pub fn explain(
        &self,
        groups: &[GroupId],
        now: BootNanos,
        unix_ms: u64,
    ) -> Option<Vec<Explanation>> {
        self.term?;
        let is_over = |group, _| self.is_over(group, now);
        let input =
            PlacementInput::new(&self.state, &self.reports, is_over).with_wall_clock(unix_ms);
        self.placer.explain(&input.directors(), &input.slots(), self.node, now, groups)
    }

    /// Takes over a cluster that version 0.1.0 has stored, once no member is too old any more.
    /// Until then no voter waits out a revocation, so nothing else is decided.
    fn switch_to_voters(&mut self) {
        if self.state.applied >= self.inherited && !self.state.awaits_old_members() {
            self.propose_once(Subject::RenewWithVoters, Command::RenewWithVoters);
        }
    }

    /// How often lags and the age of reports are checked.
    fn tick_interval(&self) -> Duration {
        let is_idle = self.failures.liveness.failed.is_empty()
            && !self.progress.has_recent_entries()
            && self.reports.all_keep_up();
        let idle = if is_idle { IDLE_INTERVAL } else { Duration::ZERO };
        self.timing.renew_interval.max(idle)
    }

    /// Runs the timers within which the members must act on the log.
    fn run_progress_timers(&mut self, now: BootNanos) {
        let members_may_act = !self.has_uncleared_revocation();
        if !members_may_act {
            self.progress.pause_timers(now.since(self.step_began), now);
        }
        self.progress.handle_timeout(now);
        let timer_start = members_may_act.then_some(now);
        self.overdue.update(&self.state, &self.holdings, &self.reports.programmed(), timer_start);
        if self.can_detect_unreachable(now) {
            let grace = self.timing.ttl * GRACE_TTLS;
            for (holder, epoch) in self.overdue.revocable(&self.state, grace, now) {
                self.progress.handle_overdue_grant(holder, epoch);
            }
        }
    }

    fn update_lags(&mut self, now: BootNanos) {
        let mut changed = false;
        for (node, report) in self.reports.iter_mut() {
            let by_log = self.progress.lag_of(*node, report.programmed, &self.state, now);
            let lag = match by_log {
                _ if !report.contact.answers => Lag::Unreached,
                // It reports to the leader, but could not open a lease.
                Lag::None | Lag::Probation if self.failures.has_failed(*node) => Lag::Behind,
                Lag::None
                | Lag::Probation
                | Lag::Starting
                | Lag::Behind
                | Lag::Stuck
                | Lag::Unreached => by_log,
            };
            if std::mem::replace(&mut report.lag, lag) == lag {
                continue;
            }
            changed = true;
            // Every member is behind for a moment when it starts or returns.
            if let Some(member) = self.state.members.get(node)
                && !matches!(lag, Lag::None | Lag::Starting | Lag::Behind)
            {
                let name = member.name.clone();
                self.commands.push_back(LeaderCommand::Log(Notice::Lags { name, lag }));
            }
        }
        if changed {
            self.publish();
        }
    }

    /// Detects a late wake-up. A stalled leader has not read the reports that arrived meanwhile,
    /// and must not treat their senders as unreachable (etcd#15247).
    fn detect_stall(&mut self, now: BootNanos) {
        let late = now.since(self.wake);
        if late <= self.timing.slack {
            return;
        }
        let spell = self.timing.ttl * 4;
        self.stalls = if now.since(self.last_stall) > spell { 1 } else { self.stalls + 1 };
        self.last_stall = now;
        self.commands.push_back(LeaderCommand::Log(Notice::Stalled { late }));
        self.reports.handle_stall(now);
        self.progress.handle_stall(now);
        // Each stall postpones expiry: a leader that keeps stalling would never expire a lease.
        if self.stalls >= STALLS_MAX && self.term.is_some() {
            self.stalls = 0;
            self.commands.push_back(LeaderCommand::StepDown);
        }
    }

    /// Whether this node has led without a stall for long enough to declare a member unreachable.
    fn can_detect_unreachable(&self, now: BootNanos) -> bool {
        let awake = now.since(self.elected.max(self.last_stall).max(self.unacknowledged_at));
        now.since(self.wake) <= self.timing.slack && awake > self.timing.ttl
    }

    /// Publishes the members' reports after a change, and schedules a placement round.
    fn publish(&mut self) {
        self.schedule.trigger();
        self.commands.push_back(LeaderCommand::Publish(Arc::new(self.reports.clone())));
    }

    fn answer(&mut self, request: Option<u64>, reply: Reply) {
        self.commands.extend(request.map(|request| LeaderCommand::Answer { request, reply }));
    }
}

/// Whether some leases have changed, and all of them have a holder. Such a change is a step of a move
/// that needs no further decision.
fn only_moves_leases(before: &State, after: &State) -> bool {
    let mut changed = after.leases.since(&before.leases).peekable();
    changed.peek().is_some()
        && changed.all(|(.., lease)| lease.is_some_and(|lease| lease.holder.is_some()))
}
