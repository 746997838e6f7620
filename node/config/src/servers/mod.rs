//! Finds the virtual server or real server that an operator names.
//!
//! A virtual server can be named as `status` shows it, or as keepalived and ipvsadm write it:
//! `192.168.1.100:80` with an optional `/udp` suffix or `udp://` prefix, `192.168.1.100 80`,
//! `fwmark 7`, `group web`, or just a group's name.

#[cfg(test)]
mod tests;

use std::collections::BTreeSet;
use std::net::{IpAddr, SocketAddr};

use leasehold_model::{
    Config, Family, Fwmark, Protocol, RealName, ServerKey, Service, VirtualServer,
};

use crate::document::spelling::distance;

/// The named server is not in the configuration.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum LookupError {
    #[error("no virtual servers are configured")]
    NoVirtualServers,
    #[error("no virtual server is called {asked}; the closest match is {nearest}")]
    VirtualServer { asked: String, nearest: String },
    #[error("{virtual_server} has no real servers")]
    NoRealServers { virtual_server: String },
    #[error("{asked} is not a real server of {virtual_server}; the closest match is {nearest}")]
    RealServer { asked: String, virtual_server: String, nearest: SocketAddr },
    #[error("no real server has the address {asked}; `leasehold rs list` shows them all")]
    Host { asked: String },
}

/// Looks up a real server of a virtual server.
///
/// # Errors
/// If either is unknown. The error suggests the closest name.
pub fn find(config: &Config, virtual_server: &str, real: &str) -> Result<RealName, LookupError> {
    let server = virtual_server_named(config, virtual_server.trim())?;
    let asked = real.trim();
    if let Some(address) = real_server_named(server, asked) {
        return Ok(RealName::new(server, address));
    }
    // Prefer to suggest the same IP address: the port is wrong more often than the address.
    let ip = asked.parse::<IpAddr>().or_else(|_| asked.parse().map(|at: SocketAddr| at.ip()));
    let other_port = |address: &SocketAddr| !ip.as_ref().is_ok_and(|ip| *ip == address.ip());
    let all = server.real_servers.iter().map(|real| real.address);
    let far = |address: &SocketAddr| (other_port(address), distance(&address.to_string(), asked));
    Err(match all.min_by_key(far) {
        Some(nearest) => LookupError::RealServer {
            asked: asked.to_owned(),
            virtual_server: server.name(),
            nearest,
        },
        None => LookupError::NoRealServers { virtual_server: server.name() },
    })
}

/// Looks up the real servers of all virtual servers that have one of the `hosts`' addresses. An
/// address may have a port.
///
/// # Errors
/// If an address is that of no real server.
pub fn find_all(config: &Config, hosts: &[String]) -> Result<BTreeSet<RealName>, LookupError> {
    let mut all = BTreeSet::new();
    for asked in hosts.iter().map(|host| host.trim()) {
        let ip = asked.parse::<IpAddr>().ok();
        let address = asked.parse::<SocketAddr>().ok();
        let is_named = |real: &SocketAddr| ip == Some(real.ip()) || address == Some(*real);
        let found = Vec::from_iter(config.virtual_servers.iter().flat_map(|server| {
            let addresses = server.real_servers.iter().map(|real| real.address);
            addresses.filter(is_named).map(|real| RealName::new(server, real))
        }));
        if found.is_empty() {
            return Err(LookupError::Host { asked: asked.to_owned() });
        }
        all.extend(found);
    }
    Ok(all)
}

/// An IP address without a port matches if exactly one real server has that address. If several
/// have it, the real server with the virtual server's port matches.
fn real_server_named(server: &VirtualServer, asked: &str) -> Option<SocketAddr> {
    let mut all = server.real_servers.iter().map(|real| real.address);
    let Ok(ip) = asked.parse::<IpAddr>() else {
        return asked.parse().ok().filter(|address| all.any(|real| real == *address));
    };
    let there: Vec<_> = all.filter(|address| address.ip() == ip).collect();
    there.iter().copied().find(|address| there.len() == 1 || address.port() == default_port(server))
}

/// The default port for a real server that is named without a port.
pub(crate) fn default_port(server: &VirtualServer) -> u16 {
    match &server.service {
        Service::Address(address) => address.port(),
        Service::Fwmark(_) | Service::Group(_) => 0,
    }
}

/// # Errors
/// If the name is unknown. The error suggests the closest name.
pub fn virtual_server_named<'a>(
    config: &'a Config,
    asked: &str,
) -> Result<&'a VirtualServer, LookupError> {
    let all = &config.virtual_servers;
    let read = ParsedName::of(asked);
    // A group's name may itself look like a name with a protocol.
    let by_name = || all.iter().find(|server| server.name() == asked);
    if let Some(server) = all.get(&read.key()).or_else(by_name) {
        return Ok(server);
    }
    // Prefer to suggest the same service: a forgotten protocol is the most common mistake.
    let as_group = format!("group {asked}");
    let far = |server: &&VirtualServer| {
        let name = server.name();
        let far = distance(&name, asked).min(distance(&name, &as_group));
        (server.service != read.service, far)
    };
    let nearest = all.iter().min_by_key(far).ok_or(LookupError::NoVirtualServers)?.name();
    Err(LookupError::VirtualServer { asked: asked.to_owned(), nearest })
}

/// The parsed name of a virtual server.
pub(crate) struct ParsedName {
    pub(crate) service: Service,
    /// `None` if the name has no protocol, which means TCP.
    pub(crate) protocol: Option<Protocol>,
}

impl ParsedName {
    pub(crate) fn of(asked: &str) -> Self {
        let named = |name: &str| Protocol::ALL.into_iter().find(|protocol| protocol.name() == name);
        let before = asked.split_once("://").and_then(|(name, rest)| Some((named(name)?, rest)));
        let (first, rest) = before.map_or((None, asked), |(protocol, rest)| (Some(protocol), rest));
        let behind = rest.rsplit_once('/').and_then(|(rest, name)| Some((named(name)?, rest)));
        let (last, rest) = behind.map_or((None, rest), |(protocol, rest)| (Some(protocol), rest));
        let service = service(rest).unwrap_or_else(|| Service::Group(rest.to_owned()));
        Self { service, protocol: first.or(last) }
    }

    pub(crate) fn key(&self) -> ServerKey {
        let protocol = match self.service {
            Service::Fwmark(_) => Protocol::Tcp,
            Service::Address(_) | Service::Group(_) => self.protocol.unwrap_or_default(),
        };
        (self.service.clone(), protocol)
    }
}

/// Parses an address, a firewall mark or `group NAME`. On `None`, the caller assumes a bare group
/// name.
fn service(text: &str) -> Option<Service> {
    if let Ok(address) = text.parse() {
        return Some(Service::Address(address));
    }
    let words: Vec<&str> = text.split_whitespace().collect();
    match words.as_slice() {
        ["fwmark", mark] => fwmark(mark, Family::Inet),
        ["fwmark", mark, "inet6"] => fwmark(mark, Family::Inet6),
        ["group", name] => Some(Service::Group((*name).to_owned())),
        [address, port] => {
            let address: IpAddr = address.parse().ok()?;
            let port: u16 = port.parse().ok()?;
            Some(Service::Address(SocketAddr::new(address, port)))
        }
        _ => None,
    }
}

fn fwmark(mark: &str, family: Family) -> Option<Service> {
    Some(Service::Fwmark(Fwmark { mark: mark.parse().ok()?, family }))
}
