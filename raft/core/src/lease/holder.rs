//! A node's leases: decides when the fence of each group opens and closes.
//!
//! Call the `handle_*` methods as events arrive. Then execute every [`HolderCommand`] from
//! [`poll_command`](Holder::poll_command) **in order, each finished before the next begins**. Then
//! arm one timer with [`poll_timeout`](Holder::poll_timeout). A single thread owns the `Holder` and
//! writes the fence.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use leasehold_model::{BootNanos, Epoch, GroupId};

use super::Timing;

/// The limit on unanswered renewals. Beyond it the oldest renewal is dropped, because it would give
/// the earliest deadline.
const IN_FLIGHT_MAX: usize = 8;

/// An action that the caller must execute.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum HolderCommand {
    /// Ask the leader to confirm these leases, and pass `sent` back with its reply. The list may be
    /// empty: the message also reports which groups this node is eligible to hold.
    Renew { sent: BootNanos, leases: Vec<(GroupId, Epoch)> },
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
}

/// The reason for the next timeout.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum HolderWake {
    Renew,
    Expire,
    RepeatRelease,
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
    /// The leases requested by each unanswered renewal, keyed by its send time.
    in_flight: BTreeMap<BootNanos, BTreeSet<(GroupId, Epoch)>>,
    /// Whether this node still renews [with the leader](super::via_leader).
    asks_leader: bool,
    last_sent: Option<BootNanos>,
    renew_at: BootNanos,
    /// The log index that this node's addresses and fence reflect.
    programmed: u64,
    /// Whether a confirmed lease is kept closed until `programmed` reaches the lease's epoch.
    withheld: bool,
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
    pub fn new(timing: Timing, now: BootNanos) -> Self {
        let mut holder = Self {
            timing,
            leases: BTreeMap::new(),
            ended: BTreeMap::new(),
            in_flight: BTreeMap::new(),
            asks_leader: true,
            last_sent: None,
            renew_at: now,
            programmed: 0,
            withheld: false,
            commands: VecDeque::new(),
            openings: 0,
        };
        holder.renew_if_due(now);
        holder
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
                self.renew_at = now;
            }
        }
        self.renew_if_due(now);
    }

    /// Records that the fence's map from addresses to groups reflects the log up to `index`.
    ///
    /// A lease opens only once `index` reaches the lease's epoch. An older map may still list an
    /// address that left the group while another node held the group. The new holder of that
    /// address does not wait for this node.
    pub fn handle_programmed(&mut self, index: u64) {
        if index > self.programmed {
            self.programmed = index;
            if std::mem::take(&mut self.withheld) {
                self.renew_at = BootNanos::default();
            }
        }
    }

    /// Opens or extends each lease until `deadline`, which is from
    /// [`Renewer::deadline`](super::Renewer::deadline). Leases that `is_current` rejects keep their
    /// old deadline: the log has revoked them, in a state that this node may not act on yet.
    ///
    /// From the first call on, [`HolderCommand::Renew`] asks for no lease, and only paces this
    /// node's reports to the leader.
    pub fn handle_deadline(
        &mut self,
        deadline: BootNanos,
        is_current: impl Fn(GroupId, Epoch) -> bool,
        now: BootNanos,
    ) {
        self.asks_leader = false;
        self.close_expired(now);
        let leases = self.leases.iter().map(|(group, holding)| (*group, holding.epoch));
        let current: Vec<_> = leases.filter(|(group, epoch)| is_current(*group, *epoch)).collect();
        for (group, epoch) in current {
            self.confirm(group, epoch, deadline, now);
        }
    }

    /// The leader replied to the renewal sent at `sent`, and approved the leases in `good`.
    pub fn handle_confirmed(&mut self, sent: BootNanos, good: &[(GroupId, Epoch)], now: BootNanos) {
        self.close_expired(now);
        // Ignore a reply to a renewal that is not in flight: a duplicate, or one sent before a
        // clock jump.
        let Some(asked) = self.in_flight.remove(&sent) else { return };
        // Count from the send time, so that a delayed reply does not extend the lease.
        let deadline = self.timing.holder_deadline(sent);
        let good: BTreeSet<(GroupId, Epoch)> = good.iter().copied().collect();
        for (group, epoch) in asked {
            if good.contains(&(group, epoch)) {
                self.confirm(group, epoch, deadline, now);
            } else if self.is_closed(group, epoch) {
                // Usually the leader has not applied the grant yet, so retry soon.
                self.renew_at = self.renew_at.min(now.after(self.timing.heartbeat));
            }
        }
        self.renew_if_due(now);
    }

    /// The renewal sent at `sent` has failed and will get no reply.
    pub fn handle_failed(&mut self, sent: BootNanos, now: BootNanos) {
        self.close_expired(now);
        if self.in_flight.remove(&sent).is_some() {
            self.renew_at = self.renew_at.min(now.after(self.timing.heartbeat));
        }
        self.renew_if_due(now);
    }

    /// Gives up the group's lease, on request or because this node cannot serve the group. Only a
    /// new grant can open the group again.
    pub fn handle_surrender(&mut self, group: GroupId, now: BootNanos) {
        self.close_expired(now);
        let repeat_at = now.after(self.timing.renew_interval);
        let Some(holding) = self.leases.get_mut(&group) else { return };
        match holding.phase {
            Phase::Surrendered { .. } => return,
            Phase::Closed | Phase::Open { .. } => {}
        }
        holding.phase = Phase::Surrendered { repeat_at };
        let epoch = holding.epoch;
        self.end(group, epoch);
        self.close(group, epoch, Closed::Surrendered);
        self.commands.push_back(HolderCommand::Release { group, epoch });
        self.renew_if_due(now);
    }

    /// Sets the timing from the applied state. If it changed, renewals in flight are discarded: a
    /// leader may have approved them for a shorter ttl.
    pub fn handle_timing(&mut self, timing: Timing, now: BootNanos) {
        if std::mem::replace(&mut self.timing, timing) != timing {
            self.in_flight.clear();
            self.renew_at = now;
        }
    }

    #[must_use]
    pub fn timing(&self) -> &Timing {
        &self.timing
    }

    /// The leader has changed, so renew immediately.
    pub fn handle_leader_changed(&mut self, now: BootNanos) {
        self.close_expired(now);
        self.renew_at = now;
        self.renew_if_due(now);
    }

    /// The machine was suspended or its clocks were stopped. Renewals in flight are discarded,
    /// because they may be older than the clock shows.
    pub fn handle_clock_jump(&mut self, now: BootNanos) {
        self.commands.retain(|command| !matches!(command, HolderCommand::Renew { .. }));
        self.in_flight.clear();
        let mut open = Vec::new();
        for (group, holding) in &mut self.leases {
            if let Phase::Open { .. } = holding.phase {
                holding.phase = Phase::Closed;
                open.push((*group, holding.epoch));
            }
        }
        for (group, epoch) in open {
            self.close(group, epoch, Closed::ClockJump);
        }
        self.renew_at = now;
        self.renew_if_due(now);
    }

    pub fn handle_timeout(&mut self, now: BootNanos) {
        self.close_expired(now);
        let next = now.after(self.timing.renew_interval);
        for (group, holding) in &mut self.leases {
            if let Phase::Surrendered { repeat_at } = &mut holding.phase
                && *repeat_at <= now
            {
                *repeat_at = next;
                let (group, epoch) = (*group, holding.epoch);
                self.commands.push_back(HolderCommand::Release { group, epoch });
            }
        }
        self.renew_if_due(now);
    }

    pub fn poll_command(&mut self) -> Option<HolderCommand> {
        let command = self.commands.pop_front();
        self.openings -= usize::from(matches!(command, Some(HolderCommand::OpenUntil { .. })));
        command
    }

    /// When to call [`handle_timeout`](Self::handle_timeout), and why.
    #[must_use]
    pub fn poll_timeout(&self) -> Option<(BootNanos, HolderWake)> {
        let mut first = (self.next_renewal(), HolderWake::Renew);
        for holding in self.leases.values() {
            let wake = match holding.phase {
                Phase::Closed => continue,
                Phase::Open { until } => (until, HolderWake::Expire),
                Phase::Surrendered { repeat_at } => (repeat_at, HolderWake::RepeatRelease),
            };
            if wake.0 < first.0 {
                first = wake;
            }
        }
        Some(first)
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

    fn confirm(&mut self, group: GroupId, epoch: Epoch, deadline: BootNanos, now: BootNanos) {
        let Some(holding) = self.leases.get_mut(&group) else { return };
        if holding.epoch != epoch || deadline <= now {
            return;
        }
        if epoch.0 > self.programmed {
            self.withheld = true;
            return;
        }
        let first = match holding.phase {
            Phase::Surrendered { .. } => return,
            Phase::Closed => true,
            // A reply that arrives out of order never shortens a lease.
            Phase::Open { until } if until >= deadline => return,
            Phase::Open { .. } => false,
        };
        holding.phase = Phase::Open { until: deadline };
        self.openings += 1;
        self.commands.push_back(HolderCommand::OpenUntil { group, epoch, deadline, first });
    }

    fn is_closed(&self, group: GroupId, epoch: Epoch) -> bool {
        let found = self.leases.get(&group);
        found.is_some_and(|holding| holding.epoch == epoch && holding.phase == Phase::Closed)
    }

    fn close_expired(&mut self, now: BootNanos) {
        let mut expired = Vec::new();
        for (group, holding) in &mut self.leases {
            if let Phase::Open { until } = holding.phase
                && until <= now
            {
                holding.phase = Phase::Closed;
                expired.push((*group, holding.epoch));
            }
        }
        for (group, epoch) in expired {
            self.close(group, epoch, Closed::Expired);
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

    /// When the next renewal is due. The send time identifies a renewal, so it must be unique.
    fn next_renewal(&self) -> BootNanos {
        self.last_sent.map_or(self.renew_at, |last| self.renew_at.max(BootNanos(last.0 + 1)))
    }

    fn renew_if_due(&mut self, now: BootNanos) {
        if now < self.next_renewal() {
            return;
        }
        let leases: Vec<(GroupId, Epoch)> = self
            .leases
            .iter()
            .filter(|_| self.asks_leader)
            .filter(|(_, holding)| !matches!(holding.phase, Phase::Surrendered { .. }))
            .map(|(group, holding)| (*group, holding.epoch))
            .collect();
        self.in_flight.retain(|sent, _| self.timing.holder_deadline(*sent) > now);
        while self.in_flight.len() >= IN_FLIGHT_MAX {
            self.in_flight.pop_first();
        }
        self.in_flight.insert(now, leases.iter().copied().collect());
        self.last_sent = Some(now);
        let Timing { renew_interval, .. } = self.timing;
        let pause = if leases.is_empty() { self.timing.report_interval() } else { renew_interval };
        self.renew_at = now.after(pause);
        self.commands.push_back(HolderCommand::Renew { sent: now, leases });
    }
}
