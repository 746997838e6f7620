//! Reads the settings for notify scripts, FIFOs and mail.

use leasehold_model::{Alerts, Notify, SmtpServer};

use super::value::{number, timer};
use super::{Lower, NodeFile, Positions};
use crate::document::mail;
use crate::keepalived::syntax::{Statement, Word};

/// The same limit as in TOML.
const MAX_SMTP_TIMEOUT_MS: u32 = 3_600_000;

/// `smtp_alert`, `smtp_alert_vrrp` and `smtp_alert_checker` as read so far from `global_defs`.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct SmtpAlerts {
    all: Option<bool>,
    vrrp: Option<bool>,
    checks: Option<bool>,
}

impl Lower<'_> {
    /// Reads a notify setting of an instance or sync group; ignores other lines.
    pub(super) fn notify_line(
        &mut self,
        line: &Statement,
        notify: &mut Notify,
        places: &mut Positions,
    ) {
        match line.name() {
            "notify" => notify.notify = self.notify_script(line),
            "notify_master" => notify.notify_master = self.notify_script(line),
            "notify_backup" => notify.notify_backup = self.notify_script(line),
            "notify_fault" => notify.notify_fault = self.notify_script(line),
            "notify_stop" => notify.notify_stop = self.notify_script(line),
            "notify_deleted" if line.arguments.is_empty() => {
                let message = "notify_deleted without a script is ignored: Leasehold reports a \
                     removed instance as FAULT";
                self.report.warn(
                    line.keyword.at,
                    message,
                    "give a script, for example notify_deleted /bin/true",
                );
            }
            "notify_deleted" => notify.notify_deleted = self.notify_script(line),
            "notify_master_rx_lower_pri" => {
                notify.notify_master_rx_lower_pri = self.notify_script(line);
            }
            "notify_priority_changes" => notify.notify_priority_changes = self.switch(line),
            "smtp_alert" => notify.smtp_alert = self.switch(line),
            _ => return,
        }
        places.record(line);
    }

    /// Reads a script, FIFO or mail setting of `global_defs`; ignores other lines.
    pub(super) fn alert_line(
        &mut self,
        line: &Statement,
        alerts: &mut Alerts,
        places: &mut Positions,
    ) {
        match line.name() {
            "notification_email" => self.recipients(line, alerts, places),
            "notification_email_from" => {
                let word = self.argument(line);
                alerts.notification_email_from = word.and_then(|word| self.mail_address(word));
            }
            "smtp_server" => alerts.smtp_server = self.smtp_server(line),
            "smtp_connect_timeout" if self.is_zero_for_one(line) => {
                alerts.smtp_connect_timeout_ms = Some(1000);
            }
            "smtp_connect_timeout" => {
                let read = timer(1, MAX_SMTP_TIMEOUT_MS);
                alerts.smtp_connect_timeout_ms = self.value(line, "0.001 to 3600 seconds", read);
            }
            "smtp_helo_name" => alerts.smtp_helo_name = self.text(line),
            "no_email_faults" => alerts.no_email_faults = self.is_on(line),
            "script_user" => {
                if let Some((user, group)) = self.user(line) {
                    (alerts.script_user, alerts.script_group) = (Some(user), group);
                }
            }
            "notify_fifo" => alerts.notify_fifo = self.text(line),
            "notify_fifo_script" => alerts.notify_fifo_script = self.notify_script(line),
            "vrrp_notify_fifo" => alerts.vrrp_notify_fifo = self.text(line),
            "vrrp_notify_fifo_script" => alerts.vrrp_notify_fifo_script = self.notify_script(line),
            "lvs_notify_fifo" => alerts.lvs_notify_fifo = self.text(line),
            "lvs_notify_fifo_script" => alerts.lvs_notify_fifo_script = self.notify_script(line),
            _ => return,
        }
        places.record(line);
    }

    /// Reads an `smtp_alert*` line of `global_defs`; ignores other lines. `smtp_alert_vrrp` and
    /// `smtp_alert_checker` override `smtp_alert`, whatever the order of the lines. See
    /// keepalived's `vrrp_complete_instance` in `vrrp.c` and `validate_check_config` in
    /// `check_data.c`.
    pub(super) fn smtp_alert_line(&mut self, line: &Statement, file: &mut NodeFile) {
        let name = line.name();
        let (slot, settings): (_, &[&str]) = match name {
            "smtp_alert" => (&mut file.smtp_alerts.all, &["smtp_alert", "smtp_alert_checker"]),
            "smtp_alert_vrrp" => (&mut file.smtp_alerts.vrrp, &["smtp_alert"]),
            "smtp_alert_checker" => (&mut file.smtp_alerts.checks, &["smtp_alert_checker"]),
            _ => return,
        };
        *slot = self.switch(line);
        let SmtpAlerts { all, vrrp, checks } = file.smtp_alerts;
        file.global.alerts.smtp_alert = vrrp.or(all).unwrap_or(false);
        file.global.alerts.smtp_alert_checker = checks.or(all);
        for setting in settings {
            file.places.add(*setting, line.keyword.at);
        }
    }

    /// Handles FIFOs that share a path, in the same way as keepalived (`init_global_data` in
    /// `global_data.c`). A VRRP or LVS FIFO with the path of `notify_fifo` is dropped. If the VRRP
    /// and LVS FIFOs share a path, only the VRRP script reads it.
    pub(super) fn resolve_shared_fifos(&mut self, file: &mut NodeFile) {
        let place = |name: &str| file.places.find(name).unwrap_or(file.at);
        let Alerts {
            notify_fifo: all,
            vrrp_notify_fifo: vrrp,
            vrrp_notify_fifo_script: vrrp_script,
            lvs_notify_fifo: lvs,
            lvs_notify_fifo_script: lvs_script,
            ..
        } = &mut file.global.alerts;
        let narrower = [
            ("vrrp_notify_fifo", &mut *vrrp, &mut *vrrp_script),
            ("lvs_notify_fifo", &mut *lvs, &mut *lvs_script),
        ];
        for (name, path, script) in narrower {
            if path.is_some() && path == all {
                (*path, *script) = (None, None);
                let message = format!("{name} has the same path as notify_fifo, and is ignored");
                let hint =
                    "remove this line, which keepalived ignores too; notify_fifo gets all changes";
                self.report.warn(place(name), message, hint);
            }
        }
        if vrrp.is_some() && vrrp == lvs && vrrp_script.is_some() && lvs_script.is_some() {
            *lvs_script = None;
            let message = "lvs_notify_fifo_script is ignored: vrrp_notify_fifo_script already \
                           reads the same FIFO";
            let hint = "remove one script; if two scripts read one FIFO, each gets only some of \
                 the lines";
            self.report.warn(place("lvs_notify_fifo_script"), message, hint);
        }
    }

    fn recipients(&mut self, statement: &Statement, alerts: &mut Alerts, places: &mut Positions) {
        for line in self.block(statement).unwrap_or_default() {
            for word in line.words() {
                if let Some(address) = self.mail_address(word) {
                    places.add(format!("notification_email.{address}"), word.at);
                    alerts.notification_email.push(address);
                }
            }
        }
        alerts.notification_email.sort();
        alerts.notification_email.dedup();
    }

    /// An invalid address is only a warning, because keepalived passes any word to its relay. The
    /// relay treats a name without a domain, such as `root`, as a local user.
    fn mail_address(&mut self, word: &Word) -> Option<String> {
        let text = &word.text;
        if mail::is_address(text) {
            return Some(text.clone());
        }
        let local = Some(format!("{text}@localhost")).filter(|local| mail::is_address(local));
        let message = match &local {
            Some(local) => {
                format!("the mail address {text} has no domain, so Leasehold uses {local}")
            }
            None => format!("{text:?} is not a valid mail address, and is ignored"),
        };
        self.report.warn(word.at, message, "write a complete address, such as ops@example.org");
        local
    }

    /// Reads `smtp_server HOST [PORT]`.
    fn smtp_server(&mut self, line: &Statement) -> Option<SmtpServer> {
        self.no_block(line);
        let host = self.first_argument(line, "give a host and an optional port")?;
        let port = match line.arguments.get(1) {
            Some(word) => self.after(host, Some(word), "a port", number(1, u16::MAX))?,
            None => SmtpServer::PORT,
        };
        let server = SmtpServer::new(&host.text, port);
        if matches!(&server, SmtpServer::Name { host, .. } if !mail::is_host(host)) {
            let message = format!("smtp_server {:?} is not a valid host", host.text);
            self.report.error(
                host.at,
                message,
                "give a host name or an IP address, and an optional port",
            );
            return None;
        }
        Some(server)
    }
}
