//! Notification settings: scripts, FIFOs, mail and webhooks.

use std::net::{IpAddr, SocketAddr};
use std::time::Duration;

use serde::{Deserialize, Serialize};

use crate::secret::SecretUrl;
use crate::virtual_server::Script;

/// The notifications that a director sends when an instance or sync group changes state.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub struct Notify {
    /// Runs on every state change, after the script for the specific state.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub notify: Option<Script>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub notify_master: Option<Script>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub notify_backup: Option<Script>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub notify_fault: Option<Script>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub notify_stop: Option<Script>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub notify_deleted: Option<Script>,
    /// Runs when the holder receives an advert of lower priority from outside the cluster.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub notify_master_rx_lower_pri: Option<Script>,
    /// Also notify when the effective priority changes.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub notify_priority_changes: Option<bool>,
    /// Send mail on state changes. Default: [`Alerts::smtp_alert`].
    #[serde(skip_serializing_if = "Option::is_none")]
    pub smtp_alert: Option<bool>,
}

/// A script with its keyword.
type Named<T> = (&'static str, T);

impl Notify {
    /// All script fields with their keywords.
    #[must_use]
    pub fn scripts(&self) -> [Named<&Option<Script>>; 7] {
        [
            ("notify", &self.notify),
            ("notify_master", &self.notify_master),
            ("notify_backup", &self.notify_backup),
            ("notify_fault", &self.notify_fault),
            ("notify_stop", &self.notify_stop),
            ("notify_deleted", &self.notify_deleted),
            ("notify_master_rx_lower_pri", &self.notify_master_rx_lower_pri),
        ]
    }

    /// The fields of [`Self::scripts`], mutable and in the same order.
    pub fn scripts_mut(&mut self) -> [&mut Option<Script>; 7] {
        [
            &mut self.notify,
            &mut self.notify_master,
            &mut self.notify_backup,
            &mut self.notify_fault,
            &mut self.notify_stop,
            &mut self.notify_deleted,
            &mut self.notify_master_rx_lower_pri,
        ]
    }

    /// Fills the unset fields from `other`.
    #[must_use]
    pub fn or(mut self, other: &Self) -> Self {
        for (own, (_, other)) in self.scripts_mut().into_iter().zip(other.scripts()) {
            if own.is_none() {
                own.clone_from(other);
            }
        }
        self.notify_priority_changes =
            self.notify_priority_changes.or(other.notify_priority_changes);
        self.smtp_alert = self.smtp_alert.or(other.smtp_alert);
        self
    }
}

/// Cluster-wide notification settings.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub struct Alerts {
    /// The user that scripts run as. Default: `keepalived_script` if it exists, otherwise `nobody`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub script_user: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub script_group: Option<String>,
    /// Variables for all scripts: `NAME` for the daemon's value, or `NAME=VALUE`.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub script_environment: Vec<String>,
    /// A notify script is killed after this time. Default: [`Self::NOTIFY_TIMEOUT_MS`].
    #[serde(skip_serializing_if = "Option::is_none")]
    pub notify_timeout_ms: Option<u32>,
    /// A named pipe that every change is written to, one line each.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub notify_fifo: Option<String>,
    /// A script that is started with the path of `notify_fifo` as its last argument.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub notify_fifo_script: Option<Script>,
    /// Like `notify_fifo`, for instances and sync groups only.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub vrrp_notify_fifo: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub vrrp_notify_fifo_script: Option<Script>,
    /// Like `notify_fifo`, for real servers and quorums only.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub lvs_notify_fifo: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub lvs_notify_fifo_script: Option<Script>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub notification_email: Vec<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub notification_email_from: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub smtp_server: Option<SmtpServer>,
    /// Default: 30000.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub smtp_connect_timeout_ms: Option<u32>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub smtp_helo_name: Option<String>,
    /// The default of `smtp_alert` for instances and sync groups.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub smtp_alert: bool,
    /// The default of `smtp_alert` for real and virtual servers. If `None`, it is on for real
    /// servers and off for virtual servers.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub smtp_alert_checker: Option<bool>,
    /// Send no mail about the FAULT state.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub no_email_faults: bool,
    /// URLs that receive every change as a JSON POST.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub webhook: Vec<SecretUrl>,
    /// Default: [`Self::smtp_encryption`].
    #[serde(skip_serializing_if = "Option::is_none")]
    pub smtp_tls: Option<SmtpTls>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub smtp_user: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub smtp_password_file: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub slack: Option<SecretUrl>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub ntfy: Option<SecretUrl>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub alertmanager: Vec<SecretUrl>,
    /// Runs for each alert of the verdict.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub alert_script: Option<Script>,
    /// Default: [`Self::ALERT_DELAY_MS`].
    #[serde(skip_serializing_if = "Option::is_none")]
    pub alert_delay_ms: Option<u32>,
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub no_email_alerts: bool,
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub webhook_alerts: bool,
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub fifo_alerts: bool,
}

impl Alerts {
    pub const NOTIFY_TIMEOUT_MS: u32 = 30_000;
    pub const ALERT_DELAY_MS: u32 = 10_000;

    #[must_use]
    pub fn can_mail(&self) -> bool {
        !self.notification_email.is_empty() && self.smtp_server.is_some()
    }

    /// A password is never sent unencrypted.
    #[must_use]
    pub fn smtp_encryption(&self) -> Option<SmtpTls> {
        self.smtp_tls.or(self.smtp_user.as_ref().map(|_| SmtpTls::Starttls))
    }

    /// The names of the settings in use that concern alerts or secure mail. Neither keepalived nor
    /// a format before 10 has them.
    pub fn alert_settings_in_use(&self) -> impl Iterator<Item = &'static str> {
        let all = [
            ("smtp_tls", self.smtp_tls.is_some()),
            ("smtp_user", self.smtp_user.is_some()),
            ("smtp_password_file", self.smtp_password_file.is_some()),
            ("slack", self.slack.is_some()),
            ("ntfy", self.ntfy.is_some()),
            ("alert_script", self.alert_script.is_some()),
            ("alert_delay_ms", self.alert_delay_ms.is_some()),
            ("alertmanager", !self.alertmanager.is_empty()),
            ("no_email_alerts", self.no_email_alerts),
            ("webhook_alerts", self.webhook_alerts),
            ("fifo_alerts", self.fifo_alerts),
        ];
        all.into_iter().filter_map(|(name, is_set)| is_set.then_some(name))
    }

    /// Only the settings that every script depends on: user, group and environment.
    #[must_use]
    pub fn of_scripts(&self) -> Self {
        Self {
            script_user: self.script_user.clone(),
            script_group: self.script_group.clone(),
            script_environment: self.script_environment.clone(),
            ..Self::default()
        }
    }

    /// The time after which a notify, quorum or alert script is killed.
    #[must_use]
    pub fn notify_timeout(&self) -> Duration {
        Duration::from_millis(self.notify_timeout_ms.unwrap_or(Self::NOTIFY_TIMEOUT_MS).into())
    }
}

/// How a connection to the mail relay is encrypted (RFC 8314).
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum SmtpTls {
    Starttls,
    Implicit,
}

/// A mail relay.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum SmtpServer {
    Address(SocketAddr),
    Name { host: String, port: u16 },
}

impl SmtpServer {
    /// The standard SMTP port (RFC 5321, 4.5.4.2).
    pub const PORT: u16 = 25;

    #[must_use]
    pub fn host_and_port(&self) -> (String, u16) {
        match self {
            Self::Address(address) => (address.ip().to_string(), address.port()),
            Self::Name { host, port } => (host.clone(), *port),
        }
    }

    #[must_use]
    pub fn new(host: &str, port: u16) -> Self {
        match host.parse::<IpAddr>() {
            Ok(address) => Self::Address(SocketAddr::new(address, port)),
            Err(_) => Self::Name { host: host.to_owned(), port },
        }
    }
}
