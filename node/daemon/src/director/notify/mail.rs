//! Mails notifications, with the same subjects as keepalived.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use leasehold_model::{Backoff, Global};
use tokio::time::Instant;

use super::Sink;
use super::notification::{Category, Key, Keys, Notification, NotificationKind, is_known};
use super::queue::Queue;
use crate::member::delivery::{self, Delivery, PartlySent, Refused};

/// Retries stop this long after the event, because the mail is outdated by then. A relay that
/// greylists usually defers a mail for five minutes.
const GIVE_UP_AFTER: Duration = Duration::from_secs(600);

/// The delay between delivery attempts, which doubles each time.
const RETRY: Backoff = Backoff::new(Duration::from_secs(1), Duration::from_secs(30));

/// A queued mail.
pub(super) struct Mail {
    content: delivery::Mail,
    until: Instant,
}

#[cfg(test)]
impl Mail {
    pub(super) fn subject(&self) -> &str {
        &self.content.subject
    }
}

/// The last state that was mailed for each key, so that no state is mailed twice in a row.
#[derive(Default)]
pub(super) struct Mailed {
    last: BTreeMap<Key, &'static str>,
    /// The keys whose state is remembered. `None` means all.
    keys: Option<Arc<Keys>>,
}

impl Mailed {
    /// Builds the mail for this notification. `None` if no mail is configured or it would be a
    /// repeat.
    pub(super) fn compose(&mut self, notification: &Notification, global: &Global) -> Option<Mail> {
        let Some(letter) = notification.mail.as_ref() else {
            // A real server or quorum changed without a mail. Forget its last mailed state, so that
            // the next change is not suppressed as a repeat.
            if notification.key.category() == Category::Lvs {
                self.last.remove(&notification.key);
            }
            return None;
        };
        if !global.alerts.can_mail() {
            return None;
        }
        let last = match notification.kind {
            NotificationKind::Removed => self.last.remove(&notification.key),
            // The key has left the configuration meanwhile: send the mail, but don't remember the
            // state.
            NotificationKind::State | NotificationKind::Transient
                if !is_known(self.keys.as_deref(), &notification.key) =>
            {
                self.last.remove(&notification.key)
            }
            NotificationKind::State | NotificationKind::Transient => {
                self.last.insert(notification.key.clone(), notification.state)
            }
        };
        if last == Some(notification.state) {
            return None;
        }
        match delivery::Mail::new(&letter.subject, &letter.body, &notification.node, global) {
            Ok(content) => Some(Mail { content, until: Instant::now() + GIVE_UP_AFTER }),
            Err(error) => {
                Sink::Mail.failed();
                tracing::error!("can't create the mail `{}`: {error:#}", letter.subject);
                None
            }
        }
    }

    /// Forgets the states of instances, groups and servers that were removed from the
    /// configuration.
    pub(super) fn retain(&mut self, keys: &Arc<Keys>) {
        for key in &keys.gone {
            self.last.remove(key);
        }
        self.keys = Some(keys.clone());
    }
}

/// Delivers the queued mails in order, until the queue is closed and empty.
///
/// A stopping daemon waits for this function. So once the queue is closed, each mail is tried only
/// once, and the remaining mails are dropped if the relay does not respond.
pub(super) async fn run(mails: Arc<Queue<Mail>>, delivery: Delivery) {
    while let Some(Mail { content: mut mail, until }) = mails.pop().await {
        for pause in RETRY.delays() {
            let Some(sent) = mails.run_unless_closed(delivery.mail(&mail)).await else {
                tracing::warn!(
                    "the mail `{}` was not sent: the daemon is stopping and the SMTP server did \
                     not reply in time",
                    mail.subject
                );
                return;
            };
            delivery.record(&mail.settings, "mail", &sent);
            let Err(error) = sent else { break };
            mail.reached.extend(
                error.downcast_ref::<PartlySent>().iter().flat_map(|sent| sent.reached.clone()),
            );
            // A deferred recipient must not hold up the others' next mail.
            let is_final =
                Refused::is_in(&error) || (!mail.reached.is_empty() && !mails.is_empty());
            if is_final || mails.is_closed() || Instant::now() + pause > until {
                Sink::Mail.failed();
                tracing::warn!("the mail `{}` was not sent: {error:#}", mail.subject);
                break;
            }
            tracing::debug!(%error, "retrying the mail `{}` in {pause:?}", mail.subject);
            mails.sleep(pause).await;
        }
    }
}
