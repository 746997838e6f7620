//! What a client sees when one VIP moves while the cluster serves many others.

use std::net::IpAddr;
use std::path::PathBuf;
use std::time::Duration;

use leasehold_lab::cluster::{Cluster, Plan, instance};
use leasehold_lab::{Lan, Result, Returns, now_ns};

use super::{spread, wait_out};

const WATCHED: &str = "VI_1";
const SOON: Duration = Duration::from_secs(60);

/// Instances per link. VRRP allows at most 255.
const PER_LINK: usize = 250;

/// The pause between moves. It is not a multiple of a second, so that the moves fall at different
/// phases of the daemons' periodic work.
const PAUSE: Duration = Duration::from_millis(730);

pub const HEAD: &str = "| instances | outage per move in ms: min / median / max | duplicates |\n\
    | --- | --- | --- |";

/// Moves one of `instances` instances from director to director. Returns a row of the table.
///
/// # Errors
/// If the cluster does not start, or the VIP does not reach the next director.
pub fn run(binary: PathBuf, instances: usize, moves: usize) -> Result<String> {
    let vip = IpAddr::from([192, 168, 1, 100]);
    let cluster = Cluster::start(&Plan::as_shipped(binary))?;
    let others = instances.saturating_sub(1);
    let _links: Vec<Lan> =
        (0..others.div_ceil(PER_LINK)).map(|nth| link(&cluster, nth)).collect::<Result<_>>()?;
    let crowd: String = (0..others).map(bystander).collect();
    cluster.apply("toml", &(instance(WATCHED, 88, &[vip]) + &crowd))?;
    let mut holder = cluster.wait_for_holder(WATCHED)?;
    // Wait for the announcements of the first takeovers to finish.
    wait_out(Duration::from_secs(8))?;
    let (mut outages, mut duplicates) = (Vec::new(), 0);
    for _ in 0..moves {
        holder = (holder + 1) % cluster.nodes().len();
        let next = &cluster.nodes()[holder];
        let observer = cluster.lan.observe(&cluster.client, &[vip])?;
        observer.wait_for(vip, None, SOON)?;
        let begun = now_ns();
        cluster.cli(0, &["move", WATCHED, "--to", &next.name])?;
        observer.wait_for(vip, Some(next.port.mac), SOON)?;
        wait_out(PAUSE)?;
        let seen = observer.stop()?;
        outages.extend(seen.worst_outage(begun).map(|outage| outage.length_ns as f64 / 1e6));
        duplicates += seen.duplicates(vip, Returns::AtMost(0)).len();
    }
    Ok(format!("| {instances} | {} | {duplicates} |", spread(&outages)))
}

fn link(cluster: &Cluster, nth: usize) -> Result<Lan> {
    let name = format!("v{nth}");
    let lan = Lan::new(&name, &format!("10.{nth}.0.0/16"), None)?;
    for (number, node) in (1..).zip(cluster.nodes()) {
        lan.attach(&node.host, &name, number)?;
    }
    Ok(lan)
}

/// Configures an instance that is never moved. Each director is preferred for a third of these
/// instances.
fn bystander(nth: usize) -> String {
    let (link, vrid, director) = (nth / PER_LINK, nth % PER_LINK + 1, nth % 3 + 1);
    format!(
        "[instance.V{nth}]\nvirtual_router_id = {vrid}\ninterface = \"v{link}\"\npriority = 100\n\
         virtual_ipaddress = [\"10.{link}.1.{vrid}/16\"]\ndirector.ds{director}.priority = 150\n"
    )
}
