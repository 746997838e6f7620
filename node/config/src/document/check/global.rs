//! Validates `[global]`.

use std::net::IpAddr;

use leasehold_model::{Config, LvsTimeouts, SyncDaemon};

use super::Check;
use crate::diagnostic::join_names;
use crate::document::MAX_LVS_TIMEOUT_S;

/// The largest UDP payload over IPv4.
const MAX_SYNC_BYTES: u16 = 65507;

/// The name begins the subject of an alert, of which a phone shows little.
const CLUSTER_NAME_MAX: usize = 64;

impl Check {
    pub(super) fn global(&mut self, config: &Config) {
        self.multicast(
            "vrrp_mcast_group4",
            config.global.vrrp_mcast_group4,
            "use an address in 224.0.0.0/4; the standard for VRRP is 224.0.0.18",
        );
        self.multicast(
            "vrrp_mcast_group6",
            config.global.vrrp_mcast_group6,
            "use an address in ff00::/8; the standard for VRRP is ff02::12",
        );
        self.if_set("cluster_name", config.global.cluster_name.as_deref(), |check, name| {
            if !(1..=CLUSTER_NAME_MAX).contains(&name.chars().count()) {
                let message = format!("cluster_name must have 1 to {CLUSTER_NAME_MAX} characters");
                check.error(message, "for example \"shop\"");
            }
            check.printable(name);
        });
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
        self.if_set("lvs_timeouts", config.global.lvs_timeouts.as_ref(), Self::lvs_timeouts);
        if let Some(daemon) = &config.global.lvs_sync_daemon {
            self.at("lvs_sync_daemon", |check| check.sync_daemon(config, daemon));
        }
    }

    fn multicast(&mut self, key: &str, group: Option<impl Into<IpAddr>>, hint: &str) {
        if let Some(group) = group.map(Into::into).filter(|group| !group.is_multicast()) {
            self.error_at(key, format!("{group} is not a multicast address"), hint);
        }
    }

    fn lvs_timeouts(&mut self, timeouts: &LvsTimeouts) {
        let all = [("tcp", timeouts.tcp), ("tcpfin", timeouts.tcpfin), ("udp", timeouts.udp)];
        for (name, value) in all {
            let Some(value) = value.filter(|value| *value > MAX_LVS_TIMEOUT_S) else { continue };
            let hint = format!("the limit is {MAX_LVS_TIMEOUT_S} seconds (24 days)");
            self.error_at(name, format!("{name} {value} is out of range"), &hint);
        }
    }

    fn sync_daemon(&mut self, config: &Config, daemon: &SyncDaemon) {
        self.at("interface", |check| check.interface_name(&daemon.interface));
        for (director, interface) in &daemon.interface_at {
            self.at_path(&["interface_at", director], |check| check.interface_name(interface));
        }
        if let Some(name) = &daemon.instance
            && !config.instances.contains_key(name)
        {
            self.at("instance", |check| check.unknown_instance(config, name));
        }
        if daemon.maxlen.is_some_and(|bytes| !(1..=MAX_SYNC_BYTES).contains(&bytes)) {
            self.error_at("maxlen", "maxlen is out of range", "expected 1 to 65507 bytes");
        }
        if daemon.port == Some(0) {
            self.error_at("port", "port 0 is out of range", "expected 1 to 65535");
        }
        if daemon.ttl == Some(0) {
            self.error_at("ttl", "ttl 0 is out of range", "expected 1 to 255");
        }
        self.multicast("group", daemon.group, "remove it to use the default, 224.0.0.81");
    }

    pub(super) fn unknown_instance(&mut self, config: &Config, name: &str) {
        let hint = match config.instances.is_empty() {
            true => "none is defined".to_owned(),
            false => format!("known instances: {}", join_names(config.instances.keys())),
        };
        self.error(format!("no instance is called {name}"), &hint);
    }
}
