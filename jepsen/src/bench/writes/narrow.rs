//! Measures a VIP's outages while a large configuration is replicated over slow links.
//!
//! The new virtual servers belong to an instance that no director can hold, so they are never
//! installed in a kernel.

use std::net::IpAddr;
use std::path::PathBuf;
use std::time::{Duration, Instant};

use leasehold_lab::cluster::{Cluster, Plan as ClusterPlan, SOON, instance};
use leasehold_lab::{Result, Returns, now_ns};

use super::failed;
use super::leasehold::toml;
use crate::bench::usage::ticks;
use crate::bench::wait_out;

const VIP: [u8; 4] = [192, 168, 1, 100];
const TIMEOUT: Duration = Duration::from_secs(120);

/// The members count as idle if together they use less than half a core for this long.
const REST: Duration = Duration::from_millis(200);
const REST_TICKS: u64 = 10;

/// The parameters of one cluster, with the document sizes and link rates to measure.
#[derive(Clone, Debug)]
pub struct Plan<'a> {
    pub profile: &'static str,
    /// How many of the three members run.
    pub up: usize,
    pub services: &'a [u16],
    pub mbit: &'a [u32],
    pub at_follower: bool,
}

/// The measurements of one document at one link rate.
#[derive(Clone, Debug)]
pub struct Row {
    /// The first four columns.
    cell: String,
    /// How long `apply` took, or its error.
    applied: std::result::Result<Duration, String>,
    /// The longest outage while the document is applied. That phase ends when every member has the
    /// document and is idle.
    outage_ns: u64,
    /// The part of that outage in which the observer was late and sent no probe.
    observer_pause_ns: u64,
    /// The longest outage while the virtual servers are removed again.
    removal_ns: u64,
    terms: u64,
    duplicates: usize,
}

impl Row {
    pub const HEAD: &'static str = "| profile | members up | virtual servers | Mbit/s | apply s | \
        longest outage ms | observer pause ms | outage at removal ms | elections | duplicates |\n\
        | --- | --- | --- | --- | --- | --- | --- | --- | --- | --- |";

    #[must_use]
    pub fn is_good(&self) -> bool {
        self.applied.is_ok() && self.duplicates == 0
    }
}

impl std::fmt::Display for Row {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let Row { cell, terms, duplicates, .. } = self;
        let applied = match &self.applied {
            Ok(took) => format!("{:.1}", took.as_secs_f64()),
            Err(error) => error.replace('\n', " "),
        };
        let [outage, pause, removal] =
            [self.outage_ns, self.observer_pause_ns, self.removal_ns].map(|ns| ns as f64 / 1e6);
        write!(
            f,
            "| {cell} | {applied} | {outage:.0} | {pause:.0} | {removal:.0} | {terms} | \
             {duplicates} |"
        )
    }
}

/// Adds each number of virtual servers at each rate, and removes them again.
///
/// # Errors
/// If the cluster does not start, or does not recover from a document.
pub fn run(binary: PathBuf, plan: &Plan<'_>, mut row: impl FnMut(&Row)) -> Result<()> {
    let mut cluster = Cluster::start(&ClusterPlan {
        profile: plan.profile,
        logs_grants: true,
        ..ClusterPlan::new(binary)
    })?;
    cluster.apply("toml", &small())?;
    (plan.up..3).try_for_each(|index| cluster.stop(index))?;
    cluster.wait_for_holder("VI_1")?;
    // The leadership moves away from the holder in the first seconds.
    wait_out(Duration::from_secs(3))?;
    for servers in plan.services {
        let file = cluster.nodes()[0].data_dir.with_file_name("large.toml");
        std::fs::write(&file, small() + &toml(usize::from(*servers), 2)).map_err(failed)?;
        for mbit in plan.mbit {
            let words =
                format!("qdisc replace dev eth0 root tbf rate {mbit}mbit burst 64kb latency 50ms");
            for node in cluster.nodes() {
                node.host.run("tc", &words.split(' ').collect::<Vec<_>>())?;
            }
            let cell = format!("{} | {} | {servers} | {mbit}", plan.profile, plan.up);
            row(&measure(&cluster, plan, cell, &file.display().to_string())?);
        }
    }
    Ok(())
}

fn small() -> String {
    instance("VI_1", 88, &[VIP.into()]) + "director.ds1.priority = 150\n"
}

fn measure(cluster: &Cluster, plan: &Plan<'_>, cell: String, file: &str) -> Result<Row> {
    let vip = IpAddr::from(VIP);
    let term = || {
        cluster.wait_for("the Raft term in the status", |_| {
            cluster.status(0)?["cluster"]["term"].as_u64()
        })
    };
    let leader = cluster.wait_for("a leader", Cluster::leader)?;
    let at = (leader + usize::from(plan.at_follower)) % plan.up;
    let before = term()?;
    let observer = cluster.lan.observe(&cluster.client, &[vip])?;
    observer.wait_for(vip, None, SOON)?;

    let begun = Instant::now();
    let applied = cluster.cli(at, &["apply", file]).map(|_| begun.elapsed());
    settle(cluster, plan.up)?;
    observer.wait_for(vip, None, SOON)?;
    let added = observer
        .snapshot()
        .outage(vip, 0)
        .ok_or_else(|| failed("no director replied for the VIP"))?;

    let removing = now_ns();
    cluster.apply("toml", &small())?;
    settle(cluster, plan.up)?;
    let seen = observer.stop()?;
    Ok(Row {
        cell,
        applied: applied.map_err(|error| error.to_string()),
        outage_ns: added.length_ns,
        observer_pause_ns: added.probe_gap_ns,
        removal_ns: seen.outage(vip, removing).map_or(0, |outage| outage.length_ns),
        terms: term()? - before,
        duplicates: seen.duplicates_total(Returns::Granted(&cluster.grants("VI_1")?)),
    })
}

/// Waits until all running members have the same revision and are idle.
fn settle(cluster: &Cluster, up: usize) -> Result<()> {
    let used =
        || (0..up).map(|index| ticks(cluster.daemon(index)?.pid())).sum::<Result<u64>>().ok();
    let history = |index| cluster.cli(index, &["history", "--local", "--json"]).ok();
    cluster.wait_longer_for("all members to have the revision", TIMEOUT, || {
        let first = history(0)?;
        let agree = (1..up).all(|index| history(index).as_ref() == Some(&first));
        let before = used()?;
        wait_out(REST).ok()?;
        (agree && used()? - before < REST_TICKS).then_some(())
    })
}
