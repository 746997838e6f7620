//! Which real servers are directors. Each director records its own addresses among them.

use std::net::IpAddr;
use std::sync::Arc;

use leasehold_model::{Config, NodeId, Role};

use super::{Outcome, State};

impl State {
    /// The configuration by which directors balance: see [`Config::with_nat_to`].
    #[must_use]
    pub fn balanced_config(&self) -> Arc<Config> {
        if self.own_real_servers.is_empty() {
            return self.config.clone();
        }
        let directors = self.own_real_servers.values().flatten().copied().collect();
        Arc::new(self.config.with_nat_to(&directors))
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
