//! Validates `[global]`.

use leasehold_model::{Config, LvsTimeouts, SyncDaemon};

use super::Check;
use crate::diagnostic::join_names;
use crate::document::MAX_LVS_TIMEOUT_S;

/// The largest UDP payload over IPv4.
const MAX_SYNC_BYTES: u16 = 65507;

impl Check {
    pub(super) fn global(&mut self, config: &Config) {
        if let Some(group) = config.global.vrrp_mcast_group4
            && !group.is_multicast()
        {
            self.at("vrrp_mcast_group4", |check| {
                check.error(
                    format!("{group} is not a multicast address"),
                    "use an address in 224.0.0.0/4; the standard for VRRP is 224.0.0.18",
                );
            });
        }
        if let Some(group) = config.global.vrrp_mcast_group6
            && !group.is_multicast()
        {
            self.at("vrrp_mcast_group6", |check| {
                let message = format!("{group} is not a multicast address");
                check.error(
                    message,
                    "use an address in ff00::/8; the standard for VRRP is ff02::12",
                );
            });
        }
        self.at("alerts", |check| check.alerts(&config.global.alerts));
        for (director, id) in &config.global.router_id {
            self.at_path(&["router_id", director], |check| {
                if id.is_empty() {
                    check.error("router_id is empty", "");
                }
                check.printable(director);
                check.printable(id);
            });
        }
        if let Some(timeouts) = &config.global.lvs_timeouts {
            self.at("lvs_timeouts", |check| check.lvs_timeouts(timeouts));
        }
        if let Some(daemon) = &config.global.lvs_sync_daemon {
            self.at("lvs_sync_daemon", |check| check.sync_daemon(config, daemon));
        }
    }

    fn lvs_timeouts(&mut self, timeouts: &LvsTimeouts) {
        let all = [("tcp", timeouts.tcp), ("tcpfin", timeouts.tcpfin), ("udp", timeouts.udp)];
        for (name, value) in all {
            let Some(value) = value.filter(|value| *value > MAX_LVS_TIMEOUT_S) else { continue };
            self.at(name, |check| {
                let hint = format!("the limit is {MAX_LVS_TIMEOUT_S} seconds (24 days)");
                check.error(format!("{name} {value} is out of range"), &hint);
            });
        }
    }

    fn sync_daemon(&mut self, config: &Config, daemon: &SyncDaemon) {
        let usable = |check: &mut Self, interface: &str| {
            check.interface_name(interface);
            if interface == "lo" {
                check.error(
                    "sync messages on lo can't reach the other directors",
                    "use an interface that connects the directors",
                );
            }
        };
        self.at("interface", |check| usable(check, &daemon.interface));
        for (director, interface) in &daemon.interface_at {
            self.at_path(&["interface_at", director], |check| usable(check, interface));
        }
        if let Some(name) = &daemon.instance
            && !config.instances.contains_key(name)
        {
            self.at("instance", |check| check.unknown_instance(config, name));
        }
        if daemon.maxlen.is_some_and(|bytes| !(1..=MAX_SYNC_BYTES).contains(&bytes)) {
            self.at("maxlen", |check| {
                check.error("maxlen is out of range", "expected 1 to 65507 bytes")
            });
        }
        if daemon.port == Some(0) {
            self.at("port", |check| check.error("port 0 is out of range", "expected 1 to 65535"));
        }
        if daemon.ttl == Some(0) {
            self.at("ttl", |check| check.error("ttl 0 is out of range", "expected 1 to 255"));
        }
        if let Some(group) = daemon.group
            && !group.is_multicast()
        {
            self.at("group", |check| {
                let message = format!("{group} is not a multicast address");
                check.error(message, "remove it to use the default, 224.0.0.81");
            });
        }
    }

    pub(super) fn unknown_instance(&mut self, config: &Config, name: &str) {
        let hint = match config.instances.is_empty() {
            true => "none is defined".to_owned(),
            false => format!("known instances: {}", join_names(config.instances.keys())),
        };
        self.error(format!("no instance is called {name}"), &hint);
    }
}
