//! Checks whether this machine has the address at which the other members reach this node.

use std::collections::BTreeSet;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, ToSocketAddrs, UdpSocket};

use anyhow::{Context, bail};
use leasehold_dataplane::connections::usage::lacks_descriptors;
use leasehold_model::Problem;
use nix::ifaddrs::getifaddrs;
use nix::net::if_::InterfaceFlags;
use nix::sys::socket::SockaddrStorage;

/// The addresses of this network namespace; empty if they cannot be read.
pub(crate) fn own_addresses() -> BTreeSet<IpAddr> {
    let all = getifaddrs().into_iter().flatten();
    all.filter_map(|entry| ip(&entry.address?)).collect()
}

/// An interface that has one of these addresses, and is down or has no carrier.
pub(crate) fn dead_interface_of(addresses: &[SocketAddr]) -> Option<String> {
    let dead = getifaddrs().ok()?.find(|entry| {
        let own = entry.address.as_ref().and_then(ip);
        !entry.flags.contains(InterfaceFlags::IFF_RUNNING)
            && addresses.iter().any(|address| Some(address.ip()) == own)
    });
    dead.map(|entry| entry.interface_name)
}

fn ip(address: &SockaddrStorage) -> Option<IpAddr> {
    let v4 = address.as_sockaddr_in().map(|socket| IpAddr::V4(socket.ip()));
    v4.or_else(|| address.as_sockaddr_in6().map(|socket| IpAddr::V6(socket.ip())))
}

fn resolve(address: &str) -> anyhow::Result<Vec<SocketAddr>> {
    let found = address.to_socket_addrs();
    Ok(found.with_context(|| format!("cannot resolve {address}"))?.collect())
}

/// Returns the IP address of `listen` if this machine does not have it, otherwise `None`.
pub fn missing_ip(listen: &str) -> Option<IpAddr> {
    // A name that does not resolve is a DNS problem, not a lost address.
    let wanted: Vec<IpAddr> = resolve(listen).ok()?.iter().map(SocketAddr::ip).collect();
    let own = own_addresses();
    let here = |ip: &IpAddr| ip.is_loopback() || own.contains(ip);
    if wanted.iter().any(here) || (own.is_empty() && lacks_descriptors()) {
        None
    } else {
        wanted.first().copied()
    }
}

/// Fails if this machine does not have the address of `listen`.
pub fn check_here(listen: &str) -> anyhow::Result<()> {
    if let Some(ip) = missing_ip(listen) {
        bail!("this host does not have {ip}; add the address, then try again");
    }
    Ok(())
}

/// Whether this machine has an address of `listen`.
pub fn is_here(listen: &str) -> bool {
    resolve(listen).is_ok() && missing_ip(listen).is_none()
}

/// Fails if no other machine could ever reach a member that listens on `listen`.
pub fn check_reachable(listen: &str) -> anyhow::Result<()> {
    let Some(ip) = resolve(listen).ok().and_then(|all| all.first().map(SocketAddr::ip)) else {
        return Ok(());
    };
    if matches!(ip, IpAddr::V6(ip) if ip.is_unicast_link_local()) {
        bail!(
            "{listen} is link-local, and its zone would differ between members; use a global or \
             unique local address"
        );
    }
    if ip.is_loopback() && listen.parse::<SocketAddr>().is_err() && !listen.starts_with("localhost")
    {
        bail!(
            "{listen} resolves to {ip} on this host, where no other member can connect; use an \
             IP address, or correct /etc/hosts"
        );
    }
    Ok(())
}

/// Returns a warning if this machine lacks the address of `listen`. The warning suggests a new
/// address: the source address of the route to `peers` (host:port). A VIP is never suggested. Nor is a
/// recovery, if `others_go_on` without this member.
pub fn notice<'a>(
    name: &str,
    listen: &str,
    peers: impl IntoIterator<Item = &'a str>,
    vips: &BTreeSet<IpAddr>,
    others_go_on: bool,
) -> Option<Problem> {
    let gone = missing_ip(listen)?;
    let port = listen.rsplit_once(':').map_or("PORT", |(_, port)| port);
    let known = peers.into_iter().find_map(source_address_for).filter(|ip| !vips.contains(ip));
    let new = known.map_or_else(
        || format!("HOST:{port}"),
        |ip| match ip {
            IpAddr::V4(ip) => format!("{ip}:{port}"),
            IpAddr::V6(ip) => format!("[{ip}]:{port}"),
        },
    );
    let recovery = match others_go_on {
        true => "",
        false => {
            "; if most members have new addresses, stop them all and use `leasehold recover \
             --address` instead"
        }
    };
    Some(Problem::new(
        format!("this host no longer has {gone}, the address of member {name}"),
        format!(
            "restore the address, or run `leasehold member address {name} {new}` here{recovery}"
        ),
    ))
}

/// The source address that this machine would use to reach `peer`. No packet is sent.
pub fn source_address_for(peer: &str) -> Option<IpAddr> {
    let peer = *resolve(peer).ok()?.first()?;
    let any: IpAddr =
        if peer.is_ipv4() { Ipv4Addr::UNSPECIFIED.into() } else { Ipv6Addr::UNSPECIFIED.into() };
    let socket = UdpSocket::bind((any, 0)).ok()?;
    socket.connect(peer).ok()?;
    let own = socket.local_addr().ok()?.ip();
    (!own.is_loopback() && !own.is_unspecified()).then_some(own)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// 192.0.2.0/24 is reserved for documentation, so this machine has no address in it.
    const ELSEWHERE: &str = "192.0.2.77:7400";

    #[test]
    fn loopback_is_an_own_address() {
        assert!(own_addresses().contains(&IpAddr::from([127, 0, 0, 1])));
        assert!(!own_addresses().contains(&IpAddr::from([192, 0, 2, 77])));
    }

    #[test]
    fn a_missing_address_is_reported_with_a_remedy() {
        assert_eq!(missing_ip("127.0.0.1:7400"), None);
        assert_eq!(missing_ip("localhost:7400"), None);
        assert_eq!(notice("ds3", "127.0.0.1:7400", [], &BTreeSet::new(), false), None);
        assert_eq!(
            notice("ds3", ELSEWHERE, ["127.0.0.1:7400"], &BTreeSet::new(), false)
                .unwrap()
                .to_string(),
            "this host no longer has 192.0.2.77, the address of member ds3; restore the \
             address, or run `leasehold member address ds3 HOST:7400` here; if most members have new \
             addresses, stop them all and use `leasehold recover --address` instead"
        );
        let beside_others = notice("ds3", ELSEWHERE, [], &BTreeSet::new(), true).unwrap();
        assert!(beside_others.to_string().ends_with("HOST:7400` here"), "{beside_others}");
        let refused = check_here(ELSEWHERE).unwrap_err().to_string();
        assert!(refused.starts_with("this host does not have 192.0.2.77"), "{refused}");
    }
}
