//! Sends a mail through the relay, with TLS and a login if those are configured.

use std::net::IpAddr;
use std::time::{Duration, SystemTime};

use anyhow::{Context, anyhow};
use leasehold_model::{Alerts, Global, SmtpTls};
use leasehold_node_core::observability::alerts::{HAND_OVER_WITHIN, Progress};
use lettre::Message;
use lettre::message::Mailbox;
use lettre::message::header::{ContentType, HeaderName, HeaderValue};
use lettre::transport::smtp::extension::ClientId;
use tokio::time::timeout;

use super::relay::Relay;
use super::{Delivery, PartlySent, Refused, Unanswered, read_secret};

/// The default for `smtp_connect_timeout_ms`, as in keepalived.
const STEP_MS: u32 = 30_000;

/// The number of steps before the message: name lookup, connection, server banner, EHLO, MAIL, RCPT
/// and DATA. keepalived applies `smtp_connect_timeout` to each step. Leasehold limits them together
/// to that timeout times their number.
const STEPS: u32 = 7;

/// The limit for the reply to QUIT, and for an urgent mail's TCP handshake.
const ROUND_TRIP: Duration = Duration::from_secs(3);

/// A mail, and the settings for delivering it.
pub(crate) struct Mail {
    pub(crate) subject: String,
    body: String,
    node: String,
    from: Option<Mailbox>,
    /// Each with its text in `notification_email`.
    recipients: Vec<(String, Mailbox)>,
    /// Some providers refuse a mail without an id.
    id: u128,
    date: SystemTime,
    /// Set if the mail is an alert.
    urgent: Option<Progress>,
    pub(crate) settings: Alerts,
}

/// The relay's replies to the recipients of a mail.
#[derive(Default)]
struct Recipients {
    accepted: Vec<String>,
    failed: Vec<(String, anyhow::Error)>,
}

impl Mail {
    /// The subject gets the `router_id` of `node` as a prefix, as with keepalived.
    pub(crate) fn new(
        subject: &str,
        body: &str,
        node: &str,
        global: &Global,
    ) -> anyhow::Result<Self> {
        let router = global.router_id.get(node).map_or(node, String::as_str);
        let settings = global.alerts.clone();
        let recipients =
            settings.notification_email.iter().map(|to| Ok((to.clone(), mailbox(to)?)));
        Ok(Self {
            subject: format!("[{router}] {subject}"),
            body: body.to_owned(),
            node: node.to_owned(),
            from: settings.notification_email_from.as_deref().map(mailbox).transpose()?,
            recipients: recipients.collect::<anyhow::Result<_>>()?,
            id: rand::random(),
            date: SystemTime::now(),
            urgent: None,
            settings,
        })
    }

    /// Gives up early on a relay that is out of reach, since another member may reach it.
    pub(crate) fn urgent(self, progress: &Progress) -> Self {
        Self { urgent: Some(progress.clone()), ..self }
    }

    fn message(&self, host_name: Option<&str>) -> anyhow::Result<Message> {
        let default = || mailbox(&format!("leasehold@{}", host_name.unwrap_or(&self.node)));
        let from = self.from.clone().map_or_else(default, Ok)?;
        let mailer =
            HeaderValue::new(HeaderName::new_from_ascii_str("X-Mailer"), "Leasehold".to_owned());
        let message = Message::builder()
            .message_id(Some(format!("<{:032x}@{}>", self.id, from.email.domain())))
            .from(from)
            .date(self.date)
            .subject(&self.subject)
            .header(ContentType::TEXT_PLAIN)
            .raw_header(mailer);
        let message = self.recipients.iter().fold(message, |all, (_, to)| all.to(to.clone()));
        Ok(message.body(self.body.clone())?)
    }

    /// The limits for the connection, for all steps before the message, and for the reply to that.
    fn limits(&self) -> [Duration; 3] {
        let step = self.settings.smtp_connect_timeout_ms.unwrap_or(STEP_MS);
        let step = Duration::from_millis(step.into());
        match &self.urgent {
            Some(progress) => {
                [ROUND_TRIP, HAND_OVER_WITHIN.min(step * STEPS), progress.reply_within()]
            }
            None => [step, step * STEPS, step],
        }
    }

    fn is_settled(&self, to: &str) -> bool {
        self.urgent.as_ref().is_some_and(|progress| progress.settled_recipients.contains(to))
    }

    fn outcome(&self, Recipients { accepted, mut failed }: Recipients) -> anyhow::Result<()> {
        // If a later attempt can help anybody, that is the error.
        failed.sort_by_key(|(_, error)| !error.is::<Refused>());
        let is_refused = |(_, error): &&(String, anyhow::Error)| error.is::<Refused>();
        let refused = Vec::from_iter(failed.iter().filter(is_refused).map(|(to, _)| to.clone()));
        let names = Vec::from_iter(failed.iter().map(|(to, _)| to.as_str())).join(", ");
        let Some((_, error)) = failed.pop() else { return Ok(()) };
        if accepted.is_empty() && !self.recipients.iter().any(|(to, _)| self.is_settled(to)) {
            return Err(error);
        }
        let settled = accepted.into_iter().chain(refused).collect();
        Err(PartlySent { settled, why: format!("{names}: {error:#}") }.into())
    }
}

fn mailbox(text: &str) -> anyhow::Result<Mailbox> {
    text.parse().with_context(|| format!("`{text}` is not a valid mail address"))
}

impl Delivery {
    pub(crate) async fn mail(&self, mail: &Mail) -> anyhow::Result<()> {
        let (host, port) =
            mail.settings.smtp_server.as_ref().context("smtp_server is not set")?.host_and_port();
        let [_, limit, reply_within] = mail.limits();
        let send = async {
            let submitted = timeout(limit, self.submit(mail, &host, port)).await;
            let (mut relay, recipients) =
                submitted.map_err(|_| anyhow!("it did not accept the mail within {limit:?}"))??;
            if !recipients.accepted.is_empty() {
                let reply = timeout(reply_within, relay.read_acceptance()).await;
                reply.map_err(|_| Unanswered(reply_within))??;
            }
            // The relay has the mail, whatever it replies.
            let _ = timeout(ROUND_TRIP, relay.quit()).await;
            mail.outcome(recipients)
        };
        send.await.with_context(|| format!("the relay {host}, port {port}"))
    }

    async fn submit(
        &self,
        mail: &Mail,
        host: &str,
        port: u16,
    ) -> anyhow::Result<(Relay, Recipients)> {
        let host_name = self.host_name.get().await;
        let message = mail.message(host_name.as_deref())?;
        let mut relay = self.greet(mail, (host, port), host_name).await?;
        relay.begin(&message).await?;
        let mut recipients = Recipients::default();
        for (to, mailbox) in mail.recipients.iter().filter(|(to, _)| !mail.is_settled(to)) {
            match relay.add_recipient(&mailbox.email).await {
                Ok(()) => recipients.accepted.push(to.clone()),
                Err(error) => recipients.failed.push((to.clone(), error)),
            }
        }
        if !recipients.accepted.is_empty() {
            relay.write_text(&message).await?;
        }
        Ok((relay, recipients))
    }

    /// Connects, and logs in.
    async fn greet(
        &self,
        mail: &Mail,
        (host, port): (&str, u16),
        host_name: Option<String>,
    ) -> anyhow::Result<Relay> {
        let (settings, [connect_within, ..]) = (&mail.settings, mail.limits());
        let addresses = self.client.resolve(host, port).await?;
        let stream = timeout(connect_within, self.client.connect(&addresses)).await;
        let stream = stream.ok().context("the connection timed out")??;
        // A host without a full name gives its address (RFC 5321, 4.1.4).
        let hello = match (settings.smtp_helo_name.clone().or(host_name), stream.local_addr()?.ip())
        {
            (Some(name), _) => ClientId::Domain(name),
            (None, IpAddr::V4(address)) => ClientId::Ipv4(address),
            (None, IpAddr::V6(address)) => ClientId::Ipv6(address),
        };
        let (mut relay, mode) = (Relay::over(stream), settings.smtp_encryption());
        if mode == Some(SmtpTls::Implicit) {
            relay = relay.encrypt(&self.client, host).await?;
        }
        relay.read_banner().await?;
        relay.hello(&hello).await?;
        if mode == Some(SmtpTls::Starttls) {
            relay.ask_for_tls().await?;
            relay = relay.encrypt(&self.client, host).await?;
            relay.hello(&hello).await?;
        }
        if let (Some(user), Some(file)) = (&settings.smtp_user, &settings.smtp_password_file) {
            relay.log_in(user, &read_secret(file).await?).await?;
        }
        Ok(relay)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The settled recipients, or whether the whole mail is refused. `replies` are those to the
    /// recipients a, b and c, or 0 for a recipient who is settled already.
    fn outcome(replies: [u16; 3]) -> Result<String, bool> {
        let (mut global, mut progress, mut recipients) =
            (Global::default(), Progress::default(), Recipients::default());
        for (name, reply) in ["a", "b", "c"].into_iter().zip(replies) {
            let to = format!("{name}@example.org");
            global.alerts.notification_email.push(to.clone());
            match reply {
                0 => drop(progress.settled_recipients.insert(to)),
                250 => recipients.accepted.push(to),
                450 => recipients.failed.push((to, anyhow!("later"))),
                _ => recipients.failed.push((to, Refused("never".to_owned()).into())),
            }
        }
        let mail = Mail::new("", "", "ds1", &global).unwrap().urgent(&progress);
        match mail.outcome(recipients).unwrap_err().downcast::<PartlySent>() {
            Ok(sent) => Ok(sent.settled.iter().map(|to| &to[..1]).collect()),
            Err(error) => Err(error.is::<Refused>()),
        }
    }

    #[test]
    fn only_a_deferred_recipient_is_left_for_later() {
        assert_eq!(outcome([250, 450, 550]), Ok("ac".to_owned()));
        assert_eq!(outcome([0, 450, 550]), Ok("c".to_owned()));
        assert_eq!(outcome([550, 450, 550]), Err(false));
        assert_eq!(outcome([550; 3]), Err(true));
    }
}
