//! Writes `global_defs`.

use std::net::Ipv6Addr;

use leasehold_model::{Alerts, Dataplane, Garp, Global, SmtpServer, SyncDaemon, VrrpVersion};

use super::{UNWRITABLE_TEXT, Writer, push, words};
use crate::keepalived::keywords::values::{Spelled, timeouts_text};

/// The longest delay in keepalived, which stores delays as 32-bit microseconds.
pub(super) const MAX_SECONDS: u32 = u32::MAX / 1_000_000;

impl Writer<'_> {
    pub(super) fn global(&mut self) {
        self.at("global", |writer| writer.block("global_defs", Self::global_defs));
        // Remove the block again if nothing was written into it.
        let empty = "\nglobal_defs {\n}\n";
        if self.text.ends_with(empty) {
            self.text.truncate(self.text.len() - empty.len());
        }
    }

    fn global_defs(&mut self) {
        let global = &self.config.global;
        let Global {
            cluster_name,
            router_id,
            vrrp_mcast_group4,
            vrrp_mcast_group6,
            vrrp_version,
            garp,
            garp_interval_us,
            gna_interval_us,
            alerts,
            dataplane,
            lvs_sync_daemon,
            lvs_timeouts,
            drain_timeout_ms,
            tickle,
            // keepalived never sets these sysctls.
            expire_nodest_conn: _,
            raise_conntrack_max: _,
            // keepalived's addresses are permanent anyway.
            long_vip_lifetime: _,
        } = global;
        if let Some(id) = router_id.get(self.director) {
            let director = self.director;
            self.at("router_id", |writer| writer.value(director, "router_id", words::word(id)));
        }
        self.at("alerts", |writer| writer.alerts(alerts));
        self.optional("vrrp_version", vrrp_version.map(VrrpVersion::word));
        self.optional("vrrp_mcast_group4", *vrrp_mcast_group4);
        match vrrp_mcast_group6 {
            Some(group) if !is_link_local(*group) => {
                self.leave_out(
                    "vrrp_mcast_group6",
                    "keepalived accepts only link-local multicast groups",
                );
            }
            Some(_) | None => self.optional("vrrp_mcast_group6", *vrrp_mcast_group6),
        }
        self.garp("vrrp_garp", garp);
        let pacing =
            [("vrrp_garp_interval", garp_interval_us), ("vrrp_gna_interval", gna_interval_us)];
        for (word, interval) in pacing {
            self.optional(word, interval.map(words::seconds_of_us));
        }
        if let Some(daemon) = lvs_sync_daemon {
            self.sync_daemon(daemon);
        }
        let timeouts = lvs_timeouts.as_ref().map(timeouts_text);
        self.optional("lvs_timeouts", timeouts.filter(|text| !text.is_empty()));
        match dataplane {
            Dataplane::Auto => {}
            Dataplane::Ipvs | Dataplane::Nftables => {
                self.leave_out("dataplane", "keepalived always forwards with IPVS");
            }
        }
        if cluster_name.is_some() {
            self.leave_out("cluster_name", "keepalived has no such setting");
        }
        if *tickle == Some(true) {
            self.leave_out("tickle", "keepalived does not tell clients of a failover");
        }
        if drain_timeout_ms.is_some() {
            let why = "keepalived does not drain a removed real server; the kernel's settings \
                 decide whether the server's connections survive";
            self.leave_out("drain_timeout_ms", why);
        }
    }

    fn alerts(&mut self, alerts: &Alerts) {
        let Alerts {
            notify_fifo,
            notify_fifo_script,
            vrrp_notify_fifo,
            vrrp_notify_fifo_script,
            lvs_notify_fifo,
            lvs_notify_fifo_script,
            notification_email,
            notification_email_from,
            smtp_server,
            smtp_connect_timeout_ms,
            smtp_helo_name,
            smtp_alert,
            smtp_alert_checker,
            no_email_faults,
            webhook,
            ..
        } = alerts;
        self.recipients(notification_email);
        let from = notification_email_from.as_deref();
        self.text("notification_email_from", from);
        if let Some(server) = smtp_server {
            let (host, port) = server.host_and_port();
            let port = if port == SmtpServer::PORT { String::new() } else { format!(" {port}") };
            let line = words::word(&host).map(|host| format!("{host}{port}"));
            self.value("smtp_server", "smtp_server", line);
        }
        self.optional("smtp_connect_timeout", smtp_connect_timeout_ms.map(words::seconds));
        self.text("smtp_helo_name", smtp_helo_name.as_deref());
        self.switch("smtp_alert_vrrp", smtp_alert.then_some(true));
        self.switch("smtp_alert_checker", *smtp_alert_checker);
        self.flag("no_email_faults", *no_email_faults);
        self.script_defaults(alerts);
        for (name, pipe, reader) in [
            ("notify_fifo", notify_fifo, notify_fifo_script),
            ("vrrp_notify_fifo", vrrp_notify_fifo, vrrp_notify_fifo_script),
            ("lvs_notify_fifo", lvs_notify_fifo, lvs_notify_fifo_script),
        ] {
            self.text(name, pipe.as_deref());
            let script = format!("{name}_script");
            self.script(&script, reader.as_ref());
        }
        for name in alerts.alert_settings_in_use() {
            self.leave_out(name, "keepalived has no such setting");
        }
        if !webhook.is_empty() {
            self.leave_out(
                "webhook",
                "keepalived has no webhooks; call the URL from a notify script",
            );
        }
    }

    fn script_defaults(&mut self, alerts: &Alerts) {
        let Alerts { script_user, script_group, .. } = alerts;
        // Leasehold always makes these checks.
        self.flag("enable_script_security", self.has_script);
        let mut script_user = script_user.as_deref();
        let pipes = [&alerts.notify_fifo, &alerts.vrrp_notify_fifo, &alerts.lvs_notify_fifo];
        if script_user.is_none() && (self.needs_user || pipes.into_iter().any(Option::is_some)) {
            let why = "the export sets script_user to `nobody`, so that keepalived does not run \
                 scripts as root; if the user keepalived_script exists, change script_user to \
                 that user";
            self.leave_out("script_user", why);
            script_user = Some("nobody");
        }
        match (script_user, script_group) {
            (Some(user), group) => {
                let who = [Some(user), group.as_deref()].into_iter().flatten();
                let who: Option<Vec<String>> = who.map(words::word).collect();
                self.value("script_user", "script_user", who.map(|who| who.join(" ")));
            }
            (None, Some(_)) => self
                .leave_out("script_group", "keepalived accepts a group only together with a user"),
            (None, None) => {}
        }
        if !alerts.script_environment.is_empty() {
            let why = "keepalived passes its whole environment on; set the variables in its unit";
            self.leave_out("script_environment", why);
        }
        if alerts.notify_timeout_ms.is_some() {
            self.leave_out("notify_timeout_ms", "keepalived has no time limit for notify scripts");
        }
    }

    fn recipients(&mut self, all: &[String]) {
        let lines: Option<Vec<String>> = all.iter().map(|address| words::word(address)).collect();
        match lines {
            Some(lines) => self.list("notification_email", &lines),
            None => self.leave_out("notification_email", UNWRITABLE_TEXT),
        }
    }

    /// `prefix` is `garp` in an instance and `vrrp_garp` in `global_defs`.
    pub(super) fn garp(&mut self, prefix: &str, garp: &Garp) {
        let Garp {
            master_delay_s,
            master_repeat,
            master_refresh_s,
            master_refresh_repeat,
            lower_prio_delay_s,
            lower_prio_repeat,
        } = garp;
        let all = [
            ("master_delay_s", master_delay_s),
            ("master_repeat", master_repeat),
            ("master_refresh_s", master_refresh_s),
            ("master_refresh_repeat", master_refresh_repeat),
            ("lower_prio_delay_s", lower_prio_delay_s),
            ("lower_prio_repeat", lower_prio_repeat),
        ];
        for (key, value) in all {
            let is_long = key.ends_with("delay_s") && value.is_some_and(|s| s > MAX_SECONDS);
            if is_long {
                let why = format!("keepalived allows at most {MAX_SECONDS} seconds");
                self.at("garp", |writer| writer.leave_out(key, why));
            } else {
                self.optional(&format!("{prefix}_{}", key.trim_end_matches("_s")), *value);
            }
        }
    }

    fn sync_daemon(&mut self, daemon: &SyncDaemon) {
        let SyncDaemon { interface, interface_at: _, instance, id, maxlen, port, ttl, group } =
            &daemon.at(self.director);
        let mut line = format!("lvs_sync_daemon {}", self.name(interface));
        push(&mut line, "inst", instance.as_ref().map(|instance| self.name(instance)));
        push(&mut line, "id", Some(id));
        push(&mut line, "maxlen", *maxlen);
        push(&mut line, "port", *port);
        push(&mut line, "ttl", *ttl);
        push(&mut line, "group", *group);
        self.line(&line);
    }
}

/// Whether a multicast group has link-local scope, like `ff02::12`. keepalived accepts no other.
pub(super) fn is_link_local(group: Ipv6Addr) -> bool {
    group.octets()[0] == 0xff && group.octets()[1] & 0xf == 2
}
