//! Injects and heals one fault, and measures its effect on a client.

use std::net::IpAddr;
use std::time::Duration;

use super::{Cluster, Fault, SOON};
use crate::{Outage, Result, Returns, nanos, now_ns, until};

/// How long to observe after a fault is healed: a former holder that resumes must not reply.
const AFTERMATH: Duration = Duration::from_millis(1500);

/// What the client saw of one fault.
#[derive(Clone, Debug)]
pub struct Trial {
    pub fault: Fault,
    pub before: String,
    pub after: String,
    pub outage: Outage,
    /// Replies from two directors at once, or from a former holder after a takeover.
    pub duplicates: usize,
    /// A summary of the frames sent from a VIP without a grant. Empty unless flows are open.
    pub ungranted: Vec<String>,
}

impl Trial {
    pub fn outage_ms(&self) -> f64 {
        // The conversion is exact: outages are far shorter than 2^52 ns.
        self.outage.length_ns as f64 / 1e6
    }
}

/// Injects the fault into the holder of `instance` and heals it. Then restarts all stopped members,
/// and waits until all are voters again.
pub fn try_fault(
    cluster: &mut Cluster,
    fault: Fault,
    instance: &str,
    vip: IpAddr,
) -> Result<Trial> {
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
    begun.map_err(|error| cluster.told(&format!("before {}", fault.name()), error))?;
    let from = now_ns();
    fault.inject(cluster, instance, holder)?;
    if fault.moves() {
        let moved = observer.wait_for_other(vip, mac, SOON);
        moved.map_err(|error| cluster.told(&fault.name(), error))?;
    }
    linger(from, fault.lasts())?;
    fault.heal(cluster, holder)?;
    linger(now_ns(), AFTERMATH)?;
    revive(cluster)?;
    let seen = observer.stop()?;
    let ungranted = if has_flows { cluster.duplicates(instance, &seen)? } else { Vec::new() };
    let name =
        |mac: Option<crate::Mac>| mac.map_or_else(|| "nobody".to_owned(), |m| cluster.named(m));
    let outage = seen.worst_outage(from).unwrap_or(Outage {
        vip,
        from_ns: from,
        until_ns: None,
        length_ns: seen.ended_ns.saturating_sub(from),
        before: None,
        after: None,
        unasked_ns: 0,
    });
    Ok(Trial {
        fault,
        before: cluster.nodes()[holder].name.clone(),
        after: name(seen.last_answer(vip).map(|answer| answer.mac)),
        outage,
        duplicates: seen.duplicates(vip, Returns::AtMost(0)).len(),
        ungranted: cluster.summarize(&ungranted),
    })
}

/// Waits until `span` after `from`, while the observer keeps probing.
fn linger(from: u64, span: Duration) -> Result<()> {
    let end = from + nanos(span);
    until("the observation period to end", span + SOON, || (now_ns() >= end).then_some(()))
}

fn revive(cluster: &mut Cluster) -> Result<()> {
    for index in 0..cluster.nodes().len() {
        if !cluster.is_up(index) {
            cluster.mark_down(index);
            cluster.run(index)?;
        }
    }
    cluster.wait_for_voters()
}
