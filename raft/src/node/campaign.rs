//! Starts elections for a [patient](super::RaftSettings::is_patient) Raft, and backs off while they
//! fail.
//!
//! openraft's own timeouts are seconds long, so that slow disks can't depose a leader. A member
//! without a leader need not wait for them. It asks for pre-votes, which its peers refuse for as long
//! as they have a leader.

use std::sync::Weak;

use super::{Inner, RaftNode, status};
use crate::clock::boot_now;
use crate::latency::LOG_SYNC;

/// The pause doubles with each failed election, up to this many times.
const DOUBLINGS_MAX: u32 = 4;

/// An election waits for the syncs of the candidate's vote, the voters' votes and the result.
const SYNCS: u32 = 3;

/// Runs until Raft stops.
pub(super) async fn run(inner: Weak<Inner>) -> Option<()> {
    let (mut elections, mut last_vote) = (0, inner.upgrade()?.engines.borrow().vote_at_start);
    loop {
        let node = RaftNode { inner: inner.upgrade()? };
        let (engine, settings) = (node.engine(), node.settings());
        let silence = boot_now().since(node.inner.acks.latest_before(u64::MAX));
        let leadership = node.leadership().borrow().clone();
        let votes_alone = status::votes_alone(&engine.raft);
        engine.raft.runtime_config().elect(!settings.is_patient || !votes_alone);
        let is_led = leadership.leader.is_some() && silence < node.leader_silence_limit();
        if leadership.is_leader || is_led || !settings.is_patient {
            elections = 0;
            let pause = node.pause(settings.election_limit());
            drop((node, engine));
            pause.await;
            continue;
        }
        // This call queues behind a vote that is still being synced.
        let vote = engine.raft.with_raft_state(|state| *state.vote_ref()).await.ok();
        let has_voted = std::mem::replace(&mut last_vote, vote) != vote;
        let is_voter = node.members().voters.contains_key(&node.node());
        if has_voted && vote.is_some_and(|vote| !vote.committed) {
            elections = DOUBLINGS_MAX.min(elections + 1);
        } else if !has_voted && is_voter && !(votes_alone && node.may_be_rolled_back().await) {
            // An engine that is being replaced refuses, and the next round tries again.
            _ = engine.raft.trigger().elect(!votes_alone).await;
        }
        let random = rand::random_range(settings.timing.election_min..settings.timing.election_max);
        drop((node, engine));
        tokio::time::sleep(random * (1 << elections) + LOG_SYNC.recent() * SYNCS).await;
    }
}
