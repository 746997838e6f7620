//! The kernel's desired state. The lease thread computes it, and other threads apply it.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use leasehold_dataplane_core::plan::{Binding, Macvlan, Routing};
use leasehold_model::{
    Cause, Config, Epoch, ForeignMaster, GroupId, Instance, SharedMap, Vip, Zoned,
};
use leasehold_raft_core::state::{Lease, State};

/// The addresses, interfaces, routes and services that this node's kernel should have.
#[derive(Clone, Debug, Default)]
pub struct Desired {
    /// Increases with each change. The kernel thread reports the last serial that it has applied.
    pub serial: u64,
    /// The plan of each open lease. [`SharedMap::since`] finds the changed plans cheaply.
    pub open: SharedMap<GroupId, GroupPlan>,
    /// Every VIP that this node manages. A VIP that is in no plan must be unbound.
    pub owned: Arc<BTreeSet<Zoned>>,
    /// The replicated state, [as this node sees it](State::view_for), with the virtual servers.
    pub state: Arc<State>,
    /// The serial of the latest change that unbinds a VIP removed from the configuration. Only an
    /// audit can confirm that serial, because an earlier run of the daemon may have bound the VIP.
    pub awaited: u64,
}

/// What the kernel should have for one open lease.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct GroupPlan {
    pub epoch: Epoch,
    pub bindings: Vec<Binding>,
    /// The interfaces with a virtual MAC address that `bindings` need.
    pub macvlans: Vec<Macvlan>,
    pub routing: Routing,
    /// If the services turn out to be missing here, another director may serve them. Decided when the
    /// lease opens.
    pub has_substitute: bool,
}

impl GroupPlan {
    pub fn vips(&self) -> impl Iterator<Item = Zoned> {
        self.bindings.iter().map(Binding::vip)
    }
}

/// Maps each VIP that was removed from the configuration to the serial that unbinds the VIP. A VIP
/// stays behind the fence until the kernel thread has reported that serial.
#[derive(Clone, Debug, Default)]
pub(super) struct Lingering(BTreeMap<Zoned, u64>);

impl Lingering {
    /// Adds each VIP that is in `fenced` but not in `wanted`, the configured VIPs. The serial
    /// `next` will unbind the added VIPs. Drops each VIP that is configured again, or whose serial
    /// is at most `done`.
    pub(super) fn update<'a, Of>(
        &mut self,
        fenced: impl Iterator<Item = &'a Zoned>,
        wanted: &BTreeMap<Zoned, Of>,
        next: u64,
        done: u64,
    ) {
        self.0.retain(|vip, _| !wanted.contains_key(vip));
        for vip in fenced.filter(|vip| !wanted.contains_key(vip)) {
            self.0.entry(*vip).or_insert(next);
        }
        self.0.retain(|_, unbound| *unbound > done);
    }

    pub(super) fn vips(&self) -> impl Iterator<Item = &Zoned> {
        self.0.keys()
    }

    /// See [`Desired::awaited`].
    pub(super) fn awaited(&self) -> u64 {
        self.0.values().copied().max().unwrap_or(0)
    }
}

impl Desired {
    /// The addresses of all open leases.
    pub fn bindings(&self) -> impl Iterator<Item = &Binding> + Clone {
        self.open.values().flat_map(|plan| &plan.bindings)
    }

    /// The epoch of the group's lease, if it is open.
    #[must_use]
    pub fn epoch(&self, group: GroupId) -> Option<Epoch> {
        self.open.get(&group).map(|plan| plan.epoch)
    }

    /// Whether `state` has the same virtual servers: the same revision and operator overrides.
    pub(super) fn has_same_services(&self, state: &State) -> bool {
        self.state.revision == state.revision
            && self.state.is_rehearsing() == state.is_rehearsing()
            && self.state.overrides == state.overrides
            && self.state.own_real_servers == state.own_real_servers
    }
}

/// Whether another program on this machine, such as keepalived, may serve the instance. If so, this
/// node neither unbinds nor fences the instance's VIPs. False while any director holds the lease.
pub fn is_left_to_others(instance: &Instance, lease: &Lease) -> bool {
    yields(instance) && lease.holder.is_none()
}

/// Whether the instance has been left to others ever since it was added.
#[must_use]
pub fn awaits_takeover(state: &State, name: &str) -> bool {
    let lease = state.groups.get(name).and_then(|group| state.leases.get(group));
    state.config.instances.get(name).zip(lease).is_some_and(|(instance, lease)| {
        is_left_to_others(instance, lease) && lease.cause == Cause::Created
    })
}

/// The groups that have virtual servers, kept for as long as the configuration stays the same. Each
/// has whether any of those keeps its connections.
#[derive(Debug, Default)]
pub struct BalancedGroups(Arc<Config>, BTreeMap<GroupId, bool>);

impl BalancedGroups {
    /// Errs towards yes while there are shares, whose groups can change without the configuration.
    pub fn contains(&mut self, state: &State, group: GroupId) -> bool {
        self.of(state).contains_key(&group) || !state.shares.is_empty()
    }

    /// Whether the group's holder copies connections to the other directors.
    pub fn keeps_connections(&mut self, state: &State, group: GroupId) -> bool {
        self.of(state).get(&group) == Some(&true) && state.owner(group).is_none()
    }

    fn of(&mut self, state: &State) -> &BTreeMap<GroupId, bool> {
        let Self(config, groups) = self;
        if !Arc::ptr_eq(config, &state.config) {
            groups.clear();
            let homes = state.config.vip_index();
            for server in &state.config.virtual_servers {
                for group in homes
                    .of_server(server)
                    .into_iter()
                    .filter_map(|(_, name)| state.groups.get(name?))
                {
                    *groups.entry(*group).or_default() |= server.keep_connections;
                }
            }
            *config = state.config.clone();
        }
        groups
    }
}

/// The groups whose services a standby may have. Those of an instance that awaits
/// its takeover may be keepalived's.
#[must_use]
pub fn synced_groups(state: &State) -> BTreeSet<GroupId> {
    let mut groups: BTreeSet<_> = state.groups.values().copied().collect();
    for (_, group) in state.groups.iter().filter(|(name, _)| awaits_takeover(state, name)) {
        groups.remove(group);
    }
    groups
}

/// Whether the instance yields to a VRRP master outside the cluster (`foreign_master = yield`).
pub fn yields(instance: &Instance) -> bool {
    instance.adverts.foreign_master == ForeignMaster::Yield
}

/// Where the director `name` may bind an instance's VIPs. With a virtual MAC address there are two
/// places: the macvlan and its parent interface. The bind probe uses the parent.
pub fn places<'a>(instance: &'a Instance, name: &str) -> impl Iterator<Item = (&'a Vip, Zoned)> {
    let macvlan = Macvlan::of(instance, name);
    instance.vips().flat_map(move |vip| {
        let on_macvlan =
            macvlan.as_ref().map(|macvlan| (vip, Zoned::new(vip.address, &macvlan.name)));
        [(vip, instance.zoned_at(vip, name))].into_iter().chain(on_macvlan)
    })
}

/// Maps each VIP to the name of its instance. A VIP has one entry for each of its [`places`] on the
/// director `name`.
pub fn instances_of<'a>(config: &'a Config, name: &str) -> BTreeMap<Zoned, &'a str> {
    let all = config.instances.iter();
    all.flat_map(|(of, instance)| places(instance, name).map(|(_, vip)| (vip, of.as_str())))
        .collect()
}

/// The bindings of these VIPs on the director `name`, using `macvlan` if one is given.
pub fn bindings<'a>(
    instance: &Instance,
    macvlan: Option<&Macvlan>,
    name: &str,
    group: GroupId,
    vips: impl Iterator<Item = &'a Vip>,
) -> Vec<Binding> {
    let binding = |vip: &'a Vip| Binding {
        address: vip.address,
        prefix: vip.prefix,
        interface: Macvlan::or(macvlan, instance.interface_of(vip, name)).to_owned(),
        label: instance.label_of(vip, name),
        broadcast: vip.broadcast,
        scope: vip.scope,
        group,
    };
    vips.map(binding).collect()
}

#[cfg(test)]
mod tests {
    use leasehold_model::{Family, Fwmark, Override, Protocol, RealName, Revision, Service};

    use super::*;

    #[test]
    fn a_removed_address_lingers_until_it_is_unbound() {
        let vip = Zoned::new([192, 0, 2, 1].into(), "eth0");
        let (mut lingering, nothing) = (Lingering::default(), BTreeMap::<Zoned, ()>::new());
        let mut follow = |next, done| {
            lingering.update([vip].iter(), &nothing, next, done);
            lingering.0.get(&vip).copied()
        };
        assert_eq!(follow(8, 7), Some(8));
        // Later changes raise the serial, but the VIP keeps its original serial.
        assert_eq!(follow(10, 7), Some(8));
        assert_eq!(follow(10, 8), None);
    }

    #[test]
    fn an_address_that_is_configured_again_stops_lingering() {
        let vip = Zoned::new([192, 0, 2, 1].into(), "eth0");
        let mut lingering = Lingering::default();
        lingering.update([vip].iter(), &BTreeMap::<Zoned, ()>::new(), 8, 7);
        lingering.update([vip].iter(), &BTreeMap::from([(vip, ())]), 9, 7);
        assert_eq!(lingering.vips().count(), 0);
    }

    #[test]
    fn an_override_changes_the_services_as_a_revision_does() {
        let desired = Desired::default();
        assert!(desired.has_same_services(&State { applied: 9, ..State::default() }));
        assert!(!desired.has_same_services(&State { revision: Revision(9), ..State::default() }));
        let service = Service::Fwmark(Fwmark { mark: 1, family: Family::Inet });
        let address = ([10, 0, 0, 9], 80).into();
        let name = RealName { service, protocol: Protocol::Tcp, address };
        let overrides = Arc::new([(name, Override::Drain)].into());
        assert!(!desired.has_same_services(&State { overrides, ..State::default() }));
    }
}
