//! Sends a mail through the relay, with TLS and a login if those are configured.

use std::time::Duration;

use anyhow::{Context, anyhow};
use leasehold_dataplane::health::tls_connector;
use leasehold_model::{Alerts, Global, SmtpTls, Trust};
use lettre::Message;
use lettre::message::Mailbox;
use lettre::message::header::{ContentType, HeaderName, HeaderValue};
use lettre::transport::smtp::extension::ClientId;
use tokio::task::spawn_blocking;
use tokio::time::timeout;

use super::relay::Relay;
use super::{Delivery, read_secret};

/// The default for `smtp_connect_timeout_ms`, as in keepalived.
const STEP_MS: u32 = 30_000;

/// The number of steps in a delivery: name lookup, connection, server banner, EHLO, MAIL, RCPT,
/// DATA and the message. keepalived applies `smtp_connect_timeout` to each step. Leasehold limits
/// the whole delivery to that timeout times the number of steps.
const STEPS: u32 = 8;

/// The limit for the reply to QUIT, and for an urgent mail's TCP handshake.
const ROUND_TRIP: Duration = Duration::from_secs(3);

/// A mail, and the settings for delivering it.
pub(crate) struct Mail {
    pub(crate) subject: String,
    message: Message,
    is_urgent: bool,
    pub(crate) settings: Alerts,
}

impl Mail {
    /// The subject gets the `router_id` of `node` as a prefix, as with keepalived.
    pub(crate) fn new(
        subject: &str,
        body: &str,
        node: &str,
        global: &Global,
    ) -> anyhow::Result<Self> {
        let mailbox = |text: &str| {
            text.parse::<Mailbox>().with_context(|| format!("`{text}` is not a valid mail address"))
        };
        let router = global.router_id.get(node).map_or(node, String::as_str);
        let (subject, settings) = (format!("[{router}] {subject}"), global.alerts.clone());
        let from = mailbox(
            settings.notification_email_from.as_deref().unwrap_or(&format!("leasehold@{node}")),
        )?;
        // Some providers refuse a mail without an id.
        let id = format!("<{:032x}@{}>", rand::random::<u128>(), from.email.domain());
        let mailer =
            HeaderValue::new(HeaderName::new_from_ascii_str("X-Mailer"), "Leasehold".to_owned());
        let mut message = Message::builder()
            .from(from)
            .subject(&subject)
            .message_id(Some(id))
            .header(ContentType::TEXT_PLAIN)
            .raw_header(mailer);
        for to in &settings.notification_email {
            message = message.to(mailbox(to)?);
        }
        Ok(Self { subject, message: message.body(body.to_owned())?, is_urgent: false, settings })
    }

    /// Gives up early on a relay that is out of reach, since another member may reach it.
    pub(crate) fn urgent(self) -> Self {
        Self { is_urgent: true, ..self }
    }

    fn step_limit(&self) -> Duration {
        Duration::from_millis(self.settings.smtp_connect_timeout_ms.unwrap_or(STEP_MS).into())
    }
}

impl Delivery {
    pub(crate) async fn mail(&self, mail: &Mail) -> anyhow::Result<()> {
        let (host, port) =
            mail.settings.smtp_server.as_ref().context("smtp_server is not set")?.host_and_port();
        let limit = mail.step_limit() * STEPS;
        let sent = timeout(limit, self.submit(mail, &host, port)).await;
        let sent =
            sent.unwrap_or_else(|_| Err(anyhow!("it did not accept the mail within {limit:?}")));
        let relay = sent.with_context(|| format!("the relay {host}, port {port}"))?;
        // The relay has the mail, whatever it replies.
        let _ = timeout(ROUND_TRIP, relay.quit()).await;
        Ok(())
    }

    async fn submit(&self, mail: &Mail, host: &str, port: u16) -> anyhow::Result<Relay> {
        let Mail { message, settings, is_urgent, .. } = mail;
        let connect_within = if *is_urgent { ROUND_TRIP } else { mail.step_limit() };
        let hello = settings.smtp_helo_name.clone().map(ClientId::Domain).unwrap_or_default();
        let mode = settings.smtp_encryption();
        // This reads the system's certificates.
        let tls = spawn_blocking(move || mode.map(|_| tls_connector(Trust::System)).transpose());
        let mut tls = tls.await??;
        let addresses = self.client.resolve(host, port).await?;
        let stream = timeout(connect_within, self.client.connect(&addresses)).await;
        let mut relay = Relay::over(stream.ok().context("the connection timed out")??);
        if let Some(tls) = tls.take_if(|_| mode == Some(SmtpTls::Implicit)) {
            relay = relay.encrypt(&tls, host).await?;
        }
        relay.read_banner().await?;
        relay.hello(&hello).await?;
        if let Some(tls) = tls {
            relay.ask_for_tls().await?;
            relay = relay.encrypt(&tls, host).await?;
            relay.hello(&hello).await?;
        }
        if let (Some(user), Some(file)) = (&settings.smtp_user, &settings.smtp_password_file) {
            relay.log_in(user, &read_secret(file).await?).await?;
        }
        relay.send(message).await?;
        Ok(relay)
    }
}
