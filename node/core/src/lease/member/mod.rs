//! A member's state machine: decides which addresses are fenced, which leases are open, and which
//! addresses are bound.
//!
//! Call the `handle_*` methods as events arrive. Then execute every [`MemberCommand`] of
//! [`poll_command`](Member::poll_command) **in order, each finished before the next begins**, and
//! sleep until [`poll_timeout`](Member::poll_timeout). The order ensures that an address is fenced
//! before it is bound, and that a fence is closed before its release is sent.

mod contested;
mod delivery;
mod desired;
mod handover;
mod left_groups;
mod pending_releases;
mod planner;
mod release;
mod reports;
mod substitutes;
#[cfg(test)]
mod tests;
mod voters;

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use leasehold_model::{BootNanos, Cause, Epoch, GroupId, NodeId, Zoned};
use leasehold_raft_core::lease::{Closed, Holder, HolderCommand, Renewal, Timing};
use leasehold_raft_core::state::State;

use crate::lease::leader::Leases;
use crate::lease::renewals::Renewals;
use contested::Contested;
use delivery::Delivery;
use desired::Lingering;
use handover::Handovers;
use left_groups::LeftGroups;
use pending_releases::PendingReleases;
use planner::Planner;

pub use desired::{
    BalancedGroups, Desired, GroupPlan, awaits_takeover, bindings, instances_of, is_left_to_others,
    places, synced_groups, yields,
};
pub use handover::Handover;
pub(crate) use substitutes::MISSING_SERVICES;

/// A fence slot that never opens, for addresses that this node must not serve yet.
pub const CLOSED: GroupId = GroupId(0);

/// During a burst of configuration changes, other threads are woken at most once in this time.
pub const UPDATE_INTERVAL: Duration = Duration::from_millis(10);

/// How long the fence keeps dropping packets for a released VIP. Such packets arrive until the next
/// holder has announced the VIP. Dropping is safe, because clients retransmit. If this machine
/// routed the packets instead, ICMP errors or untranslated NAT replies could end the clients'
/// connections.
pub const ANNOUNCED_WITHIN: Duration = Duration::from_millis(500);

/// Addresses behind the fence, each with the group whose deadline opens it.
pub type Fenced = BTreeMap<Zoned, GroupId>;

pub type OpenLeases = BTreeMap<GroupId, OpenLease>;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct OpenLease {
    pub epoch: Epoch,
    pub until: BootNanos,
}

/// The mechanism that stops this node from serving a VIP when its lease ends.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Fencing {
    /// The BPF program's deadlines.
    Program,
    /// The addresses' lifetimes. A bound address serves traffic, so it must be unbound before the
    /// release.
    Lifetime,
    /// No mechanism is needed, because a witness serves no VIP.
    Nothing,
}

#[derive(Clone, Debug)]
pub struct Settings {
    pub node: NodeId,
    /// This director's name in the configuration.
    pub name: String,
    pub incarnation: u64,
    /// The initial timing, used until the log sets another.
    pub timing: Timing,
    pub fencing: Fencing,
}

/// An action that the event loop must perform for the member.
#[derive(Clone, Debug)]
pub enum MemberCommand {
    Kernel(KernelCommand),
    /// Send the renewal to these voters, and pass their replies to [`Member::handle_promise`].
    Renew {
        renewal: Renewal,
        voters: BTreeSet<NodeId>,
    },
    /// Send the leader this node's report, and pass `sent` back with the reply. `leases` are the
    /// open leases.
    Report {
        sent: BootNanos,
        leases: Leases,
        programmed: u64,
    },
    /// Notify the leader that this node has stopped serving these leases.
    Release {
        leases: Leases,
        cause: Cause,
    },
}

/// A change to make on this machine.
#[derive(Clone, Debug)]
pub enum KernelCommand {
    /// Put these addresses, and no others, behind the fence.
    Fence(Fenced),
    /// Let each group's traffic pass until its lease's deadline.
    Open(Vec<(GroupId, OpenLease)>),
    Close {
        group: GroupId,
        why: Closed,
        /// `None` if the group was not open.
        lease: Option<OpenLease>,
    },
    /// Publish the open leases to the other threads.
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
    /// `None` until this daemon's start is applied. It has no leases until then.
    renewals: Option<Renewals>,
    /// A daemon that starts alone wins the spare vote before it can renew.
    won_spare: Option<NodeId>,
    /// The deadline and the log index with which the leases were last extended.
    extended: Option<(BootNanos, u64)>,
    contested: Contested,
    left: LeftGroups,
    delivery: Delivery,
    /// The links, the state or the open leases have changed since they were last compared.
    needs_link_check: bool,
    /// The state that this member acts on. It lags while a revocation is not cleared.
    state: Arc<State>,
    fenced: Fenced,
    /// The keys of `fenced`, shared by every [`Desired`] until they change.
    owned: Arc<BTreeSet<Zoned>>,
    /// The VIPs of `fenced` that left the configuration.
    lingering: Lingering,
    open: OpenLeases,
    /// The reason for giving up each surrendered lease.
    causes: BTreeMap<(GroupId, Epoch), Cause>,
    pending_releases: PendingReleases,
    handovers: Handovers,
    balanced: BalancedGroups,
    planner: Planner,
    /// The last desired state that was published, and when.
    desired: Desired,
    desired_at: BootNanos,
    /// When to publish a delayed change of virtual servers; see [`UPDATE_INTERVAL`].
    postponed: Option<BootNanos>,
    /// The last serial that the kernel thread has applied.
    done: u64,
    /// Maps each serial that the kernel has not applied yet to the log index that the serial
    /// reflects.
    pending_indices: BTreeMap<u64, u64>,
    /// The log index that this node's fence and addresses reflect.
    reflected: u64,
    commands: VecDeque<MemberCommand>,
}

impl Member {
    /// `adopted` has the VIPs that an earlier run of the daemon left in the fence. They may still
    /// be bound.
    #[must_use]
    pub fn new(settings: Settings, adopted: Fenced) -> Self {
        Self {
            holder: Holder::new(settings.timing.for_control()),
            renewals: None,
            won_spare: None,
            extended: None,
            contested: Contested::default(),
            left: LeftGroups::default(),
            delivery: Delivery::default(),
            needs_link_check: false,
            settings,
            state: Arc::default(),
            owned: Arc::new(adopted.keys().copied().collect()),
            fenced: adopted,
            lingering: Lingering::default(),
            open: OpenLeases::new(),
            causes: BTreeMap::new(),
            pending_releases: PendingReleases::default(),
            handovers: Handovers::default(),
            balanced: BalancedGroups::default(),
            planner: Planner::default(),
            desired: Desired::default(),
            desired_at: BootNanos::default(),
            postponed: None,
            done: 0,
            pending_indices: BTreeMap::new(),
            reflected: 0,
            commands: VecDeque::new(),
        }
    }

    /// Handles a newly applied state, in which leases and addresses may have changed.
    pub fn handle_applied(&mut self, state: Arc<State>, now: BootNanos) {
        let Settings { node, incarnation, timing, .. } = self.settings;
        match &mut self.renewals {
            Some(renewals) => renewals.handle_applied(state.clone(), now),
            None => self.renewals = Renewals::start((node, incarnation), &state, timing, now),
        }
        // A state from before the start gives no lease, and only fills the fence. `advance` acts on
        // a later state, once its revocations are cleared.
        let precedes_start = self.renewals.is_none() && !state.has_start(node, incarnation);
        if precedes_start {
            self.act_on(state, now);
        }
        self.advance(precedes_start, now);
    }

    /// Takes the leases and addresses of `state`.
    fn act_on(&mut self, state: Arc<State>, now: BootNanos) {
        let state = self.left.view(state, &self.settings, self.delivery.report());
        let was_started = self.is_started();
        let state = state.view_for(self.settings.node);
        let changes_addresses = self.planner.handle_state(state.clone());
        self.causes.retain(|(group, epoch), _| state.is_held(*group, *epoch, self.settings.node));
        self.state = state;
        let changes_addresses = self.update_contested() || changes_addresses;
        self.holder.handle_timing(self.state.timing(self.settings.timing).for_control());
        if changes_addresses || self.is_started() != was_started {
            self.fence_addresses();
        }
        // Until this daemon's start is in the log, this node's leases belong to an earlier run.
        let owner = self.is_started().then_some(self.settings.node);
        let held =
            self.state.leases.iter().filter(|(_, lease)| owner.is_some() && lease.holder == owner);
        let leases: Leases = held.clone().map(|(group, lease)| (*group, lease.epoch)).collect();
        self.holder.handle_applied(&leases, now);
        let given_up = held.filter(|(group, lease)| {
            lease.handover.is_some() || self.causes.contains_key(&(**group, lease.epoch))
        });
        self.holder.handle_surrender(given_up.map(|(group, _)| *group), now);
        if self.is_started() && !was_started {
            // This node can take leases from now on: report at once, so that the leader knows.
            self.delivery.request();
        }
    }

    /// Records that the kernel thread has applied the [`Desired`] with this serial.
    pub fn handle_programmed(&mut self, serial: u64, now: BootNanos) {
        self.done = serial;
        // Once an address is removed from the fence, this node must not unbind it any more.
        let changed = self.lingering.vips().next().is_some() && self.fence_addresses();
        self.advance(changed, now);
    }

    /// Records that the [`Handover`] with this serial is finished, whether or not it succeeded.
    pub fn handle_handed_over(&mut self, serial: u64, now: BootNanos) {
        self.handovers.handle_done(serial);
        self.advance(false, now);
    }

    /// Gives up the leases of these groups.
    pub fn handle_surrender(&mut self, groups: &[(GroupId, Cause)], now: BootNanos) {
        self.surrender(groups, now);
        self.advance(false, now);
    }

    fn surrender(&mut self, groups: &[(GroupId, Cause)], now: BootNanos) {
        for (group, cause) in groups {
            // The order may be about a grant that this member does not act on yet.
            let newest = self.renewals.as_ref().map(Renewals::state);
            let leases =
                newest.into_iter().chain([&self.state]).filter_map(|state| state.leases.get(group));
            self.causes.extend(leases.map(|lease| ((*group, lease.epoch), *cause)));
        }
        self.holder.handle_surrender(groups.iter().map(|(group, _)| *group), now);
    }

    /// Gives up all leases because the daemon stops. Returns the serial that unbinds every address.
    pub fn handle_stop(&mut self, now: BootNanos) -> u64 {
        let all: Vec<_> = self.open.keys().map(|group| (*group, Cause::Stopped)).collect();
        self.handle_surrender(&all, now);
        // The daemon is stopping, so the releases can't wait for connections to be sent.
        self.handle_handed_over(u64::MAX, now);
        self.desired.serial
    }

    /// Handles a suspend of the machine: closes every lease until it is renewed.
    pub fn handle_clock_jump(&mut self, now: BootNanos) {
        if let Some(renewals) = &mut self.renewals {
            renewals.handle_clock_jump(now);
        }
        self.holder.handle_clock_jump();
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
    pub fn poll_timeout(&self, now: BootNanos) -> BootNanos {
        let renewals = self.renewals.as_ref().map(|renewals| renewals.poll_timeout(now));
        [self.holder.poll_timeout(), renewals, self.postponed, self.handovers.poll_timeout()]
            .into_iter()
            .flatten()
            .fold(self.next_report(), Ord::min)
    }

    #[must_use]
    pub fn state(&self) -> &State {
        &self.state
    }

    /// The [control timing](Timing::for_control).
    #[must_use]
    pub fn timing(&self) -> &Timing {
        self.holder.timing()
    }

    /// The addresses behind the fence.
    #[must_use]
    pub fn fenced(&self) -> &Arc<BTreeSet<Zoned>> {
        &self.owned
    }

    /// Whether this node binds addresses. False on a witness.
    #[must_use]
    pub fn binds(&self) -> bool {
        self.settings.fencing != Fencing::Nothing
    }

    /// Whether [`state`](Self::state) has this daemon's start. Such a state is cleared.
    #[must_use]
    pub fn is_started(&self) -> bool {
        self.state.has_start(self.settings.node, self.settings.incarnation)
    }

    /// Assigns every configured address to its group's fence slot. An address that another director
    /// may still serve goes to [`CLOSED`] instead. An address that was removed from the
    /// configuration stays fenced until it is unbound. Returns whether the fence changed.
    fn fence_addresses(&mut self) -> bool {
        if !self.binds() {
            return false;
        }
        let mut vips = Fenced::new();
        let elsewhere = self.planner.served_elsewhere(self.settings.node);
        for (_, group, instance, lease) in self.state.instances() {
            if is_left_to_others(instance, lease) {
                continue;
            }
            for (vip, place) in places(instance, &self.settings.name) {
                vips.insert(place, if elsewhere.blocks(instance, vip) { CLOSED } else { group });
            }
        }
        // Until this daemon's start is in the log, the configuration may be outdated and lack VIPs.
        // Keep such VIPs fenced even when unbound: NAT entries and IPv6 sockets may still send from
        // them.
        let done = if self.is_started() { self.done } else { 0 };
        self.lingering.update(self.fenced.keys(), &vips, self.desired.serial + 1, done);
        vips.extend(self.lingering.vips().map(|vip| (*vip, CLOSED)));
        let differs = vips != self.fenced;
        if differs {
            self.owned = Arc::new(vips.keys().copied().collect());
            self.fenced.clone_from(&vips);
            self.kernel(KernelCommand::Fence(vips));
        }
        differs
    }

    /// Queues all commands that are due. Set `rebind` if the addresses may have changed even though
    /// no lease opens or closes.
    fn advance(&mut self, rebind: bool, now: BootNanos) {
        self.renew(now);
        let has_new_state = self.act_on_cleared_state(now);
        self.extend_leases(now);
        self.drain_holder(rebind || has_new_state, now);
        // A new lease opens only now that the fence reflects its grant.
        if self.extend_leases(now) {
            self.drain_holder(false, now);
        }
        self.report(now);
    }

    /// Turns the [`Holder`]'s output into commands: first the fence, then addresses, then messages.
    fn drain_holder(&mut self, mut rebind: bool, now: BootNanos) {
        let mut released = Vec::new();
        let queued = self.commands.len();
        while let Some(command) = self.holder.poll_command() {
            match command {
                HolderCommand::OpenUntil { group, epoch, deadline, first } => {
                    rebind |= first;
                    if first {
                        self.planner.handle_open(group, self.has_substitute(group, now));
                        // This report tells the leader that the move is complete.
                        self.delivery.request();
                    }
                    let lease = OpenLease { epoch, until: deadline };
                    self.open.insert(group, lease);
                    match self.commands.range_mut(queued..).next_back() {
                        Some(MemberCommand::Kernel(KernelCommand::Open(batch))) => {
                            batch.push((group, lease))
                        }
                        Some(_) | None => self.kernel(KernelCommand::Open(vec![(group, lease)])),
                    }
                }
                HolderCommand::Close { group, why, .. } => {
                    rebind = true;
                    self.planner.handle_close(group);
                    let lease = self.open.remove(&group);
                    if let Some(lease) = lease
                        && why == Closed::Surrendered
                    {
                        self.expect_handover(group, lease, now);
                    }
                    self.kernel(KernelCommand::Close { group, why, lease });
                }
                HolderCommand::Release { group, epoch } => released.push((group, epoch)),
            }
        }
        // Publish the deadlines before `Bind`: the kernel thread derives address lifetimes from
        // them.
        if self.commands.len() > queued {
            self.kernel(KernelCommand::Show(self.open.clone()));
        }
        if rebind || self.postponed.is_some_and(|due| due <= now) {
            self.bind(now);
        }
        for (group, epoch) in released {
            self.pending_releases.add(group, epoch, self.desired.serial);
        }
        self.handle_kernel_progress(now);
    }

    /// Publishes a new desired state: at once if addresses changed, and at most once per
    /// [`UPDATE_INTERVAL`] if only virtual servers changed.
    fn bind(&mut self, now: BootNanos) {
        self.needs_link_check = true;
        let open = self.planner.plans(&self.settings, &self.open).clone();
        let owned = self.owned.clone();
        let awaited = self.lingering.awaited();
        let same_addresses = open == self.desired.open
            && owned == self.desired.owned
            && awaited <= self.desired.serial;
        let same_servers = self.desired.has_same_services(&self.state);
        let earliest = self.desired_at.after(UPDATE_INTERVAL);
        self.postponed = (same_addresses && !same_servers && now < earliest).then_some(earliest);
        if !(same_addresses && same_servers) && self.postponed.is_none() {
            let serial = self.desired.serial + 1;
            let state = self.state.clone();
            self.desired = Desired { serial, open, owned, state, awaited };
            self.desired_at = now;
            self.kernel(KernelCommand::Bind(self.desired.clone()));
        }
        // Even if nothing changed, the last serial reflects this log index.
        self.pending_indices.insert(self.desired.serial, self.state.applied);
    }

    /// Advances `reflected`, and releases the leases that this node has stopped serving.
    fn handle_kernel_progress(&mut self, now: BootNanos) {
        let in_effect = match self.settings.fencing {
            Fencing::Program | Fencing::Nothing => u64::MAX,
            Fencing::Lifetime => self.done,
        };
        while let Some(oldest) =
            self.pending_indices.first_entry().filter(|entry| *entry.key() <= in_effect)
        {
            self.reflected = oldest.remove();
            self.holder.handle_programmed(self.reflected);
        }
        self.release_closed(in_effect, now);
    }

    fn kernel(&mut self, command: KernelCommand) {
        self.commands.push_back(MemberCommand::Kernel(command));
    }
}
