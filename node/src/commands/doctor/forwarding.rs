//! Checks NAT's return path: real servers must reply through the director, and the director must
//! forward the replies. Both are configured outside Leasehold.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, SocketAddr};
use std::time::Duration;

use leasehold_dataplane::IpvsSysctl;
use leasehold_dataplane::host::firewall::{self, FirewalldEffect, nat_servers};
use leasehold_dataplane::host::ipvs_module;
use leasehold_model::{Config, Family, Protocol, ServiceMatch};
use leasehold_node_core::observability::status::{Instance, Status};
use leasehold_raft::identity::Settings;
use tokio::net::{TcpSocket, TcpStream};
use tokio::task::JoinSet;
use tokio::time::timeout;

use super::Finding;
use super::cluster::own_shortage;

/// The probe's timeout. A machine at the same site answers much sooner.
const PROBE_TIMEOUT: Duration = Duration::from_secs(1);

/// The maximum number of real servers to probe.
const MAX_PROBES: usize = 64;

/// The VIP that clients connect to, and one of its NAT real servers.
type Pair = (IpAddr, SocketAddr);

pub(super) async fn examine(settings: &Settings, config: &Config, status: &Status) -> Vec<Finding> {
    let mut found = firewalls(config);
    found.extend(firewalld(config, holds_nat(settings, config, status)));
    let held = held(settings, status);
    let here = pairs(config).into_iter().filter(|(vip, _)| held.contains(vip));
    let paths = probe_return_paths(here.take(MAX_PROBES).collect()).await;
    found.extend(paths.into_iter().map(|finding| finding.in_doubt(own_shortage(settings, status))));
    found
}

/// The pairs of VIP and real server, for all TCP virtual servers that use NAT. Skips fwmark
/// services, and source NAT, whose replies always return.
fn pairs(config: &Config) -> BTreeSet<Pair> {
    let mut pairs = BTreeSet::new();
    for server in
        config.virtual_servers.iter().filter(|candidate| candidate.protocol == Protocol::Tcp)
    {
        let entrances = config.service_matches(server).into_iter();
        let vips: Vec<IpAddr> = entrances
            .filter_map(|service| match service {
                ServiceMatch::Address { address, .. } => Some(address),
                ServiceMatch::Fwmark { .. } => None,
            })
            .collect();
        for real in
            nat_servers(server).filter(|real| !server.source_nat.is_on() && !real.source_nat)
        {
            let same = vips.iter().filter(|vip| vip.is_ipv4() == real.address.is_ipv4());
            pairs.extend(same.map(|vip| (*vip, real.address)));
        }
    }
    pairs
}

fn held(settings: &Settings, status: &Status) -> BTreeSet<IpAddr> {
    let is_ours = |instance: &&Instance| instance.holder.as_ref() == Some(&settings.name);
    let vips = status.instances.iter().filter(is_ours).flat_map(|instance| &instance.vips);
    vips.filter_map(|vip| vip.split('/').next()?.parse().ok()).collect()
}

fn holds_nat(settings: &Settings, config: &Config, status: &Status) -> bool {
    let homes = config.vip_index();
    let nat = config.virtual_servers.iter().filter(|server| firewall::has_nat(server));
    let names: BTreeSet<&str> =
        nat.flat_map(|server| homes.of_server(server)).filter_map(|(_, name)| name).collect();
    let instances = status.instances.iter().filter(|instance| names.contains(&*instance.name));
    instances
        .flat_map(|instance| instance.holders.iter().flatten().chain(&instance.holder))
        .any(|holder| *holder == settings.name)
}

fn firewalld(config: &Config, holds_nat: bool) -> Option<Finding> {
    if !firewall::has_firewalld() {
        return None;
    }
    let effect = FirewalldEffect::of(config, ipvs_module::is_available())?;
    let lacks_conntrack = holds_nat && !IpvsSysctl::CONNTRACK.is_on();
    let text =
        if lacks_conntrack { effect.warning_without_conntrack() } else { effect.warning()? };
    Some(Finding::warning("firewall", text))
}

/// Finds forward chains that drop every packet. A chain that has rules is among the cluster's
/// conditions, until a client check has passed through it.
fn firewalls(config: &Config) -> Vec<Finding> {
    let nat = || {
        config
            .virtual_servers
            .iter()
            .filter_map(|server| Some((server.protocol, nat_servers(server).next()?.address)))
    };
    if nat().next().is_none() {
        return Vec::new();
    }
    let chains = match firewall::Firewall::default().forward_drops() {
        Ok(chains) => chains,
        Err(error) => {
            return vec![Finding::warning(
                "firewall",
                format!("can't read the firewall rules: {error}"),
            )];
        }
    };
    let to_finding = |chain: &firewall::Dropping| {
        let (protocol, real) = nat().find(|(_, real)| chain.concerns(Family::of(real.ip())))?;
        let remedy = chain.remedy(protocol, real);
        let text = format!("{chain} drops all forwarded packets (policy drop, no rules); {remedy}");
        Some(Finding::failure("firewall", text))
    };
    if chains.is_empty() {
        return vec![Finding::ok("firewall", "no nftables forward chain has policy drop")];
    }
    chains.iter().filter(|chain| chain.all).filter_map(to_finding).collect()
}

/// Connects to each real server from this machine's own address, and then from the VIP. If only the
/// first attempt succeeds, the server does not route its replies through this director.
async fn probe_return_paths(pairs: Vec<Pair>) -> Vec<Finding> {
    let mut probes = JoinSet::new();
    let count = pairs.len();
    for (vip, real) in pairs {
        probes.spawn(async move {
            let plain = timeout(PROBE_TIMEOUT, TcpStream::connect(real)).await;
            let answers = matches!(plain, Ok(Ok(_)));
            (vip, real, answers && !replies_to_vip(vip, real).await)
        });
    }
    let mut misrouted: BTreeMap<IpAddr, BTreeSet<SocketAddr>> = BTreeMap::new();
    while let Some(done) = probes.join_next().await {
        if let Ok((vip, real, true)) = done {
            misrouted.entry(vip).or_default().insert(real);
        }
    }
    if misrouted.is_empty() && count > 0 {
        return vec![Finding::ok("way back", "the NAT real servers reply through this director")];
    }
    let to_finding = |(vip, servers): (IpAddr, BTreeSet<SocketAddr>)| {
        let servers: Vec<_> = servers.iter().map(ToString::to_string).collect();
        let text = format!(
            "connections to {} work from this host's own address but not from {vip}, so NAT \
             clients get no reply; on the real server, set the gateway for replies to a VIP on \
             the real server's network; that VIP must be in the same instance as {vip}",
            servers.join(" and ")
        );
        // Only a warning: the real server's firewall may admit only this machine's own address.
        Finding::warning("way back", text)
    };
    misrouted.into_iter().map(to_finding).collect()
}

async fn replies_to_vip(vip: IpAddr, real: SocketAddr) -> bool {
    let connect = async {
        let socket = if vip.is_ipv4() { TcpSocket::new_v4()? } else { TcpSocket::new_v6()? };
        socket.bind((vip, 0).into())?;
        socket.connect(real).await
    };
    match timeout(PROBE_TIMEOUT, connect).await {
        Ok(Ok(_)) => true,
        // The VIP has moved to another director meanwhile.
        Ok(Err(error)) => error.kind() == std::io::ErrorKind::AddrNotAvailable,
        Err(_) => false,
    }
}
