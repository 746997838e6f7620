//! `wait`: returns once every member is up and every instance is served.

use std::time::{Duration, Instant};

use anyhow::{Context, bail, ensure};
use leasehold_daemon::support::out;
use leasehold_model::{Code, Severity};
use leasehold_node_core::observability::cluster_health::ListedCondition;
use leasehold_node_core::observability::status::Member;

use super::health;
use super::show;
use crate::args::Output;
use crate::support::client::Target;

pub(super) const POLL_INTERVAL: Duration = Duration::from_millis(200);

/// The conditions of a member that is missing, or could not take over yet.
const NOT_READY: [Code; 13] = [
    Code::ForkLost,
    Code::NoQuorum,
    Code::NotReached,
    Code::LeaderSilent,
    Code::ClusterFile,
    Code::MemberUnreachable,
    Code::MemberJoining,
    Code::Stopping,
    Code::Lagging,
    Code::TrackingPending,
    Code::BindUntested,
    Code::RoutesUnchecked,
    Code::CloudUntested,
];

pub(crate) fn wait(target: &Target, timeout: Duration, output: Output) -> anyhow::Result<()> {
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
pub(super) fn check_ready(target: &Target) -> anyhow::Result<String> {
    let status = show::fetch(target)?;
    let health = health::of_status(&status)?;
    let cluster = &status.cluster;
    let is_obstacle = |condition: &&ListedCondition| {
        condition.severity == Severity::Down
            || condition.is_contested_fork()
            || NOT_READY.contains(&condition.code)
    };
    if let Some(condition) = health.conditions.iter().find(is_obstacle) {
        bail!("{}", condition.line());
    }
    for Member { name, state, .. } in &status.nodes {
        ensure!(state == "up" || state == "drained", "member {name:?} is {state:?}");
    }
    ensure!(status.node.started, "this member has not caught up with the log yet");
    ensure!(cluster.voters_settled, "the voters are still changing");
    ensure!(cluster.moving != Some(true), "an instance or the vote is still moving");
    Ok(health.headline.clone())
}
