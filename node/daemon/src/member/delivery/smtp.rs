//! Sends a mail through the relay, with TLS and a login if those are configured.

use std::collections::BTreeSet;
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
    limits: Limits,
    /// The recipients who have the mail already.
    pub(crate) reached: BTreeSet<String>,
    pub(crate) settings: Alerts,
}

struct Limits {
    connect: Duration,
    /// For all steps before the message.
    submit: Duration,
    /// For the reply to the message.
    reply: Duration,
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
        let step =
            Duration::from_millis(settings.smtp_connect_timeout_ms.unwrap_or(STEP_MS).into());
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
            limits: Limits { connect: step, submit: step * STEPS, reply: step },
            reached: BTreeSet::new(),
            settings,
        })
    }

    /// Gives up early on a relay that is out of reach, since another member may reach it.
    pub(crate) fn urgent(self, progress: &Progress) -> Self {
        let submit = self.limits.submit.min(HAND_OVER_WITHIN);
        let limits = Limits { connect: ROUND_TRIP, submit, reply: progress.reply_within() };
        Self { limits, reached: progress.reached.clone(), ..self }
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

    fn outcome(&self, Recipients { accepted, mut failed }: Recipients) -> anyhow::Result<()> {
        // If a later attempt can help anybody, that is the error.
        failed.sort_by_key(|(_, error)| !error.is::<Refused>());
        let names = Vec::from_iter(failed.iter().map(|(to, _)| to.as_str())).join(", ");
        let Some((_, error)) = failed.pop() else { return Ok(()) };
        if accepted.is_empty() && self.reached.is_empty() {
            return Err(error);
        }
        let is_final = error.is::<Refused>();
        let why = format!("{names}: {error:#}");
        Err(PartlySent { reached: accepted, is_final, why }.into())
    }
}

fn mailbox(text: &str) -> anyhow::Result<Mailbox> {
    text.parse().with_context(|| format!("`{text}` is not a valid mail address"))
}

impl Delivery {
    pub(crate) async fn mail(&self, mail: &Mail) -> anyhow::Result<()> {
        let (host, port) =
            mail.settings.smtp_server.as_ref().context("smtp_server is not set")?.host_and_port();
        let Limits { submit: limit, reply: reply_within, .. } = mail.limits;
        let host_name = self.host_name.get().await;
        let send = async {
            let submitted = timeout(limit, self.submit(mail, (&host, port), host_name)).await;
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
        server: (&str, u16),
        host_name: Option<String>,
    ) -> anyhow::Result<(Relay, Recipients)> {
        let message = mail.message(host_name.as_deref())?;
        let mut relay = self.greet(mail, server, host_name).await?;
        relay.begin(&message).await?;
        let mut recipients = Recipients::default();
        for (to, mailbox) in mail.recipients.iter().filter(|(to, _)| !mail.reached.contains(to)) {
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
        let settings = &mail.settings;
        let addresses = self.client.resolve(host, port).await?;
        let stream = timeout(mail.limits.connect, self.client.connect(&addresses)).await;
        let stream = stream.ok().context("the connection timed out")??;
        // A host without a full name gives its address (RFC 5321, 4.1.4).
        let hello = match (settings.smtp_helo_name.clone().or(host_name), stream.local_addr()?.ip())
        {
            (Some(name), _) => ClientId::Domain(name),
            (None, IpAddr::V4(address)) => ClientId::Ipv4(address),
            (None, IpAddr::V6(address)) => ClientId::Ipv6(address),
        };
        let mut relay = Relay::over(stream);
        let mode = settings.smtp_encryption();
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

    /// Who has got the mail, and whether another attempt is useless. `replies` are those to the
    /// recipients a, b and c, or 0 for a recipient who has the mail already.
    fn outcome(replies: [u16; 3]) -> (Option<String>, bool) {
        let (mut global, mut progress, mut recipients) =
            (Global::default(), Progress::default(), Recipients::default());
        for (name, reply) in ["a", "b", "c"].into_iter().zip(replies) {
            let to = format!("{name}@example.org");
            global.alerts.notification_email.push(to.clone());
            match reply {
                0 => drop(progress.reached.insert(to)),
                250 => recipients.accepted.push(to),
                450 => recipients.failed.push((to, anyhow!("later"))),
                _ => recipients.failed.push((to, Refused("never".to_owned()).into())),
            }
        }
        let mail = Mail::new("", "", "ds1", &global).unwrap().urgent(&progress);
        let error = mail.outcome(recipients).unwrap_err();
        let reached = error.downcast_ref::<PartlySent>().map(|sent| sent.reached.concat());
        (reached.map(|all| all.replace("@example.org", "")), Refused::is_in(&error))
    }

    #[test]
    fn a_mail_is_tried_again_only_if_some_recipient_is_deferred() {
        assert_eq!(outcome([250, 450, 550]), (Some("a".to_owned()), false));
        assert_eq!(outcome([0, 250, 550]), (Some("b".to_owned()), true));
        assert_eq!(outcome([550, 450, 550]), (None, false));
        assert_eq!(outcome([550; 3]), (None, true));
    }
}
