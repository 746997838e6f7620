//! One attempt at one channel, which may take several members.

use leasehold_node_core::observability::alerts::{
    Attempt, Candidate, Channel, Failures, Message, candidates,
};
use leasehold_raft::state::Member;

use super::Host;

/// Tries this member, and then the others in turn, since the fault may be this member's uplink.
/// Adds to the message's progress which recipients of a mail have it.
pub(super) async fn from_any_member(
    host: &impl Host,
    channel: (&str, &Channel),
    message: &mut Message,
) -> Attempt {
    let presence = host.presence();
    let may_be_up = |node, member: &Member| presence.is_up(node, member) != Some(false);
    let has_quorum = presence.no_quorum.is_none();
    let mut all = candidates(&presence.state, presence.node, channel.1, has_quorum, may_be_up);
    // The reply may have been lost on the way to the member that tried last.
    let first = message.progress.unanswered.checked_rem(all.len()).unwrap_or(0);
    all.rotate_left(first);
    let mut failures = Failures::default();
    for Candidate { node, member, failure_counts } in all {
        let result = host.send_from((node, member), channel, message).await;
        message.progress.reached.extend(result.reached_recipients);
        if result.error.is_none() {
            return Attempt::Delivered;
        }
        if result.unanswered {
            return Attempt::Unanswered;
        }
        if failure_counts {
            failures.add(result.refused, &message.progress);
        }
    }
    failures.attempt(&message.progress)
}
