//! One attempt at one channel, which may take several members.

use leasehold_node_core::observability::alerts::{
    Attempt, Candidate, Channel, Message, candidates,
};
use leasehold_raft::state::Member;

use super::Host;

/// Tries this member, and then the others in turn, since the fault may be this member's uplink.
/// Adds to the message's progress which recipients of a mail are settled.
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
    let recipients = &presence.state.config.global.alerts.notification_email;
    let mut attempt = Attempt::Refused;
    for Candidate { node, member, on_failure } in all {
        let result = host.send_from((node, member), channel, message).await;
        let settled = &mut message.progress.settled_recipients;
        settled.extend(result.settled_recipients);
        let is_settled = !settled.is_empty() && recipients.iter().all(|to| settled.contains(to));
        if result.error.is_none() || is_settled {
            return Attempt::Delivered;
        }
        if result.unanswered {
            return Attempt::Unanswered;
        }
        // Once somebody has the mail, a deferred recipient must not hold up the next.
        if !settled.is_empty() {
            attempt = Attempt::Refused;
        } else if !result.refused {
            attempt = attempt.max(on_failure);
        }
    }
    attempt
}
