//! Notification: the scripts of instances and sync groups, and `[global.alerts]`.

use leasehold_model::{Alerts, Notify, Script, SmtpServer, SmtpTls};

use crate::document::codec::*;
use crate::document::mail;

pub(super) fn notify() -> Settings<Notify> {
    settings! { Notify::default();
        /// Runs on every change of state, after the script for that state.
        notify: script().optional(),
        /// Runs on entering the MASTER state.
        notify_master: script().optional(),
        /// Runs on entering the BACKUP state.
        notify_backup: script().optional(),
        /// Runs on entering the FAULT state.
        notify_fault: script().optional(),
        /// Runs when the daemon stops.
        notify_stop: script().optional(),
        /// Runs when the instance or sync group is removed from the configuration.
        notify_deleted: script().optional(),
        /// Runs when the holder receives an advert of lower priority from outside the cluster.
        notify_master_rx_lower_pri: script().optional(),
        /// Also sends notifications when the priority changes.
        notify_priority_changes: boolean().or("false"),
        /// Sends mail on changes of state.
        smtp_alert: boolean().or("inherited"),
    }
}

pub(super) fn alerts() -> Settings<Alerts> {
    settings! { Alerts::default();
        /// The default user of scripts.
        script_user: text().or("`keepalived_script`, or else nobody").alias("script_user"),
        /// The default group of scripts. It applies only to scripts without their own `user`.
        script_group: text().or("the user's"),
        /// Variables for all scripts, which do not inherit the daemon's environment. `"NAME"` passes
        /// the daemon's value on, and `"NAME=VALUE"` sets a value.
        script_environment: set(text()),
        /// The time after which a notify or quorum script is killed. Later scripts of the same
        /// instance, group or server wait meanwhile.
        notify_timeout_ms: number(1..=3_600_000).or("30000"),
        /// The path of a FIFO that every state change is written to.
        notify_fifo: text().optional().alias("notify_fifo"),
        /// A program that is started with the path of `notify_fifo` as its last argument.
        notify_fifo_script: script().optional().alias("notify_fifo_script"),
        /// A FIFO for changes of instances and sync groups only. Its path must differ from
        /// `notify_fifo`.
        vrrp_notify_fifo: text().optional().alias("vrrp_notify_fifo"),
        /// A program that is started with the path of `vrrp_notify_fifo` as its last argument.
        vrrp_notify_fifo_script: script().optional().alias("vrrp_notify_fifo_script"),
        /// A FIFO for changes of real servers and quorums only. Its path may equal
        /// `vrrp_notify_fifo`, but must differ from `notify_fifo`.
        lvs_notify_fifo: text().optional().alias("lvs_notify_fifo"),
        /// A program that is started with the path of `lvs_notify_fifo` as its last argument.
        lvs_notify_fifo_script: script().optional().alias("lvs_notify_fifo_script"),
        /// The recipients of mail. Mail needs `smtp_server` too.
        notification_email: set(text()).alias("notification_email"),
        /// The sender of mail.
        notification_email_from:
            text().or("`leasehold@` and the host's full name").alias("notification_email_from"),
        /// The mail relay: `"HOST:PORT"`, or `"HOST"` for port 25.
        smtp_server: relay().optional().alias("smtp_server"),
        /// Encrypts mail, and verifies the relay's certificate. Port 587 usually needs `starttls`,
        /// and port 465 `implicit`.
        smtp_tls: choice([("starttls", SmtpTls::Starttls), ("implicit", SmtpTls::Implicit)])
            .or("`starttls` with `smtp_user`, or else no encryption"),
        /// The name with which to log in at the mail relay.
        smtp_user: text().optional(),
        /// A file on each host that holds the password of `smtp_user`.
        smtp_password_file: text().optional(),
        /// How long to wait for the mail relay.
        smtp_connect_timeout_ms: number(1..=3_600_000).or("30000").alias("smtp_connect_timeout"),
        /// The host name that is sent in the HELO command to the mail relay.
        smtp_helo_name: text().or("the host's full name, or else its address").alias("smtp_helo_name"),
        /// The default `smtp_alert` of instances and sync groups.
        smtp_alert: boolean().alias("smtp_alert").alias("smtp_alert_vrrp"),
        /// The default `smtp_alert` of real servers and virtual servers.
        smtp_alert_checker: boolean()
            .or("true for real servers, false for virtual servers")
            .alias("smtp_alert_checker"),
        /// Sends no mail on entering the FAULT state.
        no_email_faults: boolean().alias("no_email_faults"),
        /// Sends no mail when the cluster's health changes.
        no_email_alerts: boolean(),
        /// HTTP or HTTPS URLs. Every state change is sent to each URL as a JSON POST request. A
        /// `user:password@` is sent as basic authorization. `"file:PATH"` reads the URL from a file
        /// on each host.
        webhook: set(super::secret_url()),
        /// Also sends alerts of the cluster's health to each `webhook`.
        webhook_alerts: boolean(),
        /// Also writes alerts of the cluster's health to `notify_fifo`.
        fifo_alerts: boolean(),
        /// Runs on one director for each alert of the cluster's health.
        alert_script: script().optional(),
        /// The URL of a Slack incoming webhook that gets alerts, or `"file:PATH"`.
        slack: super::secret_url().optional(),
        /// The URL of an ntfy topic that gets alerts, or `"file:PATH"`.
        ntfy: super::secret_url().optional(),
        /// The base URLs of the Alertmanagers that get alerts. Each can be `"file:PATH"`.
        alertmanager: set(super::secret_url()),
        /// How long a fault must last before an alert is sent.
        alert_delay_ms: number(1000..=3_600_000).or("10000"),
    }
}

/// A command line, or a table that also gives the user and group.
pub(super) fn script() -> Codec<Script> {
    let long = settings! { command(String::new());
        /// The program and its arguments.
        command: text().essential(),
        /// The user that runs the command.
        user: text().or("`script_user`"),
        /// The group that runs the command.
        group: text().or("the group of `user`, or else `script_group`"),
    };
    let short = from_str("a command").short_for(command, |script| script.command.clone());
    either(short, long.short_table("a script", Short::Value("command")))
}

pub(super) fn command(command: String) -> Script {
    Script { command, user: None, group: None }
}

fn relay() -> Codec<SmtpServer> {
    let hint = "expected HOST or HOST:PORT, such as \"mail.example.org:25\" or \"[fd00::1]:25\"";
    formatted("mail relay", hint, mail::server, |server| Some(mail::write_server(server)))
}
