//! Validates notify scripts, FIFOs, mail and webhooks.

use std::collections::BTreeSet;

use leasehold_model::{Alerts, Config, Notify, Script, SecretUrl};

use super::Check;
use crate::document::mail;

impl Check {
    pub(super) fn notify(&mut self, config: &Config, notify: &Notify) {
        for (name, script) in notify.scripts() {
            self.if_set(name, script.as_ref(), Self::program);
        }
        self.alert(config, notify.smtp_alert);
    }

    pub(super) fn no_mail(&mut self, what: &str) {
        self.warn(
            format!("{what}: no mail is sent without notification_email and smtp_server"),
            self.by_syntax("set both in [global.alerts]", "set both in global_defs"),
        );
    }

    pub(super) fn alerts(&mut self, alerts: &Alerts) {
        for address in &alerts.notification_email {
            self.at_path(&["notification_email", address], |check| check.mail_address(address));
        }
        let from = alerts.notification_email_from.as_deref();
        self.if_set("notification_email_from", from, Self::mail_address);
        let to = !alerts.notification_email.is_empty();
        let by = alerts.smtp_server.is_some();
        let half = match (to, by) {
            (true, false) => Some("notification_email"),
            (false, true) => Some("smtp_server"),
            (true, true) => None,
            (false, false) if alerts.smtp_alert => Some("smtp_alert"),
            (false, false) => {
                (alerts.smtp_alert_checker == Some(true)).then_some("smtp_alert_checker")
            }
        };
        if let Some(half) = half {
            self.at(half, |check| check.no_mail(&format!("{half} alone has no effect")));
        }
        self.login(alerts);
        self.channels(alerts);
        self.fifos(alerts);
        self.environment(&alerts.script_environment);
        if let Some(timeout) = alerts.notify_timeout_ms {
            self.limit("notify_timeout_ms", timeout, &(1..=3_600_000));
        }
        for (name, user) in
            [("script_user", &alerts.script_user), ("script_group", &alerts.script_group)]
        {
            if let Some(user) = user {
                self.at(name, |check| check.user(name, user));
            }
        }
    }

    fn login(&mut self, alerts: &Alerts) {
        let user = "smtp_user";
        let file = "smtp_password_file";
        match (&alerts.smtp_user, &alerts.smtp_password_file) {
            (Some(_), Some(path)) => self.at(file, |check| check.absolute(file, path)),
            (Some(_), None) => {
                self.error_at(user, "smtp_user has no password", "set smtp_password_file too")
            }
            (None, Some(_)) => self.error_at(file, "the password has no user", "set smtp_user too"),
            (None, None) => {}
        }
    }

    fn channels(&mut self, alerts: &Alerts) {
        for (name, urls) in [("webhook", &alerts.webhook), ("alertmanager", &alerts.alertmanager)] {
            for url in urls {
                self.at_path(&[name, url.reveal()], |check| check.webhook(url));
            }
        }
        self.if_set("slack", alerts.slack.as_ref(), Self::webhook);
        self.if_set("ntfy", alerts.ntfy.as_ref(), Self::webhook);
        self.if_set("alert_script", alerts.alert_script.as_ref(), Self::program);
        if let Some(delay) = alerts.alert_delay_ms {
            self.limit("alert_delay_ms", delay, &(1000..=3_600_000));
        }
        for (name, needed, is_missing) in [
            ("webhook_alerts", "webhook", alerts.webhook_alerts && alerts.webhook.is_empty()),
            ("fifo_alerts", "notify_fifo", alerts.fifo_alerts && alerts.notify_fifo.is_none()),
        ] {
            if is_missing {
                self.at(name, |check| {
                    check.warn(format!("{name} has no effect without {needed}"), "")
                });
            }
        }
    }

    fn environment(&mut self, entries: &[String]) {
        let mut seen = BTreeSet::new();
        for entry in entries {
            let name = entry.split('=').next().unwrap_or_default();
            let is_valid = name.starts_with(|c: char| !c.is_ascii_digit())
                && name.chars().all(|c| c.is_ascii_alphanumeric() || c == '_');
            self.at_path(&["script_environment", entry], |check| {
                if !is_valid {
                    let hint = "write NAME or NAME=VALUE, with letters, digits and _ in the name";
                    check.error(format!("{name:?} is not a valid name of a variable"), hint);
                } else if name.starts_with("LEASEHOLD_") {
                    let hint = "choose a name that does not begin with LEASEHOLD_";
                    check.error(format!("the variable {name} is reserved"), hint);
                } else if !seen.insert(name) {
                    check.error(format!("the variable {name} is given twice"), "remove one entry");
                }
            });
        }
    }

    fn fifos(&mut self, alerts: &Alerts) {
        let pipes = [
            (("notify_fifo", &alerts.notify_fifo), &alerts.notify_fifo_script),
            (("vrrp_notify_fifo", &alerts.vrrp_notify_fifo), &alerts.vrrp_notify_fifo_script),
            (("lvs_notify_fifo", &alerts.lvs_notify_fifo), &alerts.lvs_notify_fifo_script),
        ];
        if alerts.vrrp_notify_fifo.is_some()
            && alerts.vrrp_notify_fifo == alerts.lvs_notify_fifo
            && alerts.vrrp_notify_fifo_script.is_some()
            && alerts.lvs_notify_fifo_script.is_some()
        {
            self.error_at(
                "lvs_notify_fifo_script",
                "lvs_notify_fifo is the same FIFO as vrrp_notify_fifo, which already has a \
                 script",
                "remove one script; if two scripts read one FIFO, each gets only some of the \
                 lines",
            );
        }
        for ((name, path), script) in pipes {
            if let Some(path) = path {
                self.at(name, |check| {
                    check.absolute(name, path);
                    // The VRRP and LVS FIFOs may share a path. Neither may use the path of
                    // `notify_fifo`, because that FIFO would get each line twice.
                    if name != "notify_fifo" && Some(path) == alerts.notify_fifo.as_ref() {
                        let message = format!("{path} is already used as notify_fifo");
                        check.error(message, "remove this setting; notify_fifo gets all changes");
                    }
                });
            }
            if let Some(script) = script {
                let of_script = format!("{name}_script");
                self.at(&of_script, |check| {
                    check.program(script);
                    if path.is_none() {
                        check.warn(format!("{of_script} has no effect without {name}"), "");
                    }
                });
            }
        }
    }

    fn mail_address(&mut self, address: &str) {
        if !mail::is_address(address) {
            self.error(
                format!("{address:?} is not a valid mail address"),
                "for example ops@example.org",
            );
        }
    }

    fn webhook(&mut self, url: &SecretUrl) {
        let hint = "for example https://example.org/leasehold, or file:/etc/leasehold/url";
        let odd = |c: char| c.is_whitespace() || c.is_control();
        if let Some(path) = url.file() {
            if !path.starts_with('/') {
                self.error("the URL's file has no absolute path", hint);
            }
        } else if !matches!(url.reveal().split_once("://"), Some(("http" | "https", rest)) if !rest.is_empty())
        {
            self.error("the URL does not begin with http:// or https:// and a host", hint);
        } else if url.reveal().contains(odd) {
            self.error(format!("{url:?} contains a space or a control character"), hint);
        }
    }

    pub(super) fn program(&mut self, script: &Script) {
        self.command(&script.command);
        self.users(script);
    }

    pub(super) fn users(&mut self, script: &Script) {
        if script.user.is_none() && script.group.is_some() {
            self.error_at("group", "the script has a group but no user", "set the user too");
        }
        for (name, value) in [("user", &script.user), ("group", &script.group)] {
            if let Some(value) = value {
                self.at(name, |check| check.user(name, value));
            }
        }
    }

    fn user(&mut self, what: &str, name: &str) {
        if name.is_empty()
            || name.contains(|c: char| c.is_whitespace() || c.is_control() || c == ':')
        {
            self.error(
                format!("{name:?} is not a valid {what} name"),
                "use a name that exists on every director",
            );
        }
    }

    pub(super) fn absolute(&mut self, what: &str, path: &str) {
        if !path.starts_with('/') {
            self.error(format!("{what} {path:?} is not an absolute path"), "begin the path with /");
        }
    }
}
