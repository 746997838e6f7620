//! Drives a holder together with its renewals with the leader, as a member does.

use leasehold_model::{BootNanos, Epoch, GroupId};

use crate::lease::via_leader::Renewer;
use crate::lease::{self, HolderCommand, Timing};

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Command {
    Held(HolderCommand),
    Renew { sent: BootNanos, leases: Vec<(GroupId, Epoch)> },
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Holder {
    pub(super) holder: lease::Holder,
    pub(super) commands: Vec<Command>,
    renewer: Renewer,
}

impl Holder {
    pub(super) fn new(timing: Timing, now: BootNanos) -> Self {
        let (holder, renewer) = (lease::Holder::new(timing), Renewer::new(timing));
        let mut new = Self { holder, commands: Vec::new(), renewer };
        new.handle_timeout(now);
        new
    }

    pub(super) fn handle_applied(&mut self, held: &[(GroupId, Epoch)], now: BootNanos) {
        self.holder.handle_applied(held, now);
        self.poll(now);
    }

    pub(super) fn handle_confirmed(
        &mut self,
        sent: BootNanos,
        good: &[(GroupId, Epoch)],
        now: BootNanos,
    ) {
        self.renewer.handle_confirmed(&mut self.holder, sent, good, now);
        self.poll(now);
    }

    pub(super) fn handle_failed(&mut self, sent: BootNanos, now: BootNanos) {
        self.renewer.handle_failed(sent, now);
        self.poll(now);
    }

    pub(super) fn handle_surrender(&mut self, group: GroupId, now: BootNanos) {
        self.holder.handle_surrender([group], now);
        self.poll(now);
    }

    pub(super) fn handle_timing(&mut self, timing: Timing, now: BootNanos) {
        self.renewer.handle_timing(timing);
        self.poll(now);
    }

    pub(super) fn handle_leader_changed(&mut self, now: BootNanos) {
        self.renewer.renew_now();
        self.poll(now);
    }

    pub(super) fn handle_clock_jump(&mut self, now: BootNanos) {
        self.holder.handle_clock_jump();
        self.renewer.handle_clock_jump();
        self.poll(now);
    }

    pub(super) fn handle_timeout(&mut self, now: BootNanos) {
        self.holder.handle_timeout(now);
        self.poll(now);
    }

    pub(super) fn poll_timeout(&self) -> BootNanos {
        let renewal = self.renewer.poll_timeout(&self.holder);
        self.holder.poll_timeout().into_iter().fold(renewal, Ord::min)
    }

    fn poll(&mut self, now: BootNanos) {
        self.commands.extend(std::iter::from_fn(|| self.holder.poll_command()).map(Command::Held));
        let leases = self.renewer.poll_renewal(&self.holder, now);
        self.commands.extend(leases.map(|leases| Command::Renew { sent: now, leases }));
    }
}
