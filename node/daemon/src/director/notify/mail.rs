//! Sends mail through a relay over plain SMTP, with the same subjects as keepalived.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use leasehold_model::{Alerts, Backoff, Global, SmtpServer};
use lettre::message::Mailbox;
use lettre::message::header::{ContentType, HeaderName, HeaderValue};
use lettre::transport::smtp::extension::ClientId;
use lettre::{AsyncSmtpTransport, AsyncTransport, Message, Tokio1Executor};
use tokio::time::Instant;

use super::Sink;
use super::notification::{
    Category, Key, Keys, MailContent, Notification, NotificationKind, is_known,
};
use super::queue::Queue;

/// The default for `smtp_connect_timeout`, as in keepalived.
const CONNECT_WITHIN: Duration = Duration::from_secs(30);

/// The number of steps in a delivery: name lookup, connection, server banner, EHLO, MAIL, RCPT,
/// DATA and the message. keepalived applies `smtp_connect_timeout` to each step. Leasehold limits
/// the whole delivery to that timeout times the number of steps.
const STEPS: u32 = 8;

/// Retries stop this long after the event, because the mail is outdated by then.
const GIVE_UP_AFTER: Duration = Duration::from_secs(180);

/// The delay between delivery attempts, which doubles each time.
const RETRY: Backoff = Backoff::new(Duration::from_secs(1), Duration::from_secs(30));

/// A mail, and the settings for delivering it.
pub(super) struct Mail {
    subject: String,
    message: Message,
    server: SmtpServer,
    connect_within: Duration,
    helo: Option<String>,
    until: Instant,
}

#[cfg(test)]
impl Mail {
    pub(super) fn subject(&self) -> &str {
        &self.subject
    }
}

#[derive(Debug, thiserror::Error)]
enum MailError {
    #[error("`{0}` is not a valid mail address: {1}")]
    Address(String, lettre::address::AddressError),
    #[error("the message is invalid: {0}")]
    Message(#[from] lettre::error::Error),
    #[error("{0}")]
    Smtp(#[from] lettre::transport::smtp::Error),
    #[error("the SMTP server did not accept the mail within {0:?}")]
    Timeout(Duration),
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
        let alerts = &global.alerts;
        let Some(letter) = notification.mail.as_ref() else {
            // A real server or quorum changed without a mail. Forget its last mailed state, so that
            // the next change is not suppressed as a repeat.
            if notification.key.category() == Category::Lvs {
                self.last.remove(&notification.key);
            }
            return None;
        };
        let server = alerts.smtp_server.clone()?;
        if alerts.notification_email.is_empty() {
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
        let router = global.router_id.get(&notification.node).unwrap_or(&notification.node);
        let subject = format!("[{router}] {}", letter.subject);
        let message = match write(&subject, letter, &notification.node, alerts) {
            Ok(message) => message,
            Err(error) => {
                Sink::Mail.failed();
                tracing::error!("can't create the mail `{subject}`: {error}");
                return None;
            }
        };
        let connect = alerts.smtp_connect_timeout_ms;
        Some(Mail {
            subject,
            message,
            server,
            connect_within: connect
                .map_or(CONNECT_WITHIN, |ms| Duration::from_millis(u64::from(ms))),
            helo: alerts.smtp_helo_name.clone(),
            until: Instant::now() + GIVE_UP_AFTER,
        })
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

fn write(
    subject: &str,
    letter: &MailContent,
    node: &str,
    alerts: &Alerts,
) -> Result<Message, MailError> {
    let mailbox = |text: &str| {
        text.parse::<Mailbox>().map_err(|error| MailError::Address(text.to_owned(), error))
    };
    let own = format!("leasehold@{node}");
    let mut message = Message::builder()
        .from(mailbox(alerts.notification_email_from.as_deref().unwrap_or(&own))?)
        .subject(subject)
        .header(ContentType::TEXT_PLAIN)
        .raw_header(HeaderValue::new(
            HeaderName::new_from_ascii_str("X-Mailer"),
            "Leasehold".to_owned(),
        ));
    for to in &alerts.notification_email {
        message = message.to(mailbox(to)?);
    }
    Ok(message.body(letter.body.clone())?)
}

/// Delivers the queued mails in order, until the queue is closed and empty.
///
/// A stopping daemon waits for this function. So once the queue is closed, each mail is tried only
/// once, and the remaining mails are dropped if the relay does not respond.
pub(super) async fn run(mails: Arc<Queue<Mail>>) {
    while let Some(mail) = mails.pop().await {
        for pause in RETRY.delays() {
            let Some(sent) = mails.run_unless_closed(deliver(&mail)).await else {
                tracing::warn!(
                    "the mail `{}` was not sent: the daemon is stopping and the SMTP server did \
                     not reply in time",
                    mail.subject
                );
                return;
            };
            let Err(error) = sent else { break };
            let refused = matches!(&error, MailError::Smtp(error) if error.is_permanent());
            if refused || mails.is_closed() || Instant::now() + pause > mail.until {
                Sink::Mail.failed();
                tracing::warn!("the mail `{}` was not sent: {error}", mail.subject);
                break;
            }
            tracing::debug!(%error, "retrying the mail `{}` in {pause:?}", mail.subject);
            mails.sleep(pause).await;
        }
    }
}

async fn deliver(mail: &Mail) -> Result<(), MailError> {
    let (host, port) = match &mail.server {
        SmtpServer::Address(address) => (address.ip().to_string(), address.port()),
        SmtpServer::Name { host, port } => (host.clone(), *port),
    };
    let mut builder = AsyncSmtpTransport::<Tokio1Executor>::builder_dangerous(host)
        .port(port)
        .timeout(Some(mail.connect_within));
    if let Some(helo) = &mail.helo {
        builder = builder.hello_name(ClientId::Domain(helo.clone()));
    }
    let limit = mail.connect_within * STEPS;
    let sent = tokio::time::timeout(limit, builder.build().send(mail.message.clone())).await;
    sent.map_err(|_| MailError::Timeout(limit))??;
    Ok(())
}
