//! Which real servers are directors. Each director records its own addresses among them.

use std::collections::BTreeSet;
use std::net::IpAddr;
use std::sync::Arc;

use leasehold_model::{Config, NodeId, Role};

use super::{Outcome, State};

impl State {
    /// The configuration by which directors balance: see [`Config::with_nat_to`] and
    /// [`Config::masquerade_to`].
    #[must_use]
    pub fn balanced_config(&self) -> Arc<Config> {
        if self.own_real_servers.is_empty() {
            return self.config.clone();
        }
        let directors = self.own_real_servers.values().flatten().copied().collect();
        let mut config = match self.has_several_directors() {
            true => self.config.with_nat_to(&directors),
            false => Config::clone(&self.config),
        };
        config.masquerade_to(&directors);
        Arc::new(config)
    }

    /// Those of a director's `own` addresses that it must record.
    #[must_use]
    pub fn real_servers_among(&self, own: &BTreeSet<IpAddr>) -> BTreeSet<IpAddr> {
        let mut addresses = self.config.reached_from_vip(own);
        if self.has_several_directors() {
            let direct = self.config.replying_from_vip(own);
            addresses.extend(direct.iter().map(|(_, real)| real.address.ip()));
        }
        addresses
    }

    /// A sole director can be its own real server without NAT.
    #[must_use]
    pub fn has_several_directors(&self) -> bool {
        self.members.values().filter(|member| member.role == Role::Director).count() > 1
    }

    pub(super) fn set_own_servers(&mut self, node: NodeId, addresses: &[IpAddr]) -> Outcome {
        if self.role_of(node) != Some(Role::Director) {
            return Outcome::Refused(format!("member {node} is not a director"));
        }
        self.own_real_servers.insert(node, addresses.to_vec());
        self.own_real_servers.retain(|_, addresses| !addresses.is_empty());
        Outcome::Done
    }
}
