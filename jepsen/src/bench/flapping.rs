//! The preferred director's link flaps at random, and then stays down. A pair with an arbiter, a pair
//! with a witness and a pair of keepalived get the same flaps at the same time.

use std::collections::BTreeMap;
use std::fmt;
use std::net::IpAddr;
use std::path::PathBuf;
use std::time::Duration;

use leasehold_lab::cluster::{
    Cluster, FLOWS_INSTANCE, FLOWS_VIPS, Pair, Plan, Router, SOON, instance,
};
use leasehold_lab::peers::arbiter::Store;
use leasehold_lab::{End, Observation, Result, Returns};
use leasehold_random::Random;

use super::wait_out;

const VIP: IpAddr = FLOWS_VIPS[0];

/// The link stays down or up for a time between the shortest and one of the longest, so that flaps
/// both shorter and longer than a failover are common.
const SHORTEST: Duration = Duration::from_millis(200);
const LONGEST: [Duration; 3] =
    [Duration::from_secs(2), Duration::from_secs(10), Duration::from_secs(30)];

const STAYS_DOWN_FOR: Duration = Duration::from_secs(20);

/// A shorter time without a reply is no outage, as in the chaos tests.
const OUTAGE_MIN_NS: u64 = 50_000_000;

#[derive(Clone, Debug)]
pub struct Row {
    system: &'static str,
    failures: usize,
    outages_ns: Vec<u64>,
    is_served_at_end: bool,
    /// The replies without a grant. `None` for keepalived, which has no grants.
    duplicates: Option<usize>,
    calls: BTreeMap<String, usize>,
}

impl Row {
    pub const HEAD: &'static str = "| system | link failures | outages | down in all, s | \
        longest, s | served at the end | duplicates | arbiter's calls |\n\
        | --- | --- | --- | --- | --- | --- | --- | --- |";

    #[must_use]
    pub fn is_good(&self) -> bool {
        self.duplicates.is_none_or(|count| count == 0 && self.is_served_at_end)
    }
}

impl fmt::Display for Row {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Row { system, failures, outages_ns, .. } = self;
        let [total, longest] =
            [outages_ns.iter().sum(), outages_ns.iter().copied().max().unwrap_or(0)]
                .map(|ns: u64| ns as f64 / 1e9);
        let (count, served) = (outages_ns.len(), if self.is_served_at_end { "yes" } else { "no" });
        let calls = self.calls.iter().map(|(verb, count)| format!("{count} {verb}"));
        let calls = calls.reduce(|all, next| format!("{all}, {next}")).unwrap_or("-".to_owned());
        let duplicates = self.duplicates.map_or("-".to_owned(), |count| count.to_string());
        write!(f, "| {system} | {failures} | {count} | {total:.1} | {longest:.1} | {served} | ")?;
        write!(f, "{duplicates} | {calls} |")
    }
}

/// # Errors
/// If a pair does not start, or a link can't be switched.
pub fn run(binary: PathBuf, seed: u64, span: Duration) -> Result<Vec<Row>> {
    let plan = Plan { directors: 2, logs_grants: true, ..Plan::as_shipped(binary) };
    let routers = vec![Router { name: FLOWS_INSTANCE.to_owned(), vrid: 88, vip: VIP }];
    let sites = [
        ("Leasehold with an arbiter", configured(Cluster::armed_pair(&plan, Store::Ssh)?)?),
        ("Leasehold with a witness", configured(Cluster::start(&Plan { witness: true, ..plan })?)?),
        ("keepalived", Cluster::pair(Pair { version: 2, advert_int: 1.0, routers, logs: None })?),
    ];
    let mut observed = Vec::new();
    for (_, cluster) in &sites {
        let observer = cluster.lan.observe(&cluster.client, &[VIP])?;
        observer.wait_for(VIP, Some(cluster.nodes()[0].port.mac), SOON)?;
        observed.push((observer, calls(cluster)?.len()));
    }
    let failures = flap(&sites.each_ref().map(|(_, cluster)| cluster), seed, span)?;
    let rows = sites.iter().zip(observed).map(|((system, cluster), (observer, calls_before))| {
        let standby = cluster.nodes()[1].port.mac;
        let is_served_at_end = observer.wait_for(VIP, Some(standby), SHORTEST).is_ok();
        let (seen, mut counts) = (observer.stop()?, BTreeMap::new());
        for verb in calls(cluster)?.into_iter().skip(calls_before) {
            *counts.entry(verb).or_default() += 1;
        }
        let grants = cluster.pair_status().is_none().then(|| cluster.grants(FLOWS_INSTANCE));
        let duplicates =
            grants.transpose()?.map(|all| seen.duplicates(VIP, Returns::Granted(&all)).len());
        let outages_ns = outages_ns(&seen);
        Ok(Row { system, failures, outages_ns, is_served_at_end, duplicates, calls: counts })
    });
    rows.collect()
}

fn configured(cluster: Cluster) -> Result<Cluster> {
    let document = instance(FLOWS_INSTANCE, 88, &[VIP]) + "director.ds1.priority = 150\n";
    cluster.apply("toml", &document)?;
    cluster.settled_on(FLOWS_INSTANCE, 0).map(|()| cluster)
}

fn calls(cluster: &Cluster) -> Result<Vec<String>> {
    cluster.arbiter().map_or(Ok(Vec::new()), |arbiter| arbiter.calls())
}

/// Returns how often the link has failed.
fn flap(sites: &[&Cluster], seed: u64, span: Duration) -> Result<usize> {
    let (mut random, mut phases) = (Random::new(seed), Vec::new());
    while phases.iter().sum::<Duration>() < span || phases.len() % 2 == 1 {
        let longest = random.pick(&LONGEST);
        phases.push(random.between(SHORTEST, longest));
    }
    phases.push(STAYS_DOWN_FOR);
    for (nth, length) in phases.iter().enumerate() {
        for site in sites {
            let host = &site.nodes()[0].host;
            match nth % 2 {
                0 => site.lan.link_down(host, End::Bridge)?,
                _ => site.lan.link_up(host, End::Bridge)?,
            }
        }
        wait_out(*length)?;
    }
    Ok(phases.len().div_ceil(2))
}

/// The time from the first unanswered probe to the next reply, so that a late observer adds nothing.
fn outages_ns(seen: &Observation) -> Vec<u64> {
    let Some(record) = seen.records.get(&VIP) else { return Vec::new() };
    let replies = || record.replies.iter().map(|reply| reply.received_ns);
    let gaps = replies().zip(replies().skip(1).chain([seen.ended_ns]));
    let outages = gaps.filter_map(|(from_ns, until_ns)| {
        let next_probe = record.sent_ns.partition_point(|sent_ns| *sent_ns <= from_ns);
        until_ns.checked_sub(*record.sent_ns.get(next_probe)?)
    });
    outages.filter(|length_ns| *length_ns >= OUTAGE_MIN_NS).collect()
}
