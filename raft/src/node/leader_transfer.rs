//! Keeps the leadership on a node that the members can reach.
//!
//! If a leader gets replies but no requests, it transfers the leadership. If a follower gets
//! heartbeats but its renewals fail, it asks its peers who leads. [`LeaderReachability`] decides on
//! transfers, and this file supplies the inputs.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::Ordering;
use std::time::Duration;

use leasehold_model::{BootNanos, NodeId};
use leasehold_raft_core::reachability::{Contact, LeaderReachability};

use super::RaftNode;
use crate::clock::boot_now;

/// After members could not reach this node as leader, transfers that spread load skip this node for
/// this long. The fault cannot be rechecked while another member leads, if the firewall passes
/// established connections.
const AVOIDS_LEADING: Duration = Duration::from_secs(24 * 3600);

impl RaftNode {
    /// Monitors whether the members reach the leader, for as long as the node runs.
    pub async fn stay_reachable(self) {
        loop {
            self.stay_reachable_until_retimed().await;
        }
    }

    async fn stay_reachable_until_retimed(&self) {
        let (timing, idle) = (self.timing(), self.idle_interval());
        let leadership = self.leadership();
        let mut reachability = LeaderReachability::new(timing.ttl, idle);
        loop {
            self.pause(timing.renew_interval).await;
            if (self.timing(), self.idle_interval()) != (timing, idle) {
                return;
            }
            let (now, leader) = (boot_now(), leadership.borrow().clone());
            if !leader.is_leader {
                let answered = self.last_leader_reply().max(leader.since);
                if now.since(answered) > timing.ttl + idle && self.has_leader() {
                    self.inner.discovery.request_query();
                }
                continue;
            }
            let (sets, contacts) = (self.members().voter_sets, self.contacts());
            if let Some(to) = reachability.poll(leader.term, &sets, &contacts, now) {
                tracing::error!(
                    to = %self.state().borrow().name_of(to),
                    "transferring the leadership, because running members cannot reach this \
                     leader; check that this machine's firewall accepts their connections"
                );
                let until = now.after(AVOIDS_LEADING);
                self.inner.discovery.avoids_leading_until.store(until.0, Ordering::Relaxed);
                self.hand_over(to, timing.heartbeat).await;
            }
        }
    }

    /// Transfers the leadership, and polls the peers for the result: the new leader's heartbeats
    /// cannot reach this node.
    async fn hand_over(&self, to: NodeId, pause: Duration) {
        let mut moved = std::pin::pin!(self.transfer_leadership(to));
        loop {
            match tokio::time::timeout(pause, &mut moved).await {
                Ok(Ok(())) => return,
                Ok(Err(error)) => {
                    return tracing::warn!(
                        %error,
                        "the leadership transfer failed; the other members will elect a leader"
                    );
                }
                Err(_) => self.inner.discovery.request_query(),
            }
        }
    }

    /// For how long a member reports that a peer has asked it who leads. An idle member asks, and
    /// reports, only once in an idle interval.
    #[must_use]
    pub fn queries_reported_for(&self) -> Duration {
        self.timing().ttl + self.idle_interval() * 2
    }

    fn contacts(&self) -> BTreeMap<NodeId, Contact> {
        let failed = self.liveness().borrow().failed.clone();
        // A member may have lived for up to a ttl after its last renewal.
        let stale_for = self.queries_reported_for() + self.timing().ttl;
        let calls = self.inner.discovery.renewals();
        let answered = self.last_replies();
        let contact = |node: &NodeId| {
            let call = calls.get(node);
            let running =
                call.map(|(at, asked)| still_running(asked, at.before(stale_for), &failed));
            let contact = Contact {
                last_reply: answered.get(node).copied(),
                last_request: call.map(|(at, _)| *at),
                queried_by: running.unwrap_or_default(),
            };
            (*node, contact)
        };
        let state = self.inner.state.borrow();
        state.members.keys().filter(|node| **node != self.node()).map(contact).collect()
    }

    /// Whether this node recently gave up the leadership because members could not reach it.
    #[must_use]
    pub fn avoids_leading(&self) -> bool {
        boot_now().0 < self.inner.discovery.avoids_leading_until.load(Ordering::Relaxed)
    }

    /// Records a renewal from `from`. `queried_by` lists the members that recently asked `from` who
    /// leads.
    pub fn record_renewal(&self, from: NodeId, queried_by: BTreeSet<NodeId>) {
        self.inner.discovery.renewals().insert(from, (boot_now(), queried_by));
    }
}

/// Of the members that have `asked` who leads after the time `since`, those that are known to run.
/// A member that has `failed` counts only if it asked afterwards: it may be unable to renew just
/// because it can't reach the leader.
fn still_running(
    asked: &BTreeSet<NodeId>,
    since: BootNanos,
    failed: &BTreeMap<NodeId, BootNanos>,
) -> BTreeSet<NodeId> {
    asked.iter().copied().filter(|node| failed.get(node).is_none_or(|at| *at < since)).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_failed_member_counts_only_if_it_has_asked_since() {
        let [healthy, cut_off, dead] = [1, 2, 3].map(NodeId);
        let failed = [(cut_off, BootNanos(10)), (dead, BootNanos(30))].into();
        let running = still_running(&[healthy, cut_off, dead].into(), BootNanos(20), &failed);
        assert_eq!(running, [healthy, cut_off].into());
    }
}
