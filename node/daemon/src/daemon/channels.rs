//! The watch channels between the daemon's threads. Each field is documented as "writer → readers",
//! and the threads' input structs use the same field names.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use leasehold_dataplane::host::links::Link;
use leasehold_dataplane::service::Health;
use leasehold_model::{Epoch, GroupId};
use leasehold_node_core::host::other_clusters::Clearance;
use leasehold_node_core::host::tracking::Facts;
use leasehold_node_core::host::yielding::ClaimedVips;
use leasehold_node_core::lease::member::{Desired, Handover, OpenLeases};
use leasehold_node_core::lease::renewals::{Liveness, PathStatus};
use leasehold_node_core::observability::events::NoQuorum;
use tokio::sync::watch;

use crate::director::adverts::Farewells;
use crate::director::health::CheckResults;
use crate::director::health::summary::Reasons;
use crate::director::holding::Holding;
use crate::director::lease::Lateness;
use crate::director::notify::Tallies;
use crate::director::services::Loads;
use crate::director::tracking::{Numbers, TrackedResults};
use crate::director::vrrp::VrrpView;
use crate::member::capacity::Figures;
use crate::member::datagrams::LinkPaths;
use crate::support::on_demand::OnDemand;

/// All channels. This struct is dropped once the threads run, so that a channel closes when its
/// writer exits.
#[derive(Default)]
pub(super) struct Channels {
    /// lease → kernel, services, connections, tickles: the desired state of the kernel.
    pub(super) desired: Latest<Desired>,
    /// lease → all: the open leases and their deadlines.
    pub(super) open: Latest<OpenLeases>,
    /// services → kernel: the serial number of the last `desired` whose services are in the kernel.
    pub(super) services_ready: Latest<u64>,
    /// connectivity → kernel: the VIPs that no other cluster serves.
    pub(super) clearance: Latest<Clearance>,
    /// kernel → lease, services: the serial number of the last `desired` whose addresses are bound.
    pub(super) programmed: Latest<u64>,
    /// lease → connections: the groups whose releases wait for their last changes to be sent.
    pub(super) handover: Latest<Handover>,
    /// connections → lease: the serial number of the last completed `handover`.
    pub(super) handed_over: Latest<u64>,
    /// kernel → notify: the groups that may have an address bound.
    pub(super) bound: Latest<BTreeSet<GroupId>>,
    /// kernel → cloud, tickles, holder probe: the leases under which all VIPs were bound.
    pub(super) taken: Latest<BTreeMap<GroupId, Epoch>>,
    /// kernel → vrrp: the VIPs that another program on this machine has bound.
    pub(super) claims: Latest<ClaimedVips>,
    /// kernel → vrrp: the interfaces of this machine.
    pub(super) interfaces: Latest<BTreeMap<String, Link>>,
    /// vrrp → lease: the adverts that the guard sends if the daemon dies.
    pub(super) farewells: Latest<Farewells>,
    /// tracking → health: the numbers read from tracked files.
    pub(super) numbers: Latest<Numbers>,
    /// health → services, status: which real servers pass their checks.
    pub(super) health: Latest<Health>,
    /// health → status: why each real server failed.
    pub(super) reasons: Latest<Reasons>,
    /// services → status: the kernel's services and their counters.
    pub(super) loads: Latest<Loads>,
    /// capacity → metrics: the use of conntrack and of source ports.
    pub(super) figures: Latest<Figures>,
    /// vrrp → status: counters of adverts.
    pub(super) vrrp: Latest<VrrpView>,
    /// lease → status: how late the lease thread wakes.
    pub(super) lateness: Latest<Lateness>,
    /// arbiter → timing: how long a claim takes.
    pub(super) claim_time: Latest<Option<Duration>>,
    /// lease → governor, status, client-probes: which members have failed, and whether this node has a quorum.
    pub(super) liveness: Latest<Liveness>,
    /// lease → status, events: which paths to the voters work.
    pub(super) paths: Latest<Vec<PathStatus>>,
    /// connectivity → lease: the links that this director shares with the others.
    pub(super) links: Latest<LinkPaths>,
    /// events → status: since when this node has had no quorum.
    pub(super) no_quorum: Latest<Option<NoQuorum>>,
    /// notify → metrics: each instance's state and transitions.
    pub(super) tallies: Latest<Tallies>,
    /// tracking → metrics, preflight: the result of every tracked item.
    pub(super) tracked: Latest<Facts>,
    /// tracking → status: the last run of every tracked item.
    pub(super) tracked_results: OnDemand<TrackedResults>,
    /// health → status: the last run of every check of a real server.
    pub(super) check_results: OnDemand<CheckResults>,
}

impl Channels {
    pub(super) fn holding(&self) -> Holding {
        Holding { open: self.open.reader(), taken: self.taken.reader() }
    }
}

/// Both ends of a [`watch`] channel.
pub(super) struct Latest<T>(watch::Sender<T>, watch::Receiver<T>);

impl<T> Latest<T> {
    pub(super) fn new(first: T) -> Self {
        let (writer, reader) = watch::channel(first);
        Self(writer, reader)
    }

    pub(super) fn writer(&self) -> watch::Sender<T> {
        self.0.clone()
    }

    /// Returns a receiver that also wakes for values sent before this call, so the threads can
    /// start in any order. A receiver from `subscribe` would not wake for those values.
    pub(super) fn reader(&self) -> watch::Receiver<T> {
        self.1.clone()
    }
}

impl<T: Default> Default for Latest<T> {
    fn default() -> Self {
        Self::new(T::default())
    }
}
