//! Directors that are real servers too.
//!
//! With DR or TUN such a director would send from the VIP without the lease, which its fence
//! prevents. It is therefore reached by NAT and source NAT, and its replies pass the holder's fence.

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
                // A loopback address and a VIP mean the holder itself.
                !ip.is_loopback()
                    && vips.of(ip).is_none()
                    && vips.of_server(server).into_iter().all(can_use_nat)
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
}
