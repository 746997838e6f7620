//! Guesses from the firewall's policies whether this director can serve NAT.

use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};

use leasehold_dataplane::host::firewall::{self, Firewall, nat_servers};
use leasehold_model::{ConnectivityFault, Family, GroupId, NodeId, Problem};
use leasehold_node_core::placement::networks;
use leasehold_raft::state::State;

use crate::director::services::forwarding::dropping_chains;

/// Only the warnings of a change need to know about firewalld.
const FIREWALLD_POLL_INTERVAL: Duration = Duration::from_secs(5);

#[derive(Default)]
pub(super) struct FirewallCheck {
    firewall: Firewall,
    /// The groups whose client check has passed through this director.
    passed: BTreeSet<GroupId>,
    firewalld: Option<(Instant, bool)>,
}

impl FirewallCheck {
    pub(super) fn has_firewalld(&mut self) -> bool {
        self.firewalld.take_if(|(at, _)| at.elapsed() >= FIREWALLD_POLL_INTERVAL);
        self.firewalld.get_or_insert_with(|| (Instant::now(), firewall::has_firewalld())).1
    }

    /// Returns a fault for each NAT network whose forward chain has the policy `drop`. Docker and ufw
    /// set this policy, but the chain's rules may well accept the traffic.
    pub(super) fn faults(
        &mut self,
        state: &State,
        node: NodeId,
        name: &str,
    ) -> Vec<ConnectivityFault> {
        let config = state.balanced_config();
        let has_nat = config.virtual_servers.iter().any(firewall::has_nat);
        let chains = if has_nat { dropping_chains(&mut self.firewall) } else { Vec::new() };
        if chains.is_empty() {
            self.passed.clear();
            return Vec::new();
        }
        let passed = state.client_records.iter().filter(|(group, record)| {
            !record.failed.contains(&node)
                && (record.last_passed == Some(node) || self.passed.contains(*group))
        });
        self.passed = passed.map(|(group, _)| *group).collect();

        let homes = config.vip_index();
        let mut examples = BTreeMap::new();
        for server in config.virtual_servers.iter() {
            let Some(real) = nat_servers(server).next() else { continue };
            for instance in homes.of_server(server).into_iter().filter_map(|(_, home)| home) {
                let key = (instance, Family::of(real.address.ip()));
                examples.entry(key).or_insert((server.protocol, real.address));
            }
        }
        // A disproved guess is only hidden, so that it still excuses standbys with the same policy.
        let mut places = BTreeMap::new();
        for (key, instance) in config.instances_at(name) {
            let has_passed = state.groups.get(key).is_some_and(|group| self.passed.contains(group));
            for (interface, network, _) in networks(instance, name) {
                if let Some(example) = examples.get(&(key.as_str(), Family::of(network.address))) {
                    let (_, is_hidden) =
                        places.entry((interface, network)).or_insert((*example, false));
                    *is_hidden |= has_passed;
                }
            }
        }
        let faults = places.into_iter().filter_map(|((interface, network), place)| {
            let ((protocol, real), is_hidden) = place;
            let chain = chains.iter().find(|chain| chain.concerns(Family::of(network.address)))?;
            let problem = Problem::new(
                format!("the firewall may drop NAT traffic: {chain} has the policy drop"),
                chain.remedy(protocol, real) + "; a passing `client_check` ends this notice",
            );
            let fault = ConnectivityFault::new(interface, network, false, problem);
            Some(ConnectivityFault { firewall: true, is_hidden, ..fault })
        });
        faults.collect()
    }
}
