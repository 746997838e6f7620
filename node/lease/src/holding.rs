//! The loop that feeds events to the [`Member`] and executes its commands.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use futures::FutureExt;
use leasehold_model::{BootNanos, Cause, GroupId, MemberReport, NodeId};
use leasehold_node_core::lease::leader::ReportMessage;
use leasehold_node_core::lease::member::{KernelCommand, Member, MemberCommand};
use leasehold_node_core::lease::renewals::Liveness;
use leasehold_raft::clock::boot_now;
use leasehold_raft::node::Leadership;
use leasehold_raft::state::State;
use tokio::sync::{mpsc, watch};
use tokio::task::JoinSet;

use crate::to_voters::Incoming;
use crate::{Datagrams, Outages, ToLeader, ToVoters};

/// The most messages that are read before the timers run again, so that a flood can't stop them.
const BATCH: usize = 64;

/// The interface to the machine that a member runs on. No method may block.
pub trait Host {
    fn execute(&mut self, command: KernelCommand);

    /// Sends the guard a heartbeat, and the data for the guard's cleanup in case the daemon dies.
    /// Returns when the next heartbeat is due.
    fn heartbeat(&mut self, member: &Member, leading: bool) -> BootNanos;

    /// Whether the machine was suspended since the last call.
    fn was_suspended(&mut self) -> bool;

    /// Cancelling this loses nothing.
    fn sleep_until(&mut self, due: BootNanos) -> impl Future<Output = ()>;

    /// Records how late the timer fired.
    fn woke_late(&mut self, late: Duration);
}

/// A request from another thread to the lease loop.
#[derive(Clone, Copy, Debug)]
pub enum Order {
    /// Give the group up, for this reason.
    Surrender(GroupId, Cause),
    /// Close all leases and end the loop.
    Stop,
}

pub struct Inputs<D> {
    pub state: watch::Receiver<Arc<State>>,
    pub leadership: watch::Receiver<Leadership>,
    pub won_spare: watch::Receiver<Option<NodeId>>,
    pub own_report: watch::Receiver<MemberReport>,
    pub orders: mpsc::Receiver<Order>,
    /// The serial of the last completed [`KernelCommand::Bind`]. The channel is closed on a
    /// witness.
    pub programmed: watch::Receiver<u64>,
    /// The serial of the last completed [`KernelCommand::HandOver`].
    pub handed_over: watch::Receiver<u64>,
    /// Made on Raft's runtime, to keep JSON and TLS off the lease thread.
    pub to_leader: ToLeader,
    pub to_voters: ToVoters<D>,
    pub liveness: watch::Sender<Liveness>,
    pub outages: Outages,
}

/// Runs until [`Order::Stop`], and returns the serial of the command that unbinds all addresses.
/// Returns `None` if the Raft node or the kernel thread ended first.
pub async fn run(
    mut member: Member,
    host: &mut impl Host,
    mut inputs: Inputs<impl Datagrams>,
) -> Option<u64> {
    // Otherwise the first state would fence keepalived's VIPs.
    let first_report = inputs.own_report.borrow().clone();
    if first_report.taken_from_keepalived.is_some() {
        member.handle_report(first_report, boot_now());
    }
    inputs.state.mark_changed();
    if inputs.won_spare.borrow().is_some() {
        inputs.won_spare.mark_changed();
    }
    inputs.own_report.mark_changed();
    Holding { member, host, inputs, reports: JoinSet::new(), cleared: 0, closed: BTreeSet::new() }
        .run()
        .await
}

struct Holding<'a, H, D> {
    member: Member,
    host: &'a mut H,
    inputs: Inputs<D>,
    /// The reports in flight. Each returns its send time and whether a leader has received it.
    reports: JoinSet<(BootNanos, bool)>,
    /// The last index that was logged as cleared.
    cleared: u64,
    /// The groups that have closed, and not opened since.
    closed: BTreeSet<GroupId>,
}

impl<H: Host, D: Datagrams> Holding<'_, H, D> {
    async fn run(mut self) -> Option<u64> {
        let mut orders = Vec::new();
        loop {
            let due = self.drain();
            tokio::select! {
                biased;
                Some(Ok((sent, is_delivered))) = self.reports.join_next() => {
                    self.check_clock();
                    self.member.handle_answer(sent, is_delivered, boot_now());
                }
                changed = self.inputs.state.changed() => {
                    changed.ok()?;
                    let state = self.inputs.state.borrow_and_update().clone();
                    self.member.handle_applied(state, boot_now());
                }
                Ok(()) = self.inputs.won_spare.changed() => {
                    self.check_clock();
                    let spare = *self.inputs.won_spare.borrow_and_update();
                    self.member.handle_win(spare, boot_now());
                }
                changed = self.inputs.leadership.changed() => {
                    changed.ok()?;
                    self.member.report_now(boot_now());
                }
                changed = self.inputs.own_report.changed() => {
                    changed.ok()?;
                    let report = self.inputs.own_report.borrow_and_update().clone();
                    self.member.handle_report(report, boot_now());
                }
                // Take all queued orders: a link that goes down affects thousands of groups at
                // once.
                count = self.inputs.orders.recv_many(&mut orders, usize::MAX) => {
                    let groups: Vec<_> = orders.drain(..).filter_map(surrendered).collect();
                    self.member.handle_surrender(&groups, boot_now());
                    if count == 0 || groups.len() < count {
                        let serial = self.member.handle_stop(boot_now());
                        self.drain();
                        return Some(serial);
                    }
                }
                changed = self.inputs.programmed.changed(), if self.member.binds() => {
                    changed.ok()?;
                    let serial = *self.inputs.programmed.borrow_and_update();
                    self.member.handle_programmed(serial, boot_now());
                }
                Ok(()) = self.inputs.handed_over.changed() => {
                    let serial = *self.inputs.handed_over.borrow_and_update();
                    self.member.handle_handed_over(serial, boot_now());
                }
                first = self.inputs.to_voters.receive() => self.handle_messages(first),
                () = self.host.sleep_until(due) => {
                    self.host.woke_late(boot_now().since(due));
                    self.check_clock();
                    self.member.handle_timeout(boot_now());
                }
            }
        }
    }

    /// Handles `first` and the messages that are queued behind it. After a late wake-up, no member
    /// must be suspected whose renewal is still in the queue.
    fn handle_messages(&mut self, first: Option<Incoming>) {
        self.check_clock();
        self.handle_message(first);
        for _ in 1..BATCH {
            let Some(next) = self.inputs.to_voters.receive().now_or_never() else { break };
            self.handle_message(next);
        }
        self.member.handle_timeout(boot_now());
    }

    fn handle_message(&mut self, message: Option<Incoming>) {
        match message {
            Some(Incoming::Renewal { from, renewal, reply_to }) => {
                if let Some(promise) = self.member.handle_renewal(from, &renewal, boot_now()) {
                    self.inputs.to_voters.reply(reply_to, promise);
                }
                if renewal.is_well {
                    let daemon = (from, renewal.id.incarnation);
                    self.inputs.outages.note(move |times, now| times.handle_heard(daemon, now));
                }
            }
            Some(Incoming::Promise { from, incarnation, promise }) => {
                self.member.handle_promise(from, &promise, boot_now());
                // A sole voter sends no renewals, and keeps its leases for as long as it runs.
                if self.member.state().sole_voter() == Some(from) {
                    self.inputs
                        .outages
                        .note(move |times, now| times.handle_heard((from, incarnation), now));
                }
            }
            Some(Incoming::Fork { closed }) => self.member.handle_fork(closed, boot_now()),
            None => {}
        }
    }

    fn check_clock(&mut self) {
        if self.host.was_suspended() {
            self.member.handle_clock_jump(boot_now());
        }
    }

    /// Executes the member's commands. Returns when to wake up.
    fn drain(&mut self) -> BootNanos {
        // Send the heartbeat first, so that the guard knows of a VIP before it can be bound.
        let leading = self.inputs.leadership.borrow().is_leader;
        let beat = self.host.heartbeat(&self.member, leading);
        let to_leader = &self.inputs.to_leader;
        while let Some(command) = self.member.poll_command() {
            match command {
                MemberCommand::Kernel(command) => {
                    note_fence(&command, &mut self.closed, &self.inputs.outages);
                    self.host.execute(command);
                }
                MemberCommand::Renew { renewal, voters } => {
                    self.inputs.to_voters.renew(&renewal, &voters);
                }
                MemberCommand::Report { sent, leases, programmed } => {
                    let content = Box::new(self.inputs.own_report.borrow().clone());
                    let report = ReportMessage { sent, leases, programmed, content };
                    let answer = to_leader.clone().report(report);
                    self.reports.spawn_on(async move { (sent, answer.await) }, &to_leader.runtime);
                }
                MemberCommand::Release { leases, cause } => {
                    to_leader.runtime.spawn(to_leader.clone().release(leases, cause));
                }
            }
        }
        let now = boot_now();
        let boot_ns = now.0;
        let index = self.member.state().applied;
        if self.member.is_started() && index > self.cleared {
            self.cleared = index;
            tracing::debug!(target: "leasehold::grants", boot_ns, index, "cleared");
        }
        let liveness = self.member.liveness(now);
        self.inputs.liveness.send_if_modified(|known| {
            let differs = *known != liveness;
            *known = liveness;
            differs
        });
        self.member.poll_timeout(now).min(beat)
    }
}

/// Notes when the fence closes and reopens. After a short lapse the VIPs may still be bound, so the
/// kernel thread would note no time.
fn note_fence(command: &KernelCommand, closed: &mut BTreeSet<GroupId>, outages: &Outages) {
    if let KernelCommand::Close { group, lease: Some(lease), .. } = *command {
        closed.insert(group);
        outages.note(move |times, now| times.handle_closed(group, lease, now));
    } else if let KernelCommand::Open(leases) = command {
        for &(group, _) in leases.iter().filter(|(group, _)| closed.remove(group)) {
            outages.note(move |times, now| times.handle_ready(group, now));
        }
    }
}

fn surrendered(order: Order) -> Option<(GroupId, Cause)> {
    match order {
        Order::Surrender(group, cause) => Some((group, cause)),
        Order::Stop => None,
    }
}
