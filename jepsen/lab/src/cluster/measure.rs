//! Injects and heals one fault, and measures its effect on a client.

use std::net::IpAddr;
use std::time::Duration;

use super::{Cluster, Fault, SOON};
use crate::{Outage, Result, Returns, nanos, now_ns, until};

/// How long to keep observing after a fault is healed, to catch replies from a former holder.
const OBSERVE_AFTER_HEAL: Duration = Duration::from_millis(1500);

/// What the client saw of one fault.
#[derive(Clone, Debug)]
pub struct FaultResult {
    pub fault: Fault,
    pub before: String,
    pub after: String,
    pub outage: Outage,
    /// Replies from two directors at once, or from a former holder after a takeover.
    pub duplicates: usize,
    /// A summary of the frames sent from a VIP without a grant. Empty unless flows are open.
    pub ungranted: Vec<String>,
}

impl FaultResult {
    pub fn outage_ms(&self) -> f64 {
        // The conversion is exact: outages are far shorter than 2^52 ns.
        self.outage.length_ns as f64 / 1e6
    }
}

/// Injects the fault into the holder of `instance` and heals it. Then restarts all stopped members,
/// and waits until all are voters again.
pub fn measure_fault(
    cluster: &mut Cluster,
    fault: Fault,
    instance: &str,
    vip: IpAddr,
) -> Result<FaultResult> {
    let holder = cluster.wait_for_holder(instance)?;
    if fault == Fault::KillLeader {
        cluster.wait_for("a leader other than the holder", |this| {
            this.leader().filter(|leader| *leader != holder)
        })?;
    }
    let mac = cluster.nodes()[holder].port.mac;
    let has_flows = cluster.vips_of_flows().contains(&vip);
    let observer = if has_flows {
        cluster.wait_for_flows(holder)?;
        cluster.observe_frames(cluster.vips_of_flows())?
    } else {
        cluster.lan.observe(&cluster.client, &[vip])?
    };
    let begun = observer.wait_for(vip, Some(mac), SOON);
    begun.map_err(|error| cluster.with_log_tails(&format!("before {}", fault.name()), error))?;
    let from = now_ns();
    fault.inject(cluster, instance, holder)?;
    if fault.moves() {
        let moved = observer.wait_for_other(vip, mac, SOON);
        moved.map_err(|error| cluster.with_log_tails(&fault.name(), error))?;
    }
    wait_until_elapsed(from, fault.lasts())?;
    fault.heal(cluster, holder)?;
    wait_until_elapsed(now_ns(), OBSERVE_AFTER_HEAL)?;
    restart_stopped(cluster)?;
    let seen = observer.stop()?;
    let ungranted = if has_flows { cluster.duplicates(instance, &seen)? } else { Vec::new() };
    let name =
        |mac: Option<crate::Mac>| mac.map_or_else(|| "nobody".to_owned(), |m| cluster.name_of(m));
    let outage = seen.worst_outage(from).unwrap_or(Outage {
        vip,
        from_ns: from,
        until_ns: None,
        length_ns: seen.ended_ns.saturating_sub(from),
        before: None,
        after: None,
        probe_gap_ns: 0,
    });
    Ok(FaultResult {
        fault,
        before: cluster.nodes()[holder].name.clone(),
        after: name(seen.last_reply(vip).map(|answer| answer.mac)),
        outage,
        duplicates: seen.duplicates(vip, Returns::AtMost(0)).len(),
        ungranted: cluster.summarize(&ungranted),
    })
}

/// Waits until the time `from + span`. The observer keeps probing meanwhile.
fn wait_until_elapsed(from: u64, span: Duration) -> Result<()> {
    let end = from + nanos(span);
    until("the observation period to end", span + SOON, || (now_ns() >= end).then_some(()))
}

fn restart_stopped(cluster: &mut Cluster) -> Result<()> {
    for index in 0..cluster.nodes().len() {
        if !cluster.is_up(index) {
            cluster.mark_down(index);
            cluster.run(index)?;
        }
    }
    cluster.wait_for_voters()
}
