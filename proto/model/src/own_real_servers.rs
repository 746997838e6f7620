//! Directors that are real servers too.
//!
//! With DR or TUN such a director would send from the VIP without the lease, which its fence
//! prevents. It is therefore reached by NAT and source NAT, and its replies pass the holder's fence.
//!
//! A director is never sent connections from a VIP either: once it holds that VIP, they would come
//! from its own address.

use std::collections::BTreeSet;
use std::net::IpAddr;

use crate::{Config, Family, Forward, RealServer, ServiceMatch, VirtualServer};

impl Config {
    /// The real servers that have one of `addresses`, and would reply from a VIP that has a single
    /// holder.
    #[must_use]
    pub fn replying_from_vip(
        &self,
        addresses: &BTreeSet<IpAddr>,
    ) -> Vec<(&VirtualServer, &RealServer)> {
        let mut found = Vec::new();
        for server in &self.virtual_servers {
            let is_direct = |real: &&RealServer| {
                real.lb_kind.unwrap_or(server.lb_kind) != Forward::Nat
                    && addresses.contains(&real.address.ip())
            };
            found.extend(server.real_servers.iter().filter(is_direct).map(|real| (server, real)));
        }
        if !found.is_empty() {
            let vips = self.vip_index();
            found.retain(|(server, real)| {
                let ip = real.address.ip();
                let can_use_nat = |(at, name): (ServiceMatch, Option<&str>)| {
                    at.family() == Family::of(ip)
                        && name.is_some_and(|name| !self.instances[name].shared)
                };
                !vips.means_a_holder(ip) && vips.of_server(server).into_iter().all(can_use_nat)
            });
        }
        found
    }

    /// This configuration with NAT and source NAT to the real servers among `directors`. That
    /// includes the holder: a synced DR connection to it would circle after a move.
    #[must_use]
    pub fn with_nat_to(&self, directors: &BTreeSet<IpAddr>) -> Self {
        let mut config = self.clone();
        for (server, direct) in self.replying_from_vip(directors) {
            let Some(server) = config.virtual_servers.get_mut(&server.key()) else { continue };
            // Replies are translated only if the kernel keeps the connection.
            server.ops = false;
            for real in server.real_servers.iter_mut().filter(|real| real.address == direct.address)
            {
                (real.lb_kind, real.source_nat) = (Some(Forward::Nat), true);
            }
        }
        config
    }

    /// Those of `addresses` that belong to a real server or a sorry server that would see a VIP as
    /// its client.
    #[must_use]
    pub fn reached_from_vip(&self, addresses: &BTreeSet<IpAddr>) -> BTreeSet<IpAddr> {
        let mut servers =
            self.virtual_servers.iter().filter(|it| it.source_nat.uses_vips()).peekable();
        if servers.peek().is_none() {
            return BTreeSet::new();
        }
        let vips = self.vip_index();
        let targets = servers.flat_map(|server| vips.nat_sources(server));
        let from_vip = targets.filter(|(_, source)| source.uses_vips());
        from_vip.map(|(address, _)| address.ip()).filter(|ip| addresses.contains(ip)).collect()
    }

    /// Masquerades the servers among `directors` that would see a VIP as their client.
    pub fn masquerade_to(&mut self, directors: &BTreeSet<IpAddr>) {
        let is_affected = |server: &&VirtualServer| {
            let mut targets = server.nat_targets();
            targets.any(|(address, source)| source.uses_vips() && directors.contains(&address.ip()))
        };
        let keys =
            Vec::from_iter(self.virtual_servers.iter().filter(is_affected).map(VirtualServer::key));
        for key in keys {
            let Some(server) = self.virtual_servers.get_mut(&key) else { continue };
            for real in &mut server.real_servers {
                real.source_nat |= directors.contains(&real.address.ip());
            }
            if let Some(sorry) = &mut server.sorry_server {
                sorry.is_director = directors.contains(&sorry.address.ip());
            }
        }
    }
}
