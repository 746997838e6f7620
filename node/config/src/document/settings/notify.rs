//! Notification: the scripts of instances and sync groups, and `[global.alerts]`.

use leasehold_model::{Alerts, Notify, Script, SmtpServer};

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
        /// Runs on removal from the configuration.
        notify_deleted: script().optional(),
        /// Runs when the holder hears an advert of lower priority from outside the cluster.
        notify_master_rx_lower_pri: script().optional(),
        /// Notifies of changes of priority too.
        notify_priority_changes: boolean().or("false"),
        /// Sends mail on changes of state.
        smtp_alert: boolean().or("inherited"),
    }
}

pub(super) fn alerts() -> Settings<Alerts> {
    settings! { Alerts::default();
        /// The user of scripts that name none.
        script_user: text().or("`keepalived_script`, or else nobody").alias("script_user"),
        /// The group of scripts that name no user.
        script_group: text().or("the user's"),
        /// The path of a pipe that every change is written to.
        notify_fifo: text().optional().alias("notify_fifo"),
        /// Started with the path of `notify_fifo` as its last argument.
        notify_fifo_script: script().optional().alias("notify_fifo_script"),
        /// A pipe for changes of instances and sync groups only. It must not be `notify_fifo`.
        vrrp_notify_fifo: text().optional().alias("vrrp_notify_fifo"),
        /// Started with the path of `vrrp_notify_fifo` as its last argument.
        vrrp_notify_fifo_script: script().optional().alias("vrrp_notify_fifo_script"),
        /// A pipe for changes of real servers and quorums only. It may be `vrrp_notify_fifo`, but
        /// not `notify_fifo`.
        lvs_notify_fifo: text().optional().alias("lvs_notify_fifo"),
        /// Started with the path of `lvs_notify_fifo` as its last argument.
        lvs_notify_fifo_script: script().optional().alias("lvs_notify_fifo_script"),
        /// The recipients of mail. Mail needs `smtp_server` too.
        notification_email: set(text()).alias("notification_email"),
        /// The sender of mail.
        notification_email_from:
            text().or("`leasehold@` and the director's name").alias("notification_email_from"),
        /// `"HOST:PORT"`, or `"HOST"` for port 25.
        smtp_server: relay().optional().alias("smtp_server"),
        /// How long to wait for the mail relay.
        smtp_connect_timeout_ms: number(1..=3_600_000).or("30000").alias("smtp_connect_timeout"),
        /// The name in the greeting to the mail relay.
        smtp_helo_name: text().or("the node's name").alias("smtp_helo_name"),
        /// The default `smtp_alert` of instances and sync groups.
        smtp_alert: boolean().alias("smtp_alert").alias("smtp_alert_vrrp"),
        /// The default `smtp_alert` of real servers and virtual servers.
        smtp_alert_checker:
            boolean().or("real servers true, virtual servers false").alias("smtp_alert_checker"),
        /// Sends no mail on entering the FAULT state.
        no_email_faults: boolean().alias("no_email_faults"),
        /// `http://` URLs. Each gets a POST of every change, in JSON.
        webhook: set(text()),
    }
}

/// A command line, or a table that also names who runs it.
pub(super) fn script() -> Codec<Script> {
    let long = settings! { command(String::new());
        /// The program and its arguments.
        command: text().essential(),
        /// The user that runs it.
        user: text().or("`script_user`"),
        /// The group that runs it.
        group: text().or("that of `user`, or else `script_group`"),
    };
    let short = from_str("a command").short_for(command, |script| script.command.clone());
    either(short, long.short_table("a script", Short::Value("command")))
}

pub(super) fn command(command: String) -> Script {
    Script { command, user: None, group: None }
}

fn relay() -> Codec<SmtpServer> {
    let hint = "HOST or HOST:PORT, such as \"mail.example.org:25\" or \"[fd00::1]:25\"";
    formatted("mail relay", hint, mail::server, |server| Some(mail::write_server(server)))
}
