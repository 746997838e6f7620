//! The earliest [format](super::FORMAT) that holds a configuration.

use std::collections::BTreeSet;

use leasehold_model::{
    Change, CheckKind, Config, EndConnections, Global, Instance, RealServer, ServiceMatch,
    SyncGroup, Vip, VirtualServer,
};

use super::format::{ALERTS, CHANGES, FIRST, POOL_CHECKS, SHARED, SUBJECTS};

/// The first format with endpoints, roles, tracking per director, client certificates for checks,
/// `retry_notify_master`, `auth_hmac`, `source_nat` and port sets.
const ENDPOINTS: u8 = 8;

/// The first format with `never_holds`, `interface_names`, `interface_at`, `rebalance`,
/// `client_check`, `client_ping`, `cloud`,
/// `notify_timeout_ms`, `script_environment`, and any printable name for an instance or sync group.
const NEVER_HOLDS: u8 = 9;

pub(super) fn format_of_change(change: &Change) -> u8 {
    match change {
        Change::Global(global) if global_needs_format_12(global) => POOL_CHECKS,
        Change::Server(server) if server_needs_format_12(server) => POOL_CHECKS,
        Change::Global(global) if global_needs_format_11(global) => SUBJECTS,
        Change::Global(global) if global_needs_format_10(global) => ALERTS,
        Change::Global(global) if global_needs_format_9(global) => NEVER_HOLDS,
        Change::Instance(_, Some(instance)) if instance_needs_format_9(instance) => NEVER_HOLDS,
        Change::Instance(name, Some(_)) | Change::SyncGroup(name, Some(_))
            if name_needs_format_9(name) =>
        {
            NEVER_HOLDS
        }
        Change::Endpoint(..) => ENDPOINTS,
        Change::Instance(_, Some(instance)) if instance_needs_format_8(instance) => ENDPOINTS,
        Change::SyncGroup(_, Some(group)) if group_needs_format_8(group) => ENDPOINTS,
        Change::Server(server) if server_needs_format_8(server) => ENDPOINTS,
        Change::RealServers { insert, .. } if insert.iter().any(real_server_needs_format_8) => {
            ENDPOINTS
        }
        Change::Instance(_, Some(instance)) if instance.shared => SHARED,
        Change::Global(_)
        | Change::Instance(..)
        | Change::SyncGroup(..)
        | Change::Script(..)
        | Change::Process(..)
        | Change::File(..)
        | Change::Group(..)
        | Change::Server(_)
        | Change::RemoveServer(_)
        | Change::RealServers { .. } => CHANGES,
    }
}

pub(super) fn need_format_12(documents: &[&Config]) -> bool {
    documents.iter().any(|config| global_needs_format_12(&config.global))
        || any_server(documents, server_needs_format_12)
}

fn global_needs_format_12(global: &Global) -> bool {
    global.expire_nodest_conn.is_some()
}

fn server_needs_format_12(server: &VirtualServer) -> bool {
    server.check.is_some() || server.end_connections != EndConnections::default()
}

pub(super) fn needs_format_9(config: &Config) -> bool {
    let mut names = config.instances.keys().chain(config.sync_groups.keys());
    global_needs_format_9(&config.global)
        || config.instances.values().any(instance_needs_format_9)
        || names.any(|name| name_needs_format_9(name))
}

pub(super) fn global_needs_format_11(global: &Global) -> bool {
    global.cluster_name.is_some() || global.tickle.is_some() || global.long_vip_lifetime
}

pub(super) fn global_needs_format_10(Global { alerts, .. }: &Global) -> bool {
    alerts.alert_settings_in_use().next().is_some()
        || alerts.webhook.iter().any(|url| !url.reveal().starts_with("http://"))
}

fn global_needs_format_9(global: &Global) -> bool {
    global.alerts.notify_timeout_ms.is_some()
        || !global.alerts.script_environment.is_empty()
        || global.lvs_sync_daemon.as_ref().is_some_and(|daemon| !daemon.interface_at.is_empty())
}

fn instance_needs_format_9(instance: &Instance) -> bool {
    !instance.rebalance
        || !instance.client_ping
        || instance.client_check.is_some()
        || instance.cloud.is_some()
        || instance.directors.values().any(|own| own.never_holds || !own.interface_names.is_empty())
}

/// Earlier versions refuse every edit of a configuration with such a name.
fn name_needs_format_9(name: &str) -> bool {
    name.len() > 64 || !name.chars().all(|c| c.is_ascii_alphanumeric() || "_-.:".contains(c))
}

fn any_server(documents: &[&Config], is_wanted: fn(&VirtualServer) -> bool) -> bool {
    // Revisions share most virtual servers, so look only at those that differ from the previous one.
    let empty = Config::default();
    documents.iter().zip([&&empty].into_iter().chain(documents)).any(|(config, previous)| {
        let differences = config.virtual_servers.since(&previous.virtual_servers);
        differences.filter_map(|difference| difference.after).any(is_wanted)
    })
}

pub(super) fn need_format_8(documents: &[&Config]) -> bool {
    documents.iter().any(|config| {
        !config.endpoints.is_empty()
            || config.instances.values().any(instance_needs_format_8)
            || config.sync_groups.values().any(group_needs_format_8)
    }) || any_server(documents, server_needs_format_8)
}

fn instance_needs_format_8(instance: &Instance) -> bool {
    instance.follow_role
        || instance.retry_notify_master
        || instance.adverts.auth_hmac.is_some()
        || !instance.tracking.endpoints.is_empty()
        || instance.directors.values().any(|own| !own.tracking.is_empty())
}

fn group_needs_format_8(group: &SyncGroup) -> bool {
    !group.tracking.endpoints.is_empty() || !group.directors.is_empty()
}

fn server_needs_format_8(server: &VirtualServer) -> bool {
    server.source_nat
        || server.has_port_set()
        || server.real_servers.iter().any(real_server_needs_format_8)
}

fn real_server_needs_format_8(real: &RealServer) -> bool {
    real.source_nat
        || real.checks.iter().any(|check| {
            let CheckKind::Http(http) = &check.kind else { return false };
            http.tls.as_ref().is_some_and(|tls| tls.client_certificate.is_some())
        })
}

/// The earliest format that supports every setting in `config`.
pub(super) fn format_of(config: &Config) -> u8 {
    if need_format_12(&[config]) {
        return POOL_CHECKS;
    }
    if global_needs_format_11(&config.global) {
        return SUBJECTS;
    }
    if global_needs_format_10(&config.global) {
        return ALERTS;
    }
    if needs_format_9(config) {
        return NEVER_HOLDS;
    }
    if need_format_8(&[config]) {
        return ENDPOINTS;
    }
    if has_shared(config) {
        return SHARED;
    }
    if breaks_earlier_rules(config) || uses_routing(config) {
        return 3;
    }
    let mut seen = BTreeSet::new();
    // The first release does not distinguish the same address on two links. It would open the
    // address under the lease of either link.
    let is_first = |instance: &Instance| {
        instance.track_gateway.is_empty() && instance.vips().all(|vip| seen.insert(vip.address))
    };
    if config.instances.values().all(is_first) { FIRST } else { 2 }
}

pub(super) fn has_shared(config: &Config) -> bool {
    config.instances.values().any(|instance| instance.shared)
}

/// Whether an earlier version would fail to decode `config`, or would refuse every edit of it.
fn breaks_earlier_rules(config: &Config) -> bool {
    let is_new = |instance: &Instance| {
        let is_free = |vip: &Vip| {
            let interface = vip.dev.as_ref().unwrap_or(&instance.interface);
            vip.label.as_ref().is_some_and(|label| !label.starts_with(interface))
        };
        instance.virtual_ipaddress.is_empty() || instance.vips().any(is_free)
    };
    let mut services = 0;
    let mut destinations = 0;
    let mut serves_itself = false;
    for server in &config.virtual_servers {
        for service in config.service_matches(server) {
            services += 1;
            destinations += server.real_servers.len() + usize::from(server.sorry_server.is_some());
            let ServiceMatch::Address { address, .. } = service else { continue };
            serves_itself |= server.real_servers.iter().any(|real| real.address.ip() == address);
        }
    }
    config.scripts.values().any(|script| !script.script_at.is_empty())
        || config.instances.values().any(is_new)
        || serves_itself
        || services.max(config.groups.len()) > 16_384
        || destinations.max(config.files.len()) > 65_536
}

/// Whether `config` uses `lo` or `leasehold bfd`. Earlier versions refuse an instance or VIP on
/// `lo`, and `leasehold bfd` always fails on those versions.
fn uses_routing(config: &Config) -> bool {
    let is_on_lo = |instance: &Instance| {
        let own = instance.directors.values().filter_map(|own| own.interface.as_ref());
        let devs = instance.vips().filter_map(|vip| vip.dev.as_ref());
        own.chain(devs).chain([&instance.interface]).any(|name| name == "lo")
    };
    let reals = config.virtual_servers.iter().flat_map(|server| &server.real_servers);
    let checks = reals.flat_map(|real| &real.checks).filter_map(|check| {
        if let CheckKind::Misc(misc) = &check.kind { Some(&misc.script) } else { None }
    });
    let mut scripts = config.scripts.values().map(|tracked| &tracked.script).chain(checks);
    config.instances.values().any(is_on_lo)
        || scripts.any(|script| script.command.starts_with("leasehold bfd "))
}
