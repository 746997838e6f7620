//! The leader's half of the protocol: approves renewals and tracks when leases expire.
//!
//! Every member has a grantor, but only the leader's approves renewals or declares leases expired.
//! Call the `handle_*` methods as events arrive, then execute every [`GrantorCommand`], then arm
//! one timer with [`poll_timeout`](Grantor::poll_timeout).

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use leasehold_model::{BootNanos, Epoch, GroupId, NodeId};

use crate::lease::Timing;
use crate::state::{Retiring, State};

/// The most renewals queued per node. A later renewal supersedes an earlier one.
const WAITING_PER_NODE_MAX: usize = 8;

/// An action that the caller must execute.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum GrantorCommand {
    /// Start a read-index round now. A quorum must confirm that this node still leads, in messages
    /// sent after this command. Then wait until every entry committed by that time is applied, and
    /// report with [`Grantor::handle_confirm_result`].
    Confirm { round: u64 },
    /// Reply to a renewal. `good` lists the requested leases that are approved.
    Answer { request: u64, good: Vec<(GroupId, Epoch)> },
    /// Refuse a renewal, because this node cannot decide it. The holder must retry with the current
    /// leader.
    Refuse { request: u64 },
}

/// The reason for the next timeout.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum GrantorWake {
    /// A confirmation round has timed out.
    RoundLost,
    /// A lease expires, unless it has been renewed.
    Over,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Grantor {
    timing: Timing,
    leading: Option<Leading>,
    next_round: u64,
    /// For each group, the number of pending log entries that end its lease.
    blocked: BTreeMap<GroupId, u32>,
    /// The last approval this node made in any term.
    last_approval: Option<BootNanos>,
    commands: VecDeque<GrantorCommand>,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
struct Leading {
    term: u64,
    /// No earlier leader approved a renewal after this time.
    earlier: BootNanos,
    /// The time of this node's last approval in its earlier terms as leader. This node is also a
    /// voter, so the approval counts as an acknowledgement of an earlier leader.
    own_before: BootNanos,
    last_ok: BTreeMap<(GroupId, Epoch), BootNanos>,
    /// The epoch of each held group at the last `handle_applied`.
    known: Option<BTreeMap<GroupId, Epoch>>,
    /// Renewals that arrived after the current round began.
    waiting: Vec<Request>,
    round: Option<Round>,
    /// The latest time passed to `handle_timeout`.
    woken: BootNanos,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
struct Request {
    id: u64,
    from: NodeId,
    leases: Vec<(GroupId, Epoch)>,
    arrived: BootNanos,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
struct Round {
    id: u64,
    lost_at: BootNanos,
    requests: Vec<Request>,
    /// Groups that were blocked at any time since the round began.
    blocked: BTreeSet<GroupId>,
}

impl Grantor {
    #[must_use]
    pub fn new(timing: Timing) -> Self {
        Self {
            timing,
            leading: None,
            next_round: 1,
            blocked: BTreeMap::new(),
            last_approval: None,
            commands: VecDeque::new(),
        }
    }

    /// This node became leader. `term` must differ for each leadership, even if Raft restored the
    /// leader without an election. The per-lease approval times of earlier terms are discarded.
    pub fn handle_elected(&mut self, term: u64, now: BootNanos) {
        self.stop_leading();
        self.leading = Some(Leading {
            term,
            earlier: now,
            own_before: self.last_approval.unwrap_or_default(),
            last_ok: BTreeMap::new(),
            known: None,
            waiting: Vec::new(),
            round: None,
            woken: now,
        });
    }

    /// Sets the latest time, `latest_ack`, at which a quorum can have confirmed an earlier leader.
    /// See [`takeover`](super::takeover).
    pub fn handle_takeover_bound(&mut self, term: u64, latest_ack: BootNanos) {
        let Some(leading) = &mut self.leading else { return };
        if leading.term != term {
            return;
        }
        leading.earlier = leading.earlier.min(latest_ack.max(leading.own_before));
    }

    /// Sets the timing. No holder may still be using a longer ttl.
    pub fn handle_timing(&mut self, timing: Timing) {
        self.timing = timing;
    }

    /// This node has lost the leadership.
    pub fn handle_deposed(&mut self, _now: BootNanos) {
        self.stop_leading();
    }

    /// New entries were applied. A lease granted during this leadership counts as approved now.
    /// Otherwise the lease could expire before the holder learns of the grant.
    pub fn handle_applied(&mut self, state: &State, now: BootNanos) {
        let Some(leading) = &mut self.leading else { return };
        let held = state.leases.iter().filter(|(_, lease)| lease.holder.is_some());
        let epochs: BTreeMap<GroupId, Epoch> =
            held.map(|(group, lease)| (*group, lease.epoch)).collect();
        if let Some(known) = &leading.known {
            for (group, epoch) in &epochs {
                if known.get(group) != Some(epoch) {
                    leading.last_ok.entry((*group, *epoch)).or_insert(now);
                }
            }
        }
        leading.known = Some(epochs);
        let timing = self.timing;
        leading.last_ok.retain(|(group, epoch), last_ok| {
            let current = state.leases.get(group).is_some_and(|lease| lease.epoch == *epoch);
            current || timing.expiry(*last_ok) > now
        });
    }

    /// A renewal arrived. `request` identifies it in the reply.
    pub fn handle_renew(
        &mut self,
        request: u64,
        from: NodeId,
        leases: Vec<(GroupId, Epoch)>,
        now: BootNanos,
    ) {
        let Some(leading) = &mut self.leading else {
            self.commands.push_back(GrantorCommand::Refuse { request });
            return;
        };
        let mut same =
            leading.waiting.iter().filter(|waiting| waiting.from == from).map(|waiting| waiting.id);
        if let Some(oldest) = same.next()
            && same.count() + 1 >= WAITING_PER_NODE_MAX
        {
            leading.waiting.retain(|waiting| waiting.id != oldest);
            self.commands.push_back(GrantorCommand::Refuse { request: oldest });
        }
        leading.waiting.push(Request { id: request, from, leases, arrived: now });
    }

    /// The confirmation round has ended. `ok` means that a quorum confirmed the leadership, and
    /// that `state` includes every entry committed before the round began.
    pub fn handle_confirm_result(&mut self, round: u64, ok: bool, state: &State, now: BootNanos) {
        let Some(leading) = &mut self.leading else { return };
        // Ignore a round from an earlier leadership: it does not confirm the current one.
        let Some(done) = leading.round.take_if(|current| current.id == round) else { return };
        for request in done.requests {
            if !ok {
                self.commands.push_back(GrantorCommand::Refuse { request: request.id });
                continue;
            }
            let mut good = request.leases;
            good.retain(|(group, epoch)| {
                state.is_held(*group, *epoch, request.from) && !done.blocked.contains(group)
            });
            for lease in &good {
                leading.last_ok.insert(*lease, now);
                self.last_approval = Some(now);
            }
            self.commands.push_back(GrantorCommand::Answer { request: request.id, good });
        }
    }

    /// Stops approving renewals of `group` until a matching call of [`unblock`](Self::unblock).
    /// Call this before proposing an entry that ends the group's lease, or when the holder releases
    /// the lease.
    pub fn block(&mut self, group: GroupId) {
        *self.blocked.entry(group).or_default() += 1;
        if let Some(round) = self.leading.as_mut().and_then(|leading| leading.round.as_mut()) {
            round.blocked.insert(group);
        }
    }

    /// Call once the entry that ends the lease has been applied on this node, or can never be
    /// applied. A proposal that timed out may still be applied, so a timeout is not enough.
    pub fn unblock(&mut self, group: GroupId) {
        if let Some(count) = self.blocked.get_mut(&group) {
            *count -= 1;
            if *count == 0 {
                self.blocked.remove(&group);
            }
        }
    }

    #[must_use]
    pub fn is_blocked(&self, group: GroupId) -> bool {
        self.blocked.contains_key(&group)
    }

    /// When the lease has certainly expired, unless it is renewed first. `None` if this node is not
    /// the leader. Also works for groups that were removed from the configuration.
    #[must_use]
    pub fn over_at(&self, group: GroupId, epoch: Epoch) -> Option<BootNanos> {
        let leading = self.leading.as_ref()?;
        let last = leading.last_ok.get(&(group, epoch)).copied().unwrap_or(leading.earlier);
        Some(self.timing.expiry(last.max(leading.earlier)))
    }

    #[must_use]
    pub fn is_over(&self, group: GroupId, epoch: Epoch, now: BootNanos) -> bool {
        self.over_at(group, epoch).is_some_and(|over| over <= now)
    }

    /// The entries of `state.retiring` whose holder has stopped answering for the address. The
    /// caller proposes them as [`Retired`](crate::state::Command::Retired). `programmed` holds each
    /// member's latest report: the log index that the member's addresses and fence reflect.
    ///
    /// Expiry is not enough while the epoch is still current. A partitioned holder could return
    /// with a stale state that has the address, get a renewal approved, and open the address. Give
    /// such a group a new epoch instead, with `Grant` or `Release`. That also retires the group's
    /// addresses.
    #[must_use]
    pub fn retired(
        &self,
        state: &State,
        programmed: &BTreeMap<NodeId, u64>,
        now: BootNanos,
    ) -> Vec<Retiring> {
        if self.leading.is_none() {
            return Vec::new();
        }
        let done = |item: &&Retiring| {
            let dropped = programmed.get(&item.holder).is_some_and(|index| *index >= item.index);
            let in_force = state.is_held(item.group, item.epoch, item.holder);
            dropped || (!in_force && self.is_over(item.group, item.epoch, now))
        };
        state.retiring.iter().filter(done).cloned().collect()
    }

    /// This node's own tick came late. Renewals may have been queued meanwhile, so the delay does
    /// not count against any holder (etcd#15247).
    pub fn handle_stall(&mut self, now: BootNanos) {
        let Some(leading) = &mut self.leading else { return };
        leading.earlier = now;
        for last_ok in leading.last_ok.values_mut() {
            *last_ok = now;
        }
    }

    pub fn handle_timeout(&mut self, now: BootNanos) {
        let Some(leading) = &mut self.leading else { return };
        leading.woken = leading.woken.max(now);
        if let Some(lost) = leading.round.take_if(|round| round.lost_at <= now) {
            for request in lost.requests {
                self.commands.push_back(GrantorCommand::Refuse { request: request.id });
            }
        }
    }

    pub fn poll_command(&mut self) -> Option<GrantorCommand> {
        if let Some(command) = self.commands.pop_front() {
            return Some(command);
        }
        let leading = self.leading.as_mut()?;
        if leading.round.is_some() {
            return None;
        }
        // The round begins when the caller takes this command. Every waiting renewal has arrived by
        // then.
        let latest = leading.waiting.iter().map(|request| request.arrived).max()?;
        let id = self.next_round;
        self.next_round += 1;
        leading.round = Some(Round {
            id,
            // A later reply would give the holder a deadline that has already passed.
            lost_at: latest.after(self.timing.ttl),
            requests: std::mem::take(&mut leading.waiting),
            blocked: self.blocked.keys().copied().collect(),
        });
        Some(GrantorCommand::Confirm { round: id })
    }

    /// When to call [`handle_timeout`](Self::handle_timeout), and why.
    #[must_use]
    pub fn poll_timeout(&self) -> Option<(BootNanos, GrantorWake)> {
        let leading = self.leading.as_ref()?;
        let lost = leading.round.as_ref().map(|round| (round.lost_at, GrantorWake::RoundLost));
        let over = leading
            .last_ok
            .values()
            .map(|last_ok| (*last_ok).max(leading.earlier))
            .chain([leading.earlier])
            .map(|last| self.timing.expiry(last))
            .filter(|over| *over > leading.woken)
            .min()
            .map(|over| (over, GrantorWake::Over));
        lost.into_iter().chain(over).min_by_key(|(at, _)| *at)
    }

    fn stop_leading(&mut self) {
        // A later leader may still commit the pending entries. That is safe, because that leader
        // applies the entries before approving any renewal.
        self.blocked.clear();
        let Some(leading) = self.leading.take() else { return };
        let rounds = leading.round.into_iter().flat_map(|round| round.requests);
        for request in rounds.chain(leading.waiting) {
            self.commands.push_back(GrantorCommand::Refuse { request: request.id });
        }
    }
}
