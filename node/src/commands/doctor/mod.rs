//! `doctor`: finds problems on this machine and on the network path to its peers, and suggests a
//! remedy for each problem. The checks change nothing, apart from test records at an arbiter.

mod addresses;
mod arbiter;
mod cluster;
pub(crate) mod command;
mod connection_table;
mod disk;
mod empty_host;
mod forwarding;
mod identity;
mod lifetimes;
pub(crate) mod machine;
mod neighbours;
mod paths;
mod timing;

use std::collections::BTreeSet;
use std::path::Path;
use std::time::SystemTime;

use leasehold_daemon::director::processes_named;
use leasehold_daemon::support::paths::pin_dir;
use leasehold_dataplane::connections::tables::ipvs_occupancy;
use leasehold_model::{Code, Config, Instance, Role};
use leasehold_node_config::document;
use leasehold_node_core::changes::timing_measurement::TimingMeasurement;
use leasehold_node_core::observability::cluster_health::ListedCondition;
use leasehold_node_core::observability::status::Status;
use leasehold_raft::identity::{Error, Identity, Settings};
use serde::Serialize;

use crate::support::sheet::{Sheet, Tone};
use crate::support::units;

/// The severity of a finding.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "lowercase")]
pub(crate) enum Verdict {
    Ok,
    /// Leasehold works, but the operator should know or do something.
    Warning,
    /// Leasehold will not work, or will not work safely.
    Failure,
}

/// The result of one check.
#[derive(Clone, Debug, Serialize)]
pub(crate) struct Finding {
    verdict: Verdict,
    check: &'static str,
    finding: String,
}

impl Finding {
    fn new(verdict: Verdict, check: &'static str, finding: impl Into<String>) -> Self {
        Self { verdict, check, finding: finding.into() }
    }

    fn ok(check: &'static str, finding: impl Into<String>) -> Self {
        Self::new(Verdict::Ok, check, finding)
    }

    fn warning(check: &'static str, finding: impl Into<String>) -> Self {
        Self::new(Verdict::Warning, check, finding)
    }

    fn failure(check: &'static str, finding: impl Into<String>) -> Self {
        Self::new(Verdict::Failure, check, finding)
    }

    /// For the result of a connection, which this host's own `shortage` may have made fail.
    fn in_doubt(self, shortage: Option<&ListedCondition>) -> Self {
        match shortage {
            Some(ListedCondition { reason, .. }) if self.verdict != Verdict::Ok => {
                Self::warning(self.check, format!("can't be tested from this host, since {reason}"))
            }
            Some(_) | None => self,
        }
    }

    fn add_to(&self, sheet: &mut Sheet) {
        let (tone, verdict) = match self.verdict {
            Verdict::Ok => (Tone::Plain, "ok"),
            Verdict::Warning => (Tone::Warning, "warning"),
            Verdict::Failure => (Tone::Bad, "FAILURE"),
        };
        let margin = format!("{verdict:<8} {:<9} ", self.check);
        sheet.hanging((tone, &margin), (Tone::Plain, &self.finding));
    }
}

/// The data fetched from a running daemon.
pub(crate) struct DaemonReport {
    pub(crate) status: Status,
    /// The current configuration, as TOML.
    pub(crate) toml: String,
    pub(crate) survey: Option<TimingMeasurement>,
}

/// Runs all checks. `report` is an error if the daemon could not be reached.
pub(crate) async fn examine(
    data_dir: &Path,
    report: Result<&DaemonReport, &String>,
) -> Vec<Finding> {
    let node = Identity::read(data_dir);
    let has_no_fence = node.as_ref().is_ok_and(|(_, identity)| !pin_dir(identity).exists());
    let mut found = machine::examine(report.is_ok() && has_no_fence);
    let node = match node {
        Ok(node) => node,
        Err(error) => {
            let is_empty = matches!(error, Error::NoNode { .. });
            match units::cluster_file(data_dir).filter(|path| is_empty && path.exists()) {
                Some(path) => found.extend(empty_host::examine(&path)),
                None => found.push(Finding::warning("node", error.to_string())),
            }
            // A daemon that waits for its cluster replies with the reason.
            found.extend(report.err().map(|why| Finding::warning("daemon", why)));
            return found;
        }
    };
    let (settings, identity) = &node;
    found.push(Finding::ok("node", describe(settings)));
    found.push(identity::address(settings, report.as_ref().ok().map(|report| &report.status)));
    found.push(identity::certificate(identity, settings.role, SystemTime::now()));
    found.extend(disk::examine(data_dir, settings));
    let report = match report {
        Ok(report) => report,
        Err(error) => {
            found.push(Finding::warning("daemon", error));
            found.extend(neighbours::probe_peers(settings, identity, None).await);
            return found;
        }
    };
    let (config, _) = document::parse_toml("export", &report.toml);
    let config = config.unwrap_or_default();
    found.push(daemon(&report.status));
    found.extend(cluster::examine(&report.status));
    let idle_weights = document::idle_weights(&Config::default(), &config);
    found.extend(idle_weights.into_iter().map(|why| Finding::warning("tracking", why)));
    let shortage = cluster::own_shortage(settings, &report.status);
    let shortage = shortage.filter(|found| found.code == Code::ConntrackFull);
    let peers = neighbours::probe_peers(settings, identity, Some(&report.status)).await;
    found.extend(peers.into_iter().map(|finding| finding.in_doubt(shortage)));
    found.extend(paths::examine(&report.status));
    found.extend(report.survey.as_ref().and_then(|survey| timing::examine(survey, settings)));
    if settings.role == Role::Witness {
        found.push(identity::witness_rights(identity));
        return found;
    }
    found.extend(
        interfaces(settings, &config)
            .into_iter()
            .flat_map(|interface| machine::sysctls(&interface)),
    );
    let all = config.instances.values().flat_map(Instance::vips);
    let vips: BTreeSet<_> = all.map(|vip| vip.address).collect();
    found.extend(machine::other_fences(&pin_dir(identity), &vips));
    found.extend(addresses::permanent(&config).await);
    let is_running = |name: &str| processes_named(name).next().is_some();
    found.extend(lifetimes::examine(&config, !has_no_fence, is_running));
    found.extend(addresses::room(&config, &settings.name));
    found.extend(neighbours::probe_vips(settings, &config, &report.status));
    found.extend(ipvs_occupancy().and_then(connection_table::examine));
    found.extend(connectivity(&report.status));
    found.extend(forwarding::examine(settings, &config, &report.status).await);
    found
}

fn describe(settings: &Settings) -> String {
    let Settings { name, node, role, cluster, listen, .. } = settings;
    format!("{name} is member {node}, a {role}, of cluster {cluster}, at {listen}")
}

/// The interfaces that this node binds VIPs to.
fn interfaces(settings: &Settings, config: &Config) -> BTreeSet<String> {
    let vips = config.instances_at(&settings.name).flat_map(|(_, instance)| {
        let vips = instance.vips();
        vips.map(|vip| instance.interface_of(vip, &settings.name).to_owned())
    });
    vips.collect()
}

fn daemon(status: &Status) -> Finding {
    match &status.cluster.leader {
        Some(leader) => Finding::ok("daemon", format!("running; the leader is {leader}")),
        None => Finding::failure(
            "daemon",
            "there is no leader; a majority of the voters must be running and able to reach each \
             other",
        ),
    }
}

/// Confirms that nothing is missing on the way to clients. What is missing is among the conditions.
fn connectivity(status: &Status) -> Option<Finding> {
    let is_whole = status.node.connectivity_faults.as_ref()?.is_empty();
    is_whole
        .then(|| Finding::ok("clients", "the links, addresses and routes to clients are present"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_finding_wraps_on_a_terminal_and_is_one_line_in_a_pipe() {
        let text = |mut sheet: Sheet| {
            Finding::warning("clock", "no NTP client was found on this machine").add_to(&mut sheet);
            sheet.text
        };
        let piped = "warning  clock     no NTP client was found on this machine\n";
        assert_eq!(text(Sheet::default()), piped);
        let wrapped = piped.replace(" on ", &format!("\n{:19}on ", ""));
        assert_eq!(text(Sheet::with_width(43)), wrapped);
    }
}
