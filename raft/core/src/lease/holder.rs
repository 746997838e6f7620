//! A node's leases: decides when the fence of each group opens and closes.
//!
//! Call the `handle_*` methods as events arrive. Then execute every [`HolderCommand`] from
//! [`poll_command`](Holder::poll_command) **in order, each finished before the next begins**. Then
//! arm one timer with [`poll_timeout`](Holder::poll_timeout). A single thread owns the `Holder` and
//! writes the fence.

use std::collections::{BTreeMap, VecDeque};

use leasehold_model::{BootNanos, Epoch, GroupId};

use super::Timing;

/// An action that the caller must execute.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum HolderCommand {
    /// Let the kernel pass the group's traffic until `deadline`. `first` means that the fence was
    /// closed, so the VIPs must be bound and announced.
    OpenUntil { group: GroupId, epoch: Epoch, deadline: BootNanos, first: bool },
    /// Stop the group's traffic now.
    Close { group: GroupId, epoch: Epoch, why: Closed },
    /// Notify the leader that this node has stopped answering for the group.
    Release { group: GroupId, epoch: Epoch },
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Closed {
    /// No renewal was confirmed in time.
    Expired,
    /// The log gives the lease to another node, or has removed the group.
    Revoked,
    /// This node gave up the lease voluntarily.
    Surrendered,
    /// The machine was suspended, or its clocks were stopped.
    ClockJump,
    /// Another history of the cluster serves instead.
    ForkLost,
}

/// The local state of one lease on its holder.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct HolderLease {
    pub group: GroupId,
    pub epoch: Epoch,
    /// `None` while the fence is closed.
    pub open_until: Option<BootNanos>,
    pub surrendered: bool,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Holder {
    timing: Timing,
    leases: BTreeMap<GroupId, Holding>,
    /// For each group, the last epoch that was surrendered or revoked. That epoch never reopens.
    ended: BTreeMap<GroupId, Epoch>,
    /// The log index that this node's addresses and fence reflect.
    programmed: u64,
    commands: VecDeque<HolderCommand>,
    /// How many of `commands` are [`HolderCommand::OpenUntil`].
    openings: usize,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
struct Holding {
    epoch: Epoch,
    phase: Phase,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
enum Phase {
    Closed,
    Open {
        until: BootNanos,
    },
    /// Closed permanently. The release is not in the log yet.
    Surrendered {
        repeat_at: BootNanos,
    },
}

impl Holder {
    #[must_use]
    pub fn new(timing: Timing) -> Self {
        let (leases, ended, programmed, commands, openings) = Default::default();
        Self { timing, leases, ended, programmed, commands, openings }
    }

    /// Sets the leases that this node holds according to the applied state.
    pub fn handle_applied(&mut self, held: &[(GroupId, Epoch)], now: BootNanos) {
        self.close_expired(now);
        let held: BTreeMap<GroupId, Epoch> = held.iter().copied().collect();
        let gone: Vec<GroupId> = self
            .leases
            .iter()
            .filter(|(group, holding)| held.get(group) != Some(&holding.epoch))
            .map(|(group, _)| *group)
            .collect();
        for group in gone {
            self.revoke(group);
        }
        for (group, epoch) in held {
            let ended = self.ended.get(&group).is_some_and(|last| *last >= epoch);
            if !ended && !self.leases.contains_key(&group) {
                self.leases.insert(group, Holding { epoch, phase: Phase::Closed });
            }
        }
    }

    /// Records that the fence's map from addresses to groups reflects the log up to `index`.
    ///
    /// A lease opens only once `index` reaches the lease's epoch. An older map may still list an
    /// address that left the group while another node held the group. The new holder of that
    /// address does not wait for this node.
    pub fn handle_programmed(&mut self, index: u64) {
        self.programmed = index.max(self.programmed);
    }

    /// Opens or extends each lease until `deadline`, which is from
    /// [`Renewer::deadline`](super::Renewer::deadline). Leases that `is_current` rejects keep their
    /// old deadline: the log has revoked them, in a state that this node may not act on yet.
    pub fn handle_deadline(
        &mut self,
        deadline: BootNanos,
        is_current: impl Fn(GroupId, Epoch) -> bool,
        now: BootNanos,
    ) {
        self.close_expired(now);
        if deadline <= now {
            return;
        }
        for (&group, Holding { epoch, phase }) in &mut self.leases {
            let first = match *phase {
                _ if epoch.0 > self.programmed || !is_current(group, *epoch) => continue,
                Phase::Surrendered { .. } => continue,
                Phase::Closed => true,
                // A reply that arrives out of order never shortens a lease.
                Phase::Open { until } if until >= deadline => continue,
                Phase::Open { .. } => false,
            };
            *phase = Phase::Open { until: deadline };
            self.openings += 1;
            let epoch = *epoch;
            self.commands.push_back(HolderCommand::OpenUntil { group, epoch, deadline, first });
        }
    }

    /// Gives up the leases of these groups, on request or because this node cannot serve them. Only
    /// a new grant can open such a group again.
    pub fn handle_surrender(&mut self, groups: impl IntoIterator<Item = GroupId>, now: BootNanos) {
        self.close_expired(now);
        let repeat_at = now.after(self.timing.renew_interval);
        for group in groups {
            let Some(holding) = self.leases.get_mut(&group) else { continue };
            if matches!(holding.phase, Phase::Surrendered { .. }) {
                continue;
            }
            holding.phase = Phase::Surrendered { repeat_at };
            let epoch = holding.epoch;
            self.end(group, epoch);
            self.close(group, epoch, Closed::Surrendered);
            self.commands.push_back(HolderCommand::Release { group, epoch });
        }
    }

    /// Sets the timing by which releases are repeated.
    pub fn handle_timing(&mut self, timing: Timing) {
        self.timing = timing;
    }

    #[must_use]
    pub fn timing(&self) -> &Timing {
        &self.timing
    }

    /// The machine was suspended or its clocks were stopped, so every deadline may have passed. The
    /// leases close until they are renewed.
    pub fn handle_clock_jump(&mut self) {
        self.close_open(|_, _| true, Closed::ClockJump);
    }

    /// Closes these leases until a [`handle_deadline`](Self::handle_deadline) accepts them.
    pub fn handle_fork_lost(&mut self, is_lost: impl Fn(GroupId) -> bool) {
        self.close_open(|group, _| is_lost(group), Closed::ForkLost);
    }

    pub fn handle_timeout(&mut self, now: BootNanos) {
        self.close_expired(now);
        let next = now.after(self.timing.renew_interval);
        for (group, holding) in &mut self.leases {
            if let Phase::Surrendered { repeat_at } = &mut holding.phase
                && *repeat_at <= now
            {
                *repeat_at = next;
                let group = *group;
                let epoch = holding.epoch;
                self.commands.push_back(HolderCommand::Release { group, epoch });
            }
        }
    }

    pub fn poll_command(&mut self) -> Option<HolderCommand> {
        let command = self.commands.pop_front();
        self.openings -= usize::from(matches!(command, Some(HolderCommand::OpenUntil { .. })));
        command
    }

    /// When to call [`handle_timeout`](Self::handle_timeout).
    #[must_use]
    pub fn poll_timeout(&self) -> Option<BootNanos> {
        let due = |holding: &Holding| match holding.phase {
            Phase::Closed => None,
            Phase::Open { until: due } | Phase::Surrendered { repeat_at: due } => Some(due),
        };
        self.leases.values().filter_map(due).min()
    }

    pub fn leases(&self) -> impl Iterator<Item = HolderLease> + '_ {
        self.leases.iter().map(|(group, holding)| {
            let (open_until, surrendered) = match holding.phase {
                Phase::Closed => (None, false),
                Phase::Open { until } => (Some(until), false),
                Phase::Surrendered { .. } => (None, true),
            };
            HolderLease { group: *group, epoch: holding.epoch, open_until, surrendered }
        })
    }

    fn close_expired(&mut self, now: BootNanos) {
        self.close_open(|_, until| until <= now, Closed::Expired);
    }

    /// Closes the open leases whose group and deadline `is_over` accepts.
    fn close_open(&mut self, is_over: impl Fn(GroupId, BootNanos) -> bool, why: Closed) {
        let mut over = Vec::new();
        for (group, holding) in &mut self.leases {
            if matches!(holding.phase, Phase::Open { until } if is_over(*group, until)) {
                holding.phase = Phase::Closed;
                over.push((*group, holding.epoch));
            }
        }
        for (group, epoch) in over {
            self.close(group, epoch, why);
        }
    }

    fn revoke(&mut self, group: GroupId) {
        let Some(holding) = self.leases.remove(&group) else { return };
        self.end(group, holding.epoch);
        match holding.phase {
            // The fence was already closed when the lease was surrendered.
            Phase::Surrendered { .. } => self.forget_commands_of(group),
            Phase::Closed | Phase::Open { .. } => self.close(group, holding.epoch, Closed::Revoked),
        }
    }

    fn end(&mut self, group: GroupId, epoch: Epoch) {
        let last = self.ended.entry(group).or_default();
        *last = epoch.max(*last);
    }

    /// Queues a `Close`. Drops the group's queued `OpenUntil` commands, which would reopen the
    /// group.
    fn close(&mut self, group: GroupId, epoch: Epoch, why: Closed) {
        // Usually no `OpenUntil` is queued, so closing many leases at once needs no scan.
        if self.openings > 0 {
            self.commands.retain(
                |command| !matches!(command, HolderCommand::OpenUntil { group: id, .. } if *id == group),
            );
            let left = self.commands.iter();
            self.openings =
                left.filter(|command| matches!(command, HolderCommand::OpenUntil { .. })).count();
        }
        self.commands.push_back(HolderCommand::Close { group, epoch, why });
    }

    fn forget_commands_of(&mut self, gone: GroupId) {
        self.commands.retain(
            |command| !matches!(command, HolderCommand::Release { group, .. } if *group == gone),
        );
    }
}
