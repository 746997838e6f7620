//! Reads `global_defs`, apart from its mail and script settings, which are in `notify`.

use leasehold_model::{Garp, Global, LvsTimeouts, SyncDaemon, VrrpVersion};

use super::value::{any, host, microseconds, number};
use super::{Lower, NodeFile, Positions, Router};
use crate::document::MAX_LVS_TIMEOUT_S;
use crate::keepalived::keywords::Block;
use crate::keepalived::keywords::values::Spelled;
use crate::keepalived::report::At;
use crate::keepalived::syntax::Statement;

/// One day, the same limit as in TOML.
const MAX_GARP_DELAY_S: u32 = 86_400;
const MAX_GARP_REPEAT: u32 = 1000;
const MAX_PACING_US: u32 = 1_000_000;

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct LoweredSyncDaemon {
    pub(crate) daemon: SyncDaemon,
    /// Whether `id` was given. If not, it defaults to the instance's `virtual_router_id`.
    pub(crate) has_id: bool,
}

impl Lower<'_> {
    pub(super) fn global(&mut self, block: &[Statement], file: &mut NodeFile) {
        self.warn_unsupported(Block::GlobalDefs, block);
        for line in self.effective_lines(Block::GlobalDefs, block) {
            self.alert_line(line, &mut file.global.alerts, &mut file.places);
            self.garp_line(line, &mut file.global.garp, &mut file.places);
            self.advert_line(line, &mut file.global, &mut file.places);
            self.smtp_alert_line(line, file);
            match line.name() {
                "router_id" => self.read_into(line, &mut file.router_id, "a name", any),
                "vrrp_mcast_group4" => {
                    self.read_into(line, &mut file.mcast_group4, "an IPv4 address", host);
                }
                "enable_script_security" => file.script_security = true,
                "vrrp_strict" => file.strict = true,
                "v3_checksum_as_v2" => file.checksum_as_v2 = self.is_on(line),
                "vrrp_notify_priority_changes" => file.priority_changes = self.switch(line),
                "checker_log_all_failures" => file.log_all_failures = self.is_on(line),
                "lvs_sync_daemon" => {
                    if let Some(value) = self.sync_daemon(line) {
                        self.set(line, &mut file.sync, value);
                    }
                }
                "lvs_timeouts" => {
                    if let Some(value) = self.timeouts(line) {
                        self.set(line, &mut file.timeouts, value);
                    }
                }
                _ => {}
            }
        }
    }

    /// Reads a line about VRRP adverts or address announcements; ignores other lines.
    fn advert_line(&mut self, line: &Statement, global: &mut Global, places: &mut Positions) {
        match line.name() {
            "vrrp_mcast_group6" => {
                global.vrrp_mcast_group6 = self.value(line, "an IPv6 address", host);
            }
            "vrrp_version" => {
                global.vrrp_version = self.value(line, "2 or 3", VrrpVersion::from_word);
            }
            "vrrp_garp_interval" => global.garp_interval_us = self.pacing(line),
            "vrrp_gna_interval" => global.gna_interval_us = self.pacing(line),
            "vrrp_min_garp" => {
                if self.is_on(line) {
                    global.garp.master_delay_s.get_or_insert(0);
                    global.garp.master_repeat.get_or_insert(1);
                }
            }
            _ => return,
        }
        places.record(line);
    }

    /// Reads an instance's `garp_*` line or the global `vrrp_garp_*`; ignores other lines.
    pub(super) fn garp_line(&mut self, line: &Statement, garp: &mut Garp, places: &mut Positions) {
        let name = line.name();
        let (slot, least, most) = match name.strip_prefix("vrrp_").unwrap_or(name) {
            "garp_master_delay" => (&mut garp.master_delay_s, 0, MAX_GARP_DELAY_S),
            "garp_master_repeat" => (&mut garp.master_repeat, 1, MAX_GARP_REPEAT),
            "garp_master_refresh" => (&mut garp.master_refresh_s, 0, MAX_GARP_DELAY_S),
            "garp_master_refresh_repeat" => (&mut garp.master_refresh_repeat, 1, MAX_GARP_REPEAT),
            "garp_lower_prio_delay" => (&mut garp.lower_prio_delay_s, 0, MAX_GARP_DELAY_S),
            "garp_lower_prio_repeat" => (&mut garp.lower_prio_repeat, 0, MAX_GARP_REPEAT),
            _ => return,
        };
        let wanted = format!("{least} to {most}");
        let value = self.located(line, &wanted, number(0, most));
        *slot = value.map(|value| {
            if value.value < least {
                let message = format!("{name} 0 is treated as {least}, as in keepalived");
                self.report.warn(value.at, message, &format!("expected {wanted}"));
            }
            value.value.max(least)
        });
        places.add("garp", line.keyword.at);
    }

    /// Reads the pause between gratuitous ARP or NA messages. 0 means no pause, as in keepalived's
    /// sample file.
    fn pacing(&mut self, line: &Statement) -> Option<u32> {
        let read = |text: &str| microseconds(text).filter(|pacing| *pacing <= MAX_PACING_US);
        let pacing = self.value(line, "0 to 1 second", read)?;
        (pacing != 0).then_some(pacing)
    }

    fn sync_daemon(&mut self, line: &Statement) -> Option<At<LoweredSyncDaemon>> {
        self.no_block(line);
        let mut words = line.arguments.iter().peekable();
        let Some(interface) = words.next() else {
            self.report.error(line.keyword.at, "lvs_sync_daemon has no interface", "");
            return None;
        };
        let mut daemon = SyncDaemon { interface: interface.text.clone(), ..SyncDaemon::default() };
        let options = ["inst", "id", "maxlen", "port", "ttl", "group"];
        if words.peek().is_some_and(|word| !options.contains(&word.text.as_str())) {
            daemon.instance = words.next().map(|word| word.text.clone());
        }
        let mut has_id = false;
        while let Some(option) = words.next() {
            if let Ok(id) = option.text.parse() {
                // The old syntax gives the id as a bare number.
                (daemon.id, has_id) = (id, true);
                continue;
            }
            let value = words.next();
            match option.text.as_str() {
                "inst" => daemon.instance = self.after(option, value, "a name", any),
                "id" => {
                    let id = self.after(option, value, "0 to 255", number(0, 255));
                    has_id = id.is_some();
                    daemon.id = id.unwrap_or(0);
                }
                "maxlen" => {
                    daemon.maxlen = self.after(option, value, "1 to 65507", number(1, 65507));
                }
                "port" => daemon.port = self.after(option, value, "1 to 65535", number(1, 65535)),
                "ttl" => daemon.ttl = self.after(option, value, "1 to 255", number(1, 255)),
                "group" => daemon.group = self.after(option, value, "an address", host),
                other => {
                    let message = format!("{other:?} is not an option of lvs_sync_daemon");
                    self.report.error(
                        option.at,
                        message,
                        "expected inst, id, maxlen, port, ttl or group",
                    );
                    return None;
                }
            }
        }
        Some(At { value: LoweredSyncDaemon { daemon, has_id }, at: line.keyword.at })
    }

    /// Applies `lvs_sync_daemon_interface`, the old form of `lvs_sync_daemon`.
    pub(super) fn instance_sync_daemon(&mut self, router: &Router, file: &mut NodeFile) {
        let Some(At { value: interface, at }) = router.sync_interface.clone() else { return };
        if file.sync.is_some() {
            let message = "the sync daemon is set already: this line is ignored, as in keepalived";
            return self.report.warn(at, message, "remove it");
        }
        let instance = Some(router.name.clone());
        let daemon = SyncDaemon { interface, instance, ..SyncDaemon::default() };
        file.sync = Some(At { value: LoweredSyncDaemon { daemon, has_id: false }, at });
    }

    fn timeouts(&mut self, line: &Statement) -> Option<At<LvsTimeouts>> {
        self.no_block(line);
        let mut timeouts = LvsTimeouts::default();
        let mut words = line.arguments.iter();
        while let Some(option) = words.next() {
            let slot = match option.text.as_str() {
                "tcp" => &mut timeouts.tcp,
                "tcpfin" => &mut timeouts.tcpfin,
                "udp" => &mut timeouts.udp,
                other => {
                    let message = format!("{other:?} is not an option of lvs_timeouts");
                    self.report.error(option.at, message, "expected tcp, tcpfin or udp");
                    return None;
                }
            };
            let wanted = format!("0 to {MAX_LVS_TIMEOUT_S} seconds");
            let read = number(0, MAX_LVS_TIMEOUT_S);
            // 0 keeps the kernel's current timeout.
            *slot = self.after(option, words.next(), &wanted, read).filter(|value| *value != 0);
        }
        (timeouts != LvsTimeouts::default()).then_some(At { value: timeouts, at: line.keyword.at })
    }
}
