//! Which VIPs to announce to the neighbours, by gratuitous ARP or neighbour advertisement.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::time::Duration;

use leasehold_dataplane::plan::{Announced, Binding};
use leasehold_model::{Epoch, GroupId, Zoned};
use leasehold_node_core::member::{Desired, places};
use leasehold_raft::state::State;

/// The bindings to announce: the VIPs that were just `bound`, and the VIPs whose epoch differs from
/// `before`. A different epoch means that another director may have held the VIP meanwhile.
pub(super) fn taken(
    desired: &Desired,
    bound: &BTreeSet<Zoned>,
    before: &BTreeMap<GroupId, Epoch>,
) -> Vec<Binding> {
    let same = |group: &GroupId| before.get(group) == desired.open.get(group);
    let new = |binding: &&Binding| bound.contains(&binding.vip()) || !same(&binding.group);
    desired.bindings.iter().filter(new).cloned().collect()
}

/// Pairs each binding with its configured announcement settings.
pub(super) fn announced<'a>(
    state: &State,
    director: &str,
    bindings: &[&'a Binding],
) -> Vec<Announced<'a>> {
    let config = &state.config;
    let groups: BTreeSet<GroupId> = bindings.iter().map(|binding| binding.group).collect();
    let concerned = state.instances().filter(|(_, group, ..)| groups.contains(group));
    let garps: BTreeMap<Zoned, _> = concerned
        .flat_map(|(.., instance, _)| {
            places(instance, director).map(|(_, vip)| (vip, instance.garp))
        })
        .collect();
    let apart = |address: IpAddr| {
        let us = match address {
            IpAddr::V4(_) => config.global.garp_interval_us,
            IpAddr::V6(_) => config.global.gna_interval_us,
        };
        Duration::from_micros(us.unwrap_or(0).into())
    };
    let all = bindings.iter().map(|binding| {
        let own = garps.get(&binding.vip()).copied().unwrap_or_default();
        Announced {
            vip: binding.vip(),
            interface: &binding.interface,
            garp: own.or(config.global.garp),
            apart: apart(binding.address),
        }
    });
    all.collect()
}

#[cfg(test)]
mod tests {
    use leasehold_model::Scope;

    use super::*;

    /// If a lease is lost and regained during one pass, its addresses stay bound throughout.
    #[test]
    fn a_bound_vip_is_announced_again_under_a_new_epoch() {
        let (group, address) = (GroupId(1), IpAddr::from([192, 0, 2, 1]));
        let binding = Binding {
            address,
            prefix: 32,
            interface: "eth0".to_owned(),
            label: None,
            broadcast: None,
            scope: Scope::Global,
            group,
        };
        let open = [(group, Epoch(9))].into();
        let desired = Desired { bindings: vec![binding], open, ..Desired::default() };
        let vip = desired.bindings[0].vip();
        let to_announce = |bound: &[Zoned], before: u64| {
            let bound = bound.iter().copied().collect();
            taken(&desired, &bound, &[(group, Epoch(before))].into())
        };
        assert_eq!(to_announce(&[], 9), []);
        assert_eq!(to_announce(&[], 5), desired.bindings);
        assert_eq!(to_announce(&[vip], 9), desired.bindings);
    }
}
