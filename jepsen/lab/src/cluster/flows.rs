//! Adds [open flows](crate::flows) to a cluster, and checks their frames against the grants.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

use super::{Cluster, Plan, SOON, instance};
use crate::flows::{Flows, virtual_servers};
use crate::{Duplicate, Host, LabError, Mac, Observation, Observer, Result, Returns, now_ns};

/// The instance that [`Cluster::with_flows`] configures.
pub const FLOWS_INSTANCE: &str = "VI_1";

/// The VIPs of [`FLOWS_INSTANCE`].
pub const FLOWS_VIPS: [IpAddr; 2] = [
    IpAddr::V4(Ipv4Addr::new(192, 168, 1, 100)),
    IpAddr::V6(Ipv6Addr::new(0xfd77, 0, 0, 0, 0, 0, 0, 0x100)),
];

impl Cluster {
    /// Starts a cluster with an IPv4 and an IPv6 VIP, and opens every kind of flow to the holder.
    pub fn with_flows(plan: &Plan) -> Result<Cluster> {
        Cluster::with_flows_on(plan, Cluster::start)
    }

    /// Like [`with_flows`](Self::with_flows), on the cluster that `start` forms.
    pub fn with_flows_on(
        plan: &Plan,
        start: impl FnOnce(&Plan) -> Result<Cluster>,
    ) -> Result<Cluster> {
        let plan = Plan { subnet6: Some("fd77::/64"), logs_grants: true, ..plan.clone() };
        let mut cluster = start(&plan)?;
        cluster.keep_flows(plan.directors, &FLOWS_VIPS)?;
        let [v4, v6] = FLOWS_VIPS;
        let document = format!(
            "[global]\ndataplane = \"nftables\"\n{}virtual_ipaddress_excluded = [\"{v6}/64\"]\n{}",
            instance(FLOWS_INSTANCE, 88, &[v4]),
            virtual_servers(&FLOWS_VIPS)
        );
        cluster.apply("toml", &document)?;
        cluster.wait_for_flows(cluster.wait_for_holder(FLOWS_INSTANCE)?)?;
        Ok(cluster)
    }

    /// Opens flows to `vips` through the first `directors` members, and keeps the flows open. The
    /// configuration must include [`virtual_servers`] for these VIPs.
    pub fn keep_flows(&mut self, directors: usize, vips: &[IpAddr]) -> Result<()> {
        let hosts: Vec<&Host> = self.nodes.iter().take(directors).map(|node| &node.host).collect();
        self.flows = Some(Flows::start(&self.lan, &hosts, vips)?);
        Ok(())
    }

    /// The VIPs to which flows are kept open, if any.
    pub fn vips_of_flows(&self) -> &[IpAddr] {
        self.flows.as_ref().map_or(&[], Flows::vips)
    }

    /// Waits until this director's client gets a new reply on every kind of flow.
    pub fn wait_for_flows(&self, director: usize) -> Result<()> {
        let (from_ns, mut unanswered) = (now_ns(), None);
        let what = format!("replies on every flow through {}", self.nodes[director].name);
        let answered = self.wait_longer_for(&what, SOON, || {
            unanswered = self.flows.as_ref()?.unanswered_since(director, from_ns);
            unanswered.as_ref()?.is_empty().then_some(())
        });
        answered.map_err(|error| LabError::Argument(format!("{error}\n  no reply: {unanswered:?}")))
    }

    /// Probes `vips` from the client, and records every frame that a member sends from them.
    pub fn observe_frames(&self, vips: &[IpAddr]) -> Result<Observer> {
        let members: Vec<Mac> = self.nodes.iter().map(|node| node.port.mac).collect();
        self.lan.observe(&self.client, vips)?.with_tap(&self.lan, &members)
    }

    /// Finds the replies and frames in `seen` that were sent without a grant of `instance`. Returns
    /// each together with its VIP.
    pub fn duplicates(
        &self,
        instance: &str,
        seen: &Observation,
    ) -> Result<Vec<(IpAddr, Duplicate)>> {
        if seen.frames_lost > 0 {
            return Err(LabError::Argument(format!("frames lost: {}", seen.frames_lost)));
        }
        let grants = self.grants(instance)?;
        let of = |vip: &IpAddr| {
            let (vip, found) = (*vip, seen.duplicates(*vip, Returns::Granted(&grants)));
            found.into_iter().map(move |duplicate| (vip, duplicate))
        };
        Ok(seen.records.keys().flat_map(of).collect())
    }

    /// Formats `duplicates` as one line per sender, VIP and kind. Each line has a count and a time
    /// span.
    pub fn summarize(&self, duplicates: &[(IpAddr, Duplicate)]) -> Vec<String> {
        let key = |(vip, duplicate): &(IpAddr, Duplicate)| (duplicate.mac, *vip, duplicate.kind);
        let mut sorted = duplicates.to_vec();
        sorted.sort_by_key(|found| (key(found), found.1.received_ns));
        let line = |alike: &[(IpAddr, Duplicate)]| {
            let ((vip, first), (_, last)) = (alike[0], alike[alike.len() - 1]);
            let span_ms = (last.received_ns - first.received_ns) / 1_000_000;
            let (name, count) = (self.name_of(first.mac), alike.len());
            format!("{name} from {vip}: {count} in {span_ms} ms, {}", first.kind)
        };
        sorted.chunk_by(|left, right| key(left) == key(right)).map(line).collect()
    }

    /// Closes a member's sockets and flushes its conntrack entries. Both can send from a VIP, so
    /// they must be gone before the fence is removed.
    pub(super) fn forget_flows(&mut self, index: usize) -> Result<()> {
        self.flows.as_mut().map_or(Ok(()), |flows| flows.forget(index, &self.nodes[index].host))
    }
}
