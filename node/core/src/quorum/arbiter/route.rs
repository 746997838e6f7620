//! Refuses an arbiter that is reached through a VIP or a director. It would pass every test until it
//! is needed.

use std::collections::BTreeMap;
use std::net::IpAddr;

use leasehold_model::Config;

use super::Fault;

/// The addresses that a director needs to reach its arbiter.
#[derive(Debug, Default)]
pub struct Route {
    pub addresses: Vec<IpAddr>,
    pub dns_servers: Vec<IpAddr>,
    pub next_hops: Vec<IpAddr>,
}

impl Route {
    /// `directors` has the name for each address of a director.
    ///
    /// # Errors
    /// If the route has a VIP or a director. A resolver on the loopback is there whenever it is needed.
    pub fn check(
        &self,
        config: &Config,
        directors: &BTreeMap<IpAddr, String>,
    ) -> Result<(), Fault> {
        let vips = config.vip_index();
        let addresses = self.addresses.iter().map(|address| ("address", address));
        let servers = self.dns_servers.iter().filter(|server| !server.is_loopback());
        let hops = self.next_hops.iter().map(|hop| ("next hop", hop));
        for (part, address) in
            addresses.chain(servers.map(|server| ("DNS server", server))).chain(hops)
        {
            let address = address.to_canonical();
            let owner = match (vips.of(address), directors.get(&address)) {
                (Some(instance), _) => format!("is a VIP of {instance}"),
                (None, Some(name)) => format!("belongs to {name}"),
                _ if address.is_loopback() => "belongs to this director".to_owned(),
                _ => continue,
            };
            return Err(Fault::Dependent(format!("its {part} {address} {owner}")));
        }
        Ok(())
    }
}
