//! Finds the addresses that this host needs to reach its arbiter.

use std::net::IpAddr;

use leasehold_dataplane::address::Addresses;
use leasehold_dataplane::route_lookup::gateway_to;
use leasehold_model::Config;
use leasehold_node_config::cluster_file::ArbiterSetting;
use leasehold_node_core::placement::timers::ARBITER_CALL_WITHIN;
use leasehold_node_core::quorum::arbiter::{Fault, Route};
use tokio::net::{ToSocketAddrs, lookup_host};
use tokio::time::timeout;

use super::command::Command;
use crate::member::own_address::own_addresses;
use crate::support::http::host_and_port;

/// Checks that the route has no VIP and none of the `directors`, each a name with a host:port. Returns
/// false if the setting does not show where the arbiter is.
pub async fn check(
    setting: &ArbiterSetting,
    config: &Config,
    directors: &[(String, String)],
) -> Result<bool, Fault> {
    let host = match setting {
        ArbiterSetting::S3(bucket) => bucket.url.parse().ok().map(|url| host_and_port(&url).0),
        ArbiterSetting::Command(line) => timeout(ARBITER_CALL_WITHIN, Command::new(line).host())
            .await
            .map_err(|_| Fault::Failing("`ssh -G` does not end".to_owned()))?,
    };
    let Some(host) = host else { return Ok(false) };
    let own = own_addresses().into_iter().map(|address| (address, "this director".to_owned()));
    let mut names = std::collections::BTreeMap::from_iter(own);
    for (name, address) in directors {
        names
            .extend(resolve(address.as_str()).await.into_iter().map(|found| (found, name.clone())));
    }
    let route = route_to(&host).await?;
    route.check(config, &names)?;
    if route.addresses.is_empty() {
        return Err(Fault::Failing(format!("cannot resolve {host}")));
    }
    Ok(true)
}

async fn route_to(host: &str) -> Result<Route, Fault> {
    let (addresses, dns_servers) = (resolve((host, 0)).await, dns_servers(host).await);
    let netlink = Addresses::open().map_err(|error| Fault::Failing(error.to_string()))?;
    let mut next_hops = Vec::new();
    for address in addresses.iter().chain(&dns_servers) {
        next_hops.extend(gateway_to(netlink.handle(), *address).await);
    }
    Ok(Route { addresses, dns_servers, next_hops })
}

async fn resolve(host: impl ToSocketAddrs) -> Vec<IpAddr> {
    let found = timeout(ARBITER_CALL_WITHIN, lookup_host(host)).await.ok().and_then(Result::ok);
    found.into_iter().flatten().map(|address| address.ip()).collect()
}

/// The servers that may be asked for `host`, with those behind systemd's local resolver.
async fn dns_servers(host: &str) -> Vec<IpAddr> {
    let is_host = |name: &String| name.eq_ignore_ascii_case(host);
    if parse_address(host).is_some() || rows("/etc/hosts").await.iter().flatten().any(is_host) {
        return Vec::new();
    }
    let mut servers = name_servers("/etc/resolv.conf").await;
    if servers.iter().any(IpAddr::is_loopback) {
        servers.extend(name_servers("/run/systemd/resolve/resolv.conf").await);
    }
    servers
}

async fn name_servers(path: &str) -> Vec<IpAddr> {
    let server = |row: Vec<String>| match row.as_slice() {
        [key, address, ..] if key == "nameserver" => parse_address(address),
        _ => None,
    };
    rows(path).await.into_iter().filter_map(server).collect()
}

/// Ignores the zone of a link-local address.
fn parse_address(text: &str) -> Option<IpAddr> {
    text.split('%').next()?.parse().ok()
}

/// The words of each line, without comments.
async fn rows(path: &str) -> Vec<Vec<String>> {
    let text = tokio::fs::read_to_string(path).await.unwrap_or_default();
    let lines = text.lines().filter_map(|line| line.split('#').next());
    lines.map(|line| line.split_whitespace().map(str::to_owned).collect()).collect()
}
