//! `wait`: returns once the cluster is ready, so that a script can go on to the next host.

use std::time::{Duration, Instant};

use anyhow::{Context, bail, ensure};
use leasehold_model::{Code, Severity};
use leasehold_node_core::cluster_health::ListedCondition;

use super::args::Output;
use super::client::Target;
use super::{health, show};
use crate::support::out;

const POLL_INTERVAL: Duration = Duration::from_millis(200);

/// The conditions of a member that is missing, or could not take over yet.
const NOT_READY: [Code; 10] = [
    Code::NoQuorum,
    Code::NotReached,
    Code::LeaderSilent,
    Code::ClusterFile,
    Code::MemberUnreachable,
    Code::Stopping,
    Code::Lagging,
    Code::TrackingPending,
    Code::BindUntested,
    Code::RoutesUnchecked,
];

pub(super) fn wait(target: &Target, timeout: Duration, output: Output) -> anyhow::Result<()> {
    let until = Instant::now() + timeout;
    loop {
        match check_ready(target) {
            Ok(headline) => return out::done(&headline, false, output.json),
            Err(why) if Instant::now() >= until => {
                let waited = humantime::format_duration(timeout);
                return Err(why).context(format!("the cluster is not ready after {waited}"));
            }
            Err(_) => std::thread::sleep(POLL_INTERVAL),
        }
    }
}

/// Returns the verdict's headline if the cluster is ready.
fn check_ready(target: &Target) -> anyhow::Result<String> {
    let status = show::fetch(target)?;
    let health = health::of_status(&status)?;
    let is_in_the_way = |condition: &&ListedCondition| {
        condition.severity == Severity::Down || NOT_READY.contains(&condition.code)
    };
    let mut obstacles = health.conditions.iter().filter(is_in_the_way);
    // A leader of an earlier version lists no conditions, so a rolling upgrade relies on `nodes`.
    let has_leader = !status["cluster"]["leader"].is_null();
    if let Some(condition) = obstacles.find(|found| found.code != Code::LeaderSilent || !has_leader)
    {
        bail!("{}", condition.line());
    }
    for node in status["nodes"].as_array().into_iter().flatten() {
        let is_up = node["state"] == "up" || node["state"] == "drained";
        ensure!(is_up, "member {} is {}", node["name"], node["state"]);
    }
    ensure!(status["node"]["started"] == true, "this member has not caught up with the log yet");
    ensure!(status["cluster"]["voters_settled"] == true, "the voters are still changing");
    Ok(health.headline)
}
