//! A client behind a stateful firewall, which translates its address and drops invalid segments.

use crate::{Host, Lan, Result};

const RULES: &str = "table inet firewall {
    chain filter { type filter hook prerouting priority 0; meta l4proto tcp ct state invalid drop; }
    chain translate { type nat hook postrouting priority 100; meta l4proto tcp masquerade; }
}";

#[derive(Debug)]
pub struct FirewalledClient {
    pub host: Host,
    _firewall: Host,
    _inside: Lan,
}

impl FirewalledClient {
    /// The firewall becomes host number 60 of `outside`.
    pub fn attach(outside: &Lan) -> Result<Self> {
        let (host, firewall) = (Host::new("inside")?, Host::new("firewall")?);
        let inside = Lan::new("office", "10.60.0.0/24", Some("fd60::/64"))?;
        outside.attach(&firewall, "eth0", 60)?;
        inside.attach(&firewall, "eth1", 1)?;
        inside.attach(&host, "eth0", 2)?;
        firewall.sysctl("net.ipv4.ip_forward", "1")?;
        firewall.sysctl("net.ipv6.conf.all.forwarding", "1")?;
        firewall.feed("nft", &["-f", "-"], RULES)?;
        host.ip("route add default via 10.60.0.1")?;
        host.ip("route add default via fd60::1")?;
        Ok(Self { host, _firewall: firewall, _inside: inside })
    }
}
