//! The connections thread: keeps balanced connections alive over a failover, as [`Copies`] decides.
//!
//! It does long work in slices, and waits for no other thread. The services thread waits for it before
//! a VIP is bound, and the lease thread before a planned release. Both waits are bounded there.

pub(crate) mod exchange;
mod kernel;
pub(crate) mod link;

use std::sync::Arc;
use std::time::Duration;

use leasehold_dataplane::connections::tickle;
use leasehold_dataplane::fence::boot_now;
use leasehold_model::{BootNanos, Code, Condition, Problem};
use leasehold_node_core::host::copies::{Copies, RECORDS_MAX};
use leasehold_node_core::host::tickles::{Rounds, by_vip};
use leasehold_node_core::lease::member::{Desired, Handover};
use leasehold_node_core::lease::renewals::Liveness;
use leasehold_node_core::lease::report::Fact;
use leasehold_node_lease::ReportSender;
use leasehold_raft::network::Channels;
use leasehold_raft::node::RaftNode;
use leasehold_raft::state::State;
use tokio::sync::{mpsc, watch};

use crate::director::holding::Holding;
use crate::support::wake;
use exchange::{Call, CopySender};
use kernel::Kernel;
use link::{FromServices, Programmed, Request};

/// How often the counts are published, and old records are removed.
const TICK: Duration = Duration::from_millis(500);

pub(crate) struct Inputs {
    pub(crate) raft: RaftNode,
    pub(crate) dialer: Arc<dyn Channels>,
    pub(crate) services: FromServices,
    pub(crate) calls: mpsc::Receiver<Call>,
    pub(crate) desired: watch::Receiver<Desired>,
    pub(crate) holding: Holding,
    pub(crate) liveness: watch::Receiver<Liveness>,
    pub(crate) handover: watch::Receiver<Handover>,
    pub(crate) handed_over: watch::Sender<u64>,
    pub(crate) report: ReportSender,
}

/// Runs until the services thread ends.
pub(crate) async fn run(inputs: Inputs) {
    let mut thread = Connections {
        copies: Copies::new(inputs.raft.node()),
        state: inputs.raft.state(),
        sender: CopySender::new(inputs.raft.clone(), inputs.dialer.clone()),
        kernel: Kernel::new(),
        tickles: Rounds::new(RECORDS_MAX),
        serial: None,
        obstacle: None,
        handover: None,
        next_tick: None,
        inputs,
    };
    thread.state.mark_changed();
    while let Some(may_change_report) = thread.handle_next().await {
        thread.advance(may_change_report);
    }
}

struct Connections {
    inputs: Inputs,
    state: watch::Receiver<Arc<State>>,
    copies: Copies,
    kernel: Kernel,
    sender: CopySender,
    tickles: Rounds,
    /// That of the last [`Programmed`].
    serial: Option<u64>,
    obstacle: Option<Problem>,
    /// The request whose release still waits.
    handover: Option<Handover>,
    next_tick: Option<BootNanos>,
}

impl Connections {
    /// Waits for an event, and handles it. Returns whether it may change what is reported, or `None`
    /// at the end.
    async fn handle_next(&mut self) -> Option<bool> {
        let now = boot_now();
        let timeouts = [self.copies.poll_timeout(now), self.tickles.poll_timeout(), self.next_tick];
        let timeout = timeouts.into_iter().flatten().min();
        if timeout.is_some_and(|due| due <= now) {
            // Lets the calls go on between two slices of work.
            tokio::task::yield_now().await;
        }
        let FromServices { programmed, requests, ruleset_changed, .. } = &mut self.inputs.services;
        tokio::select! {
            biased;
            changed = programmed.changed() => {
                changed.ok()?;
                let programmed = programmed.borrow_and_update().clone();
                self.handle_programmed(programmed);
            }
            Ok(()) = self.inputs.handover.changed() => {
                self.handover = Some(self.inputs.handover.borrow_and_update().clone());
                self.follow_log();
                self.kernel.read_newest(&mut self.copies);
            }
            Ok(()) = self.state.changed() => self.follow_log(),
            Some((node, outcome)) = self.sender.call_ended() => {
                return Some(self.copies.handle_outcome(node, outcome, boot_now()));
            }
            Some((holder, parts, answer)) = self.inputs.calls.recv() => {
                let is_routine = parts.iter().all(|part| part.sequence > 0 && !part.ends_snapshot);
                if !is_routine {
                    self.follow_log();
                }
                drop(answer.send(self.copies.handle_parts(holder, &parts, boot_now())));
                return Some(!is_routine);
            }
            Some(request) = requests.recv() => self.handle_request(request),
            () = ruleset_changed.notified() => self.kernel.hold.wake(),
            () = self.kernel.wait(&mut self.copies) => return Some(false),
            () = std::future::ready(()), if timeout.is_some_and(|due| due <= now) => return Some(false),
            () = wake::at_boot(timeout) => return Some(false),
        }
        Some(true)
    }

    fn follow_log(&mut self) {
        let state = self.state.borrow_and_update().clone();
        self.copies.handle_applied(state, boot_now());
    }

    fn handle_programmed(
        &mut self,
        Programmed { serial, mut scope, open, master, obstacle }: Programmed,
    ) {
        self.follow_log();
        // These events are from before the change.
        self.kernel.read(&mut self.copies);
        let serves = scope.groups().iter().any(|group| open.contains_key(group));
        let obstacle =
            obstacle.or_else(|| serves.then(|| self.kernel.listen(&scope, master)).flatten());
        if obstacle != self.obstacle
            && let Some(problem) = &obstacle
        {
            tracing::warn!("balanced connections do not outlive a failover here: {problem}");
        }
        scope.is_obstructed = obstacle.is_some();
        scope.own_addresses = self.inputs.report.borrow().own_addresses.clone();
        (self.serial, self.obstacle) = (serial, obstacle);
        self.copies.handle_services(Arc::new(scope), open, boot_now());
        self.next_tick.get_or_insert_with(boot_now);
    }

    fn handle_request(&mut self, request: Request) {
        match request {
            Request::Ended(ended) => self.copies.handle_ended(ended, boot_now()),
            Request::Repaired { may_have_broken } => {
                self.copies.handle_repair(may_have_broken, boot_now())
            }
            Request::Read { needs_newest: true, read } => {
                self.kernel.read_newest(&mut self.copies);
                read(&self.copies);
            }
            Request::Read { needs_newest: false, read } => {
                self.kernel.read(&mut self.copies);
                read(&self.copies);
            }
        }
    }

    /// Does what is due after an event.
    fn advance(&mut self, mut may_change_report: bool) {
        self.kernel.work(&mut self.copies);
        if let Some(serial) = self.serial
            && self.kernel.is_ready(&self.copies)
        {
            wake::if_changed(&self.inputs.services.restored, serial);
            self.copies.handle_ready(boot_now());
            // The VIPs are bound next, before the first tickle is due.
            self.tickles.add(self.copies.take_told(), boot_now());
        }
        self.kernel.tidy(&mut self.copies);
        let now = boot_now();
        if self.next_tick.take_if(|due| *due <= now).is_some() {
            self.copies.handle_tick(now);
            self.inputs.services.loads.send_replace(self.copies.loads());
            may_change_report = true;
        }
        if self.next_tick.is_none() && self.copies.needs_ticks() {
            self.next_tick = Some(now.next_multiple_of(TICK));
        }
        for (node, parts) in self.copies.take_calls(now) {
            self.sender.call(node, parts);
        }
        self.finish_handover(now);
        self.tickle_due(now);
        if may_change_report {
            self.report(now);
        }
    }

    fn finish_handover(&mut self, now: BootNanos) {
        let done = *self.inputs.handed_over.borrow();
        let is_delivered = |request: &mut Handover| {
            request.remaining(done, now).all(|group| self.copies.is_delivered(group, now))
        };
        if let Some(request) = self.handover.take_if(is_delivered) {
            self.inputs.handed_over.send_replace(request.serial);
        }
    }

    fn tickle_due(&mut self, now: BootNanos) {
        if self.tickles.poll_timeout().is_none_or(|due| now < due) {
            return;
        }
        for (vip, clients) in by_vip(self.tickles.take_due(now)) {
            let group = self.copies.scope().vips.get(&vip);
            if let Some(interface) =
                group.and_then(|it| self.inputs.holding.interface(&self.inputs.desired, *it, vip))
                && let Err(error) = tickle::send(&interface, &clients, true)
            {
                // The VIP may just have left. Otherwise the next round tries again.
                tracing::debug!(%vip, %error, "could not reset waiting clients");
            }
        }
    }

    fn report(&self, now: BootNanos) {
        wake::if_changed(&self.inputs.services.current, self.copies.current_groups().collect());
        let has_failed = |node| !self.inputs.liveness.borrow().heard.contains(&node);
        let mut problems = self.copies.problems(has_failed, now);
        problems.extend(self.obstacle.clone().map(|Problem { reason, remedy }| {
            let reason =
                format!("balanced connections do not outlive a failover from or to it: {reason}");
            Condition::new(Code::CopyingPrevented, Problem { reason, remedy })
        }));
        self.inputs.report.send(Fact::Copies(self.copies.report(now), problems));
    }
}
