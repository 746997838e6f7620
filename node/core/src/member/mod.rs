//! A member's decisions: which addresses are behind its fence, what is open, and what is bound.
//!
//! Call the `handle_*` methods as events come. Then carry out every [`MemberCommand`] of
//! [`poll_command`](Member::poll_command) **in order, each finished before the next begins**, and
//! sleep until [`poll_timeout`](Member::poll_timeout). The order is what keeps an address behind the
//! fence before it is bound, and a fence closed before its release is sent.

mod desired;
mod given_up;
mod handover;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use leasehold_model::{BootNanos, Cause, Epoch, GroupId, NodeId, Zoned};
use leasehold_raft_core::lease::{Closed, Holder, HolderCommand, Timing};
use leasehold_raft_core::state::State;

use crate::leader::Leases;
use desired::Lingering;
use given_up::GivenUp;
use handover::Handovers;

pub use desired::{Desired, bindings, instances_of, is_left_to_others, places, yields};
pub use handover::Handover;

/// The slot that never opens: for addresses that this node must not answer for yet.
pub const CLOSED: GroupId = GroupId(0);

/// In a burst of writes, threads that follow the configuration wake at most once in this time.
pub const REST: Duration = Duration::from_millis(10);

/// Packets for a VIP that was given up still come here until the next holder has announced it. For
/// this time the fence drops them, and clients repeat them. If this machine routed them instead, ICMP
/// errors or the untranslated replies of NAT could end their connections.
pub const ANNOUNCED_WITHIN: Duration = Duration::from_millis(500);

/// The longest wait of a release for its connections, if half a ttl is longer.
const HANDOVER_MAX: Duration = Duration::from_secs(1);

/// Addresses behind the fence, each with the group whose deadline opens it.
pub type Fenced = BTreeMap<Zoned, GroupId>;

pub type OpenLeases = BTreeMap<GroupId, OpenLease>;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct OpenLease {
    pub epoch: Epoch,
    pub until: BootNanos,
}

/// What stops this node's answers when a lease ends.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Fencing {
    /// The BPF program's deadlines.
    Program,
    /// The addresses' own lifetimes. A bound address answers, so it is unbound before its release.
    Lifetime,
    /// A witness answers for nothing.
    Nothing,
}

#[derive(Clone, Debug)]
pub struct Settings {
    pub node: NodeId,
    /// This director's name in the configuration.
    pub name: String,
    pub incarnation: u64,
    /// Until the log changes it.
    pub timing: Timing,
    pub fencing: Fencing,
}

/// What the loop is to do.
#[derive(Clone, Debug)]
pub enum MemberCommand {
    Kernel(KernelCommand),
    /// Ask the leader to confirm these leases; give `sent` back with its answer.
    Renew {
        sent: BootNanos,
        leases: Leases,
        programmed: u64,
    },
    /// Tell the leader that this node has stopped answering for these leases.
    Release {
        leases: Leases,
        cause: Cause,
    },
}

/// What is to change on this machine.
#[derive(Clone, Debug)]
pub enum KernelCommand {
    /// Put these addresses, and no others, behind the fence.
    Fence(Fenced),
    /// Let the group's traffic pass until the lease's deadline.
    Open {
        group: GroupId,
        lease: OpenLease,
    },
    Close {
        group: GroupId,
        why: Closed,
    },
    /// Show the open leases to the other threads.
    Show(OpenLeases),
    /// Begin to bind and unbind; report the serial with [`Member::handle_programmed`] when done.
    Bind(Desired),
    /// Begin to send connections; report the serial with [`Member::handle_handed_over`] when done.
    HandOver(Handover),
}

#[derive(Debug)]
pub struct Member {
    settings: Settings,
    holder: Holder,
    state: Arc<State>,
    fenced: Fenced,
    /// The keys of `fenced`, shared by every [`Desired`] until they change.
    owned: Arc<BTreeSet<Zoned>>,
    /// The VIPs of `fenced` that left the configuration.
    lingering: Lingering,
    open: OpenLeases,
    /// Why a surrendered group is given up.
    causes: BTreeMap<(GroupId, Epoch), Cause>,
    given_up: GivenUp,
    handovers: Handovers,
    /// The last desired state that was sent out, and when.
    desired: Desired,
    desired_at: BootNanos,
    /// When to pass on a change of virtual servers that waits for [`REST`].
    postponed: Option<BootNanos>,
    /// The last serial that the kernel has carried out.
    done: u64,
    /// For each serial that is not in effect yet, the log index that it reflects.
    followed: BTreeMap<u64, u64>,
    /// The log index that this node's fence and addresses reflect.
    reflected: u64,
    commands: VecDeque<MemberCommand>,
}

impl Member {
    /// `adopted`: the VIPs that an earlier start left behind the fence. They may still be bound.
    #[must_use]
    pub fn new(settings: Settings, adopted: Fenced, now: BootNanos) -> Self {
        Self {
            holder: Holder::new(settings.timing, now),
            settings,
            state: Arc::default(),
            owned: Arc::new(adopted.keys().copied().collect()),
            fenced: adopted,
            lingering: Lingering::default(),
            open: OpenLeases::new(),
            causes: BTreeMap::new(),
            given_up: GivenUp::default(),
            handovers: Handovers::default(),
            desired: Desired::default(),
            desired_at: BootNanos::default(),
            postponed: None,
            done: 0,
            followed: BTreeMap::new(),
            reflected: 0,
            commands: VecDeque::new(),
        }
    }

    /// The log went on: leases came or went, addresses moved.
    pub fn handle_applied(&mut self, state: Arc<State>, now: BootNanos) {
        let (was_started, state) = (self.is_started(), state.seen_by(self.settings.node));
        // Most entries move a lease, which changes the fence only for an instance that yields.
        let same_addresses = Arc::ptr_eq(&self.state.config, &state.config)
            && self.state.shares == state.shares
            && self.state.retiring == state.retiring
            && !state.config.instances.values().any(yields);
        self.causes.retain(|(group, epoch), _| state.is_held(*group, *epoch, self.settings.node));
        self.state = state;
        self.holder.handle_timing(self.state.timing(self.settings.timing), now);
        if !same_addresses || self.is_started() != was_started {
            self.fence_addresses();
        }
        // Until the log knows of this start, leases recorded for this node are an earlier start's.
        let held = if self.is_started() { self.state.held_by(self.settings.node) } else { vec![] };
        let leases: Leases = held.iter().map(|one| (one.group, one.epoch)).collect();
        self.holder.handle_applied(&leases, now);
        for one in held.iter().filter(|one| one.handover.is_some()) {
            self.holder.handle_surrender(one.group, now);
        }
        if self.is_started() && !was_started {
            // This node can take leases from now on: renew at once, so that the leader knows.
            self.holder.handle_leader_changed(now);
        }
        self.advance(true, now);
    }

    /// The kernel has carried out the [`Desired`] of this serial.
    pub fn handle_programmed(&mut self, serial: u64, now: BootNanos) {
        self.done = serial;
        // An address that leaves the fence is not ours to unbind any more.
        let changed = self.lingering.vips().next().is_some() && self.fence_addresses();
        self.advance(changed, now);
    }

    /// The connections of the [`Handover`] of this serial were sent, or could not be.
    pub fn handle_handed_over(&mut self, serial: u64, now: BootNanos) {
        self.handovers.handle_done(serial);
        self.advance(false, now);
    }

    /// The leases that the leader confirmed of the renewal sent at `sent`, if it answered.
    pub fn handle_answer(&mut self, sent: BootNanos, good: Option<Leases>, now: BootNanos) {
        match good {
            Some(good) => self.holder.handle_confirmed(sent, &good, now),
            None => self.holder.handle_failed(sent, now),
        }
        self.advance(false, now);
    }

    /// There is another leader, or this node has something new to report: it renews at once.
    pub fn handle_news(&mut self, now: BootNanos) {
        self.holder.handle_leader_changed(now);
        self.advance(false, now);
    }

    /// This node is to give these groups up.
    pub fn handle_surrender(&mut self, groups: &[(GroupId, Cause)], now: BootNanos) {
        for (group, cause) in groups {
            let lease = self.state.leases.get(group);
            self.causes.extend(lease.map(|lease| ((*group, lease.epoch), *cause)));
            self.holder.handle_surrender(*group, now);
        }
        self.advance(false, now);
    }

    /// The daemon ends. Returns the serial by which every address is unbound.
    pub fn handle_stop(&mut self, now: BootNanos) -> u64 {
        let all: Vec<_> = self.open.keys().map(|group| (*group, Cause::Stopped)).collect();
        self.handle_surrender(&all, now);
        // Nobody is left to wait for connections.
        self.handle_handed_over(u64::MAX, now);
        self.desired.serial
    }

    /// The machine was suspended: everything closes until it is confirmed again.
    pub fn handle_clock_jump(&mut self, now: BootNanos) {
        self.holder.handle_clock_jump(now);
        self.advance(false, now);
    }

    pub fn handle_timeout(&mut self, now: BootNanos) {
        self.holder.handle_timeout(now);
        self.advance(false, now);
    }

    pub fn poll_command(&mut self) -> Option<MemberCommand> {
        self.commands.pop_front()
    }

    /// When to call [`handle_timeout`](Self::handle_timeout).
    #[must_use]
    pub fn poll_timeout(&self) -> Option<BootNanos> {
        let holder = self.holder.poll_timeout().map(|(due, _)| due);
        [holder, self.postponed, self.handovers.poll_timeout()].into_iter().flatten().min()
    }

    #[must_use]
    pub fn state(&self) -> &State {
        &self.state
    }

    #[must_use]
    pub fn timing(&self) -> &Timing {
        self.holder.timing()
    }

    /// The addresses behind the fence.
    #[must_use]
    pub fn fenced(&self) -> &Arc<BTreeSet<Zoned>> {
        &self.owned
    }

    /// False on a witness.
    #[must_use]
    pub fn binds(&self) -> bool {
        self.settings.fencing != Fencing::Nothing
    }

    fn is_started(&self) -> bool {
        let own = self.state.members.get(&self.settings.node);
        own.is_some_and(|own| own.incarnation == self.settings.incarnation)
    }

    /// Puts every configured address behind its group's deadline, and addresses that another
    /// director may still answer for behind [`CLOSED`]. An address that left the configuration
    /// stays fenced until the kernel has unbound it. True if the fence changed.
    fn fence_addresses(&mut self) -> bool {
        if !self.binds() {
            return false;
        }
        let mut vips = Fenced::new();
        let elsewhere = self.state.retiring_elsewhere(self.settings.node);
        for (_, group, instance, lease) in self.state.instances() {
            if is_left_to_others(instance, lease) {
                continue;
            }
            for (vip, place) in places(instance, &self.settings.name) {
                vips.insert(
                    place,
                    if elsewhere.holds_back(instance, vip) { CLOSED } else { group },
                );
            }
        }
        // Until the log has this start, the configuration may be an old one that lacks VIPs. They
        // stay fenced even when unbound: NAT entries and IPv6 sockets may still send from them.
        let done = if self.is_started() { self.done } else { 0 };
        self.lingering.follow(self.fenced.keys(), &vips, self.desired.serial + 1, done);
        vips.extend(self.lingering.vips().map(|vip| (*vip, CLOSED)));
        let differs = vips != self.fenced;
        if differs {
            self.owned = Arc::new(vips.keys().copied().collect());
            self.fenced.clone_from(&vips);
            self.kernel(KernelCommand::Fence(vips));
        }
        differs
    }

    /// Turns what the holder wants into commands: the fence first, then addresses, then messages.
    /// `rebind`: the addresses may have changed though no lease opens or closes.
    fn advance(&mut self, mut rebind: bool, now: BootNanos) {
        let (mut renewals, mut released) = (Vec::new(), Vec::new());
        let queued = self.commands.len();
        while let Some(command) = self.holder.poll_command() {
            match command {
                HolderCommand::OpenUntil { group, epoch, deadline, first } => {
                    rebind |= first;
                    let lease = OpenLease { epoch, until: deadline };
                    self.open.insert(group, lease);
                    self.kernel(KernelCommand::Open { group, lease });
                }
                HolderCommand::Close { group, why, .. } => {
                    rebind = true;
                    if let Some(lease) = self.open.remove(&group)
                        && why == Closed::Surrendered
                    {
                        self.expect_handover(group, lease, now);
                    }
                    self.kernel(KernelCommand::Close { group, why });
                }
                HolderCommand::Renew { sent, leases } => renewals.push((sent, leases)),
                HolderCommand::Release { group, epoch } => released.push((group, epoch)),
            }
        }
        // Before `Bind`: the thread that binds takes the addresses' lifetimes from the deadlines.
        if self.commands.len() > queued {
            self.kernel(KernelCommand::Show(self.open.clone()));
        }
        if rebind || self.postponed.is_some_and(|due| due <= now) {
            self.bind(now);
        }
        for (group, epoch) in released {
            self.given_up.add(group, epoch, self.desired.serial);
        }
        self.follow_kernel(now);
        let programmed = if self.is_started() { self.reflected } else { 0 };
        let renew = |(sent, leases)| MemberCommand::Renew { sent, leases, programmed };
        self.commands.extend(renewals.into_iter().map(renew));
    }

    /// The VIP is silent while its connections are sent, so the time for that is short, and ends
    /// before the lease would have. A share has no successor, and a yielded lease has one that
    /// serves already.
    fn expect_handover(&mut self, group: GroupId, lease: OpenLease, now: BootNanos) {
        if self.state.config.global.lvs_sync_daemon.is_some()
            && self.state.owner(group).is_none()
            && self.causes.get(&(group, lease.epoch)) != Some(&Cause::Yielded)
        {
            let until = lease.until.min(now.after(HANDOVER_MAX.min(self.timing().ttl / 2)));
            self.handovers.expect((group, lease.epoch), until);
        }
    }

    /// Sends out a new desired state: at once if addresses changed, and at most once per [`REST`]
    /// if only virtual servers did.
    fn bind(&mut self, now: BootNanos) {
        let director = (self.settings.node, self.settings.name.as_str());
        let next = Desired::of(&self.state, director, &self.open, &self.owned, &self.lingering);
        let same_addresses = self.desired.binds_as(&next) && self.desired.serial >= next.awaited;
        let same_servers = self.desired.serves_as(&self.state);
        let rested = self.desired_at.after(REST);
        self.postponed = (same_addresses && !same_servers && now < rested).then_some(rested);
        if !(same_addresses && same_servers) && self.postponed.is_none() {
            self.desired = Desired { serial: self.desired.serial + 1, ..next };
            self.desired_at = now;
            self.kernel(KernelCommand::Bind(self.desired.clone()));
        }
        // Even if nothing changed, the last serial reflects this log index.
        self.followed.insert(self.desired.serial, self.state.applied);
    }

    /// Advances `reflected`, and releases the leases that this node has stopped answering for.
    fn follow_kernel(&mut self, now: BootNanos) {
        let in_effect = match self.settings.fencing {
            Fencing::Program | Fencing::Nothing => u64::MAX,
            Fencing::Lifetime => self.done,
        };
        while let Some(oldest) = self.followed.first_entry().filter(|one| *one.key() <= in_effect) {
            self.reflected = oldest.remove();
            self.holder.handle_programmed(self.reflected);
        }
        let mut silent = self.given_up.take(in_effect);
        if let Some(handover) = self.handovers.hold_back(&mut silent, &self.state) {
            self.kernel(KernelCommand::HandOver(handover));
        }
        silent.extend(self.handovers.finish(now));
        let mut by_cause: BTreeMap<Cause, Leases> = BTreeMap::new();
        for lease in silent {
            by_cause.entry(self.cause_of_release(lease)).or_default().push(lease);
        }
        let together = if self.state.format_read() > 1 { usize::MAX } else { 1 };
        for (cause, leases) in by_cause {
            let release = |leases: &[_]| MemberCommand::Release { leases: leases.to_vec(), cause };
            self.commands.extend(leases.chunks(together).map(release));
        }
    }

    /// This node's own reason, or else that of the handover that it obeys: a follower can apply the
    /// handover before the leader does. Only an own yield is passed on as such, since the leader
    /// names no successor for it.
    fn cause_of_release(&self, (group, epoch): (GroupId, Epoch)) -> Cause {
        let asked = self.state.leases.get(&group).filter(|lease| {
            lease.epoch == epoch && lease.handover.is_some() && lease.cause != Cause::Yielded
        });
        let own = self.causes.get(&(group, epoch)).copied();
        own.or(asked.map(|lease| lease.cause)).unwrap_or(Cause::Stopped)
    }

    fn kernel(&mut self, command: KernelCommand) {
        self.commands.push_back(MemberCommand::Kernel(command));
    }
}
