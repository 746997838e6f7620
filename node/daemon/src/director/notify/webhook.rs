//! Posts notifications to one webhook URL, in order.

use std::sync::Arc;
use std::time::Duration;

use leasehold_model::SecretUrl;

use super::Sink;
use super::notification::Notification;
use super::queue::Queue;
use crate::member::delivery::{Delivery, Post};

const TRIES: u32 = 3;

/// Later notifications wait meanwhile, so this is less than an alert gets.
pub(super) const REPLY_WITHIN: Duration = Duration::from_secs(15);

/// The delay between two attempts.
const PAUSE: Duration = Duration::from_secs(1);

/// Posts every notification in `queue`, until the queue is closed and empty. A stopping daemon
/// waits for this, so there are no retries once the queue is closed.
pub(super) async fn run(url: SecretUrl, queue: Arc<Queue<Arc<Notification>>>, delivery: Delivery) {
    while let Some(notification) = queue.pop().await {
        let give_up = |why: &str| {
            Sink::Webhook.failed();
            let place = url.file().map_or_else(|| url.to_string(), str::to_owned);
            tracing::warn!("webhook {place}: could not deliver `{}`: {why}", notification.line);
        };
        for tried in 1..=TRIES {
            let post = delivery.post(&url, Post::json(notification.json.clone()), REPLY_WITHIN);
            let Some(posted) = queue.run_unless_closed(post).await else {
                return give_up("the daemon is stopping and the server did not reply in time");
            };
            delivery.record_webhook(&url, &posted);
            let Err(error) = posted else { break };
            if tried == TRIES || queue.is_closed() {
                give_up(&format!("{error:#}"));
                break;
            }
            tracing::debug!(%error, "retrying a webhook");
            queue.sleep(PAUSE).await;
        }
    }
}
