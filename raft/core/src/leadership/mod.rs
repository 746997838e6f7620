//! Decides when this node starts an election, and when and to whom it transfers the leadership.
//!
//! [`Policy`] makes all of these decisions, from the table of [`Peers`]. Other code only gives it a
//! [`Reason`]. openraft's own election timeout remains as the last resort.

mod logs;
mod peers;
mod reachability;
mod slowness;
#[cfg(test)]
mod tests;

use std::collections::BTreeSet;
use std::fmt;
use std::time::Duration;

use leasehold_model::{Backoff, BootNanos, NodeId};

pub use logs::{LogEnd, Logs};
pub use peers::{Limits, Peer, Peers, Standing, Standings};
use reachability::Reachability;
use slowness::{SLOW, Slowness};

/// A leader that holds leases still leads for this many election timeouts.
const BALANCE_AFTER: u32 = 8;

/// How often the pause doubles: between failed elections, and between transfers for members that are
/// cut off, since other members may be unable to reach the next leader.
const ELECTION_DOUBLINGS: u32 = 4;
const TRANSFER_DOUBLINGS: u32 = 10;

/// A transfer has helped if no other is needed within this many pauses.
const HELPED_AFTER: u32 = 8;

/// After members could not reach this node as leader, it ranks low for this long. The fault can't be
/// checked while another member leads, if the firewall passes established connections.
const AVOIDS_LEADING: Duration = Duration::from_secs(24 * 3600);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Reason {
    /// This member's guard has reported the death of its daemon.
    Died(NodeId),
    LeaderFailed,
    WitnessLeads,
    VotersLackEntries,
    WonSpareVote,
    Stopping,
    LosesVote,
    HasNoVote,
    Stalls,
    LogStalled,
    Unreachable,
    HoldsLeases,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Decision {
    /// Start an election in which the voters do not wait for their leader.
    Campaign {
        why: Reason,
    },
    /// Ask for pre-votes, which the voters refuse for as long as they have a leader.
    PreVote,
    Transfer {
        to: NodeId,
        why: Reason,
    },
}

/// This node's vote in Raft.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Vote {
    pub term: u64,
    pub is_elected: bool,
}

#[derive(Clone, Debug, Default)]
pub struct Policy {
    reachability: Reachability,
    slowness: Slowness,
    transfer: Option<Transfer>,
    /// The consecutive transfers for members that were cut off.
    transfers: u32,
    avoids_leading_until: BootNanos,
    /// The term whose leader has failed, and when it is this node's turn to replace that leader.
    turn: Option<(u64, BootNanos)>,
    challenged_term: u64,
    last_vote: Option<Vote>,
    failed_elections: u32,
    next_pre_vote: BootNanos,
    /// The term in which this node last campaigned with the spare vote that it uses.
    campaigned_with_spare: Option<u64>,
}

/// The latest transfer. It is under way for as long as this node leads in `term`.
#[derive(Clone, Debug)]
struct Transfer {
    term: u64,
    why: Reason,
    tried: BTreeSet<NodeId>,
    /// When the latest target was asked.
    at: BootNanos,
}

impl Policy {
    /// Decides on a reason that the table does not show.
    pub fn handle_reason(
        &mut self,
        why: Reason,
        peers: &Peers,
        now: BootNanos,
    ) -> Option<Decision> {
        match why {
            Reason::Died(node) if peers.leader.is_some_and(|leader| leader != node) => None,
            Reason::Died(_)
            | Reason::LeaderFailed
            | Reason::WitnessLeads
            | Reason::WonSpareVote => {
                (!peers.leads() && peers.votes(peers.node)).then_some(Decision::Campaign { why })
            }
            Reason::VotersLackEntries => (!peers.leads()).then_some(Decision::Campaign { why }),
            _ if !peers.leads() || self.transferring(peers).is_some() => None,
            // A stalled leader may be unable to send the entries that another target lacks. A
            // member whose own disk stalls does not reply, and would do no better.
            Reason::LogStalled => {
                let replies = |peer: &Peer| peers.is_recent(peer.last_reply, now);
                let running =
                    peers.candidates().filter(|(_, peer)| !peer.is_silent && replies(peer));
                let longest = running.filter_map(|(_, peer)| peer.stored).max();
                let is_better = |_, peer: &Peer| peer.stored >= longest && replies(peer);
                self.transfer(why, peers, is_better, now)
            }
            Reason::Stalls => {
                self.transfer(why, peers, |_, peer| peer.standing.is_ready && peer.stalls == 0, now)
            }
            Reason::HasNoVote => self.transfer(why, peers, |_, peer| peer.standing.is_ready, now),
            Reason::Stopping | Reason::LosesVote | Reason::Unreachable | Reason::HoldsLeases => {
                self.transfer(why, peers, |_, _| true, now)
            }
        }
    }

    /// Notes that this node has woken up far too late, whether it leads or not.
    pub fn handle_stall(&mut self, now: BootNanos) {
        self.slowness.handle_stall(now);
    }

    /// What this node reports as its [`Peer::stalls`].
    #[must_use]
    pub fn recent_stalls(&self, now: BootNanos) -> usize {
        self.slowness.recent_stalls(now)
    }

    /// Call this when the table has changed, at [`poll_timeout`](Self::poll_timeout), and several times
    /// in a ttl unless the cluster is idle.
    pub fn poll(&mut self, peers: &Peers, now: BootNanos) -> Option<Decision> {
        if peers.is_led {
            (self.failed_elections, self.next_pre_vote) = (0, now);
        }
        if peers.uses_spare_vote {
            return self.lead_with_spare_vote(peers, now);
        }
        self.campaigned_with_spare = None;
        if !peers.leads() {
            return self.replace_failed_leader(peers, now);
        }
        if self.transferring(peers).is_some() {
            return self.try_next_target(peers, now);
        }
        if peers.is_log_stalled {
            return self.handle_reason(Reason::LogStalled, peers, now);
        }
        let is_moving = peers.is_moving?;
        let decision = self.stay_reachable(peers, now);
        // The next leader might get a release before a report of the intended holder. And this leader
        // must finish its change of the voters.
        if decision.is_some() || is_moving || peers.voter_sets.len() > 1 {
            return decision;
        }
        if !peers.votes(peers.node) {
            return self.handle_reason(Reason::HasNoVote, peers, now);
        }
        self.leave_the_holder(peers, now)
    }

    /// Call this while no leader is heard. `pause` is a random election timeout.
    pub fn poll_without_leader(
        &mut self,
        peers: &Peers,
        vote: Vote,
        pause: Duration,
        now: BootNanos,
    ) -> Option<Decision> {
        if now < self.next_pre_vote {
            return None;
        }
        // An election that is under way gets one pause to end.
        let has_voted = self.last_vote.replace(vote).is_some_and(|last| last != vote);
        if has_voted && !vote.is_elected {
            self.failed_elections = ELECTION_DOUBLINGS.min(self.failed_elections + 1);
        }
        self.next_pre_vote = now.after(doubled(pause, self.failed_elections) + peers.limits.syncs);
        match (has_voted, peers.votes(peers.node)) {
            (false, true) => Some(Decision::PreVote),
            (false, false) if peers.must_lead_without_vote => {
                self.handle_reason(Reason::VotersLackEntries, peers, now)
            }
            _ => None,
        }
    }

    #[must_use]
    pub fn poll_timeout(&self, peers: &Peers, now: BootNanos) -> Option<BootNanos> {
        let retry = self.transfer.as_ref().map(|last| last.at.after(peers.limits.transfer()));
        let timers = [self.next_pre_vote, balance_from(peers)].into_iter();
        timers.chain(retry).chain(self.turn.map(|(_, at)| at)).filter(|at| *at > now).min()
    }

    /// The reason of the transfer that is under way.
    #[must_use]
    pub fn transferring(&self, peers: &Peers) -> Option<Reason> {
        let last = self.transfer.as_ref()?;
        (peers.leads() && last.term == peers.term).then_some(last.why)
    }

    #[must_use]
    pub fn avoids_leading(&self, now: BootNanos) -> bool {
        now < self.avoids_leading_until
    }

    /// The winner needs no other member, so it leads until the spare has left the voters.
    fn lead_with_spare_vote(&mut self, peers: &Peers, now: BootNanos) -> Option<Decision> {
        // While nobody leads, pre-votes repeat the attempt, and they allow for a slow disk.
        let has_new_leader = |term| peers.leader.is_some() && peers.term > term;
        if !self.campaigned_with_spare.is_none_or(has_new_leader) {
            return None;
        }
        self.campaigned_with_spare = Some(peers.term);
        self.handle_reason(Reason::WonSpareVote, peers, now)
    }

    /// The remaining voters take turns in the order of their ids, which avoids a split vote.
    fn replace_failed_leader(&mut self, peers: &Peers, now: BootNanos) -> Option<Decision> {
        let waiting = self.turn.take().filter(|(term, _)| *term == peers.term);
        // A leader that was elected after its last renewal is still starting.
        let has_failed = peers.members.get(&peers.leader?)?.failed_at? > peers.since;
        if !has_failed || self.challenged_term >= peers.term {
            return None;
        }
        let voters = peers.members.iter().filter(|(node, _)| peers.votes(**node));
        let remaining = voters.filter(|(_, peer)| peer.failed_at.is_none());
        let (_, ahead) = remaining.zip(0_u32..).find(|((node, _), _)| **node == peers.node)?;
        let each = peers.limits.election_max + peers.limits.syncs;
        let due = waiting.map_or(now.after(each * ahead), |(_, due)| due);
        if now < due {
            self.turn = Some((peers.term, due));
            return None;
        }
        self.challenged_term = peers.term;
        self.handle_reason(Reason::LeaderFailed, peers, now)
    }

    /// A leader commits nothing once it has begun a transfer, so a target that has just died is
    /// replaced by the next in rank.
    fn try_next_target(&mut self, peers: &Peers, now: BootNanos) -> Option<Decision> {
        let is_overdue = |last: &&mut Transfer| now.since(last.at) >= peers.limits.transfer();
        let last = self.transfer.as_mut().filter(is_overdue)?;
        let to =
            peers.successor(|node, peer| !peer.is_silent && !last.tried.contains(&node), now)?;
        last.tried.insert(to);
        last.at = now;
        Some(Decision::Transfer { to, why: last.why })
    }

    fn stay_reachable(&mut self, peers: &Peers, now: BootNanos) -> Option<Decision> {
        self.reachability.update(peers, now);
        let last = self.transfer.as_ref();
        let pause = |transfers| doubled(peers.limits.ttl, transfers);
        if last.is_none_or(|last| now.since(last.at) > pause(self.transfers) * HELPED_AFTER) {
            self.transfers = 0;
        }
        let is_unreachable = self.reachability.is_unreachable(peers, now);
        let gain = |node: NodeId, peer: &Peer| {
            if is_unreachable {
                // The last target has given the leadership back, so it comes second.
                1 + usize::from(last.is_none_or(|last| !last.tried.contains(&node)))
            } else {
                self.reachability.gain(peers, peer, pause(self.transfers))
            }
        };
        let replying = peers.candidates().filter(|(node, _)| self.reachability.replies(*node));
        let gains: Vec<_> = replying.map(|(node, peer)| (gain(node, peer), node)).collect();
        let (best, _) = *gains.iter().max().filter(|(gain, _)| *gain > 0)?;
        let is_best = |node, _: &Peer| gains.contains(&(best, node));
        let decision = self.transfer(Reason::Unreachable, peers, is_best, now)?;
        self.transfers = TRANSFER_DOUBLINGS.min(self.transfers + u32::from(!is_unreachable));
        self.avoids_leading_until = now.after(AVOIDS_LEADING);
        Some(decision)
    }

    /// Moves the leadership to the director with the fewest leases. A single crash is then unlikely
    /// to take down both a holder and the leader. A slow director would only pass it back.
    fn leave_the_holder(&mut self, peers: &Peers, now: BootNanos) -> Option<Decision> {
        let load = |peer: &Peer| (peer.is_last_resort, peer.standing.leases);
        let own = load(peers.members.get(&peers.node)?);
        if now < balance_from(peers) {
            return None;
        }
        let is_better = |_, peer: &Peer| {
            let Standing { is_connected, is_ready, .. } = peer.standing;
            is_connected && is_ready && load(peer) < own && peer.stalls < SLOW
        };
        self.transfer(Reason::HoldsLeases, peers, is_better, now)
    }

    fn transfer(
        &mut self,
        why: Reason,
        peers: &Peers,
        accepts: impl Fn(NodeId, &Peer) -> bool,
        now: BootNanos,
    ) -> Option<Decision> {
        let to = peers.successor(accepts, now)?;
        self.transfer = Some(Transfer { term: peers.term, why, tried: [to].into(), at: now });
        Some(Decision::Transfer { to, why })
    }
}

fn balance_from(peers: &Peers) -> BootNanos {
    peers.since.after(peers.limits.election_max * BALANCE_AFTER)
}

fn doubled(pause: Duration, times: u32) -> Duration {
    Backoff::new(pause, Duration::MAX).delay(times)
}

impl fmt::Display for Reason {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Died(_) => "the leader's daemon has died",
            Self::LeaderFailed => "the leader's renewals have stopped",
            Self::WitnessLeads => "a witness leads, and can't commit an operator's change",
            Self::VotersLackEntries => {
                "the voters were rolled back to snapshots, and this member has the newest log"
            }
            Self::WonSpareVote => "this member has won the spare vote",
            Self::HasNoVote => "this member has no vote, and a voter has caught up",
            Self::Stopping => "Raft stops on this member",
            Self::LosesVote => "this member gives up its vote",
            Self::Stalls => "this member has stalled repeatedly",
            Self::LogStalled => "the Raft log is stalled",
            Self::Unreachable => {
                "running members cannot reach this leader; check that this host's firewall \
                 accepts their connections"
            }
            Self::HoldsLeases => "another director holds fewer leases, or a witness leads",
        })
    }
}
