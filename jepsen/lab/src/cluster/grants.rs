//! Reads the grants from the daemons' logs, because polling the status can miss a short grant.

use std::collections::BTreeMap;

use super::Cluster;
use crate::capture::Capture;
use crate::{Grant, LabError, Mac, Result};

/// When a daemon applies a grant, it logs this text, followed by the grant's fields.
const MARK: &str = "leasehold::grants: granted ";

/// A grant as a daemon logs it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LoggedGrant {
    pub applied_ns: u64,
    /// A grant of a sync group is logged for each of its instances.
    pub instance: String,
    pub epoch: u64,
    /// The holder's name, or an empty string for a release.
    pub holder: String,
}

impl LoggedGrant {
    /// Parses a log line. Returns `None` if the line is truncated or is not about a grant.
    pub fn parse(line: &str) -> Option<LoggedGrant> {
        let (_, fields) = line.split_once(MARK)?;
        let field = |name: &str| {
            fields.split(' ').find_map(|word| word.strip_prefix(name)?.strip_prefix('='))
        };
        let text = |name| Some(field(name)?.strip_prefix('"')?.strip_suffix('"')?.to_owned());
        Some(LoggedGrant {
            applied_ns: field("boot_ns")?.parse().ok()?,
            instance: text("group")?,
            epoch: field("epoch")?.parse().ok()?,
            holder: text("holder")?,
        })
    }
}

impl Cluster {
    /// All grants of the instance's group so far, sorted by epoch. Needs `Plan::logs_grants`. Call
    /// this after stopping the observer, so that the grants cover the whole observation.
    pub fn grants(&self, instance: &str) -> Result<Vec<Grant>> {
        self.grants_with(instance, &[])
    }

    /// Like [`grants`](Self::grants), for a cluster that also has the members in `further`. The lab
    /// cannot read their logs, so they may use a grant before any readable log shows it.
    pub fn grants_with(&self, instance: &str, further: &[(&str, Mac)]) -> Result<Vec<Grant>> {
        let unlogged = || LabError::Argument("grants are not logged; set `logs_grants`".to_owned());
        let outputs = self.outputs.as_ref().ok_or_else(unlogged)?;
        let newest = self.wait_for("a member's status", Cluster::newest_epoch)?;
        let logged = self.wait_for(&format!("epoch {newest} to be logged"), |_| {
            let lines = outputs.iter().flat_map(Capture::lines);
            let logged: Vec<_> = lines.filter_map(|line| LoggedGrant::parse(&line)).collect();
            (logged.iter().map(|grant| grant.epoch).max().unwrap_or(0) >= newest).then_some(logged)
        })?;
        let members = self.nodes.iter().map(|node| (node.name.as_str(), node.port.mac));
        let macs: BTreeMap<&str, Mac> = members.chain(further.iter().copied()).collect();
        let grant = |LoggedGrant { applied_ns, epoch, holder, .. }| Grant {
            epoch,
            holder: macs.get(holder.as_str()).copied(),
            earliest_ns: if further.is_empty() { applied_ns } else { 0 },
            applied_ns,
        };
        Ok(first_of_each(logged, instance).into_iter().map(grant).collect())
    }

    /// The newest epoch that any running member knows, across all groups.
    fn newest_epoch(&self) -> Option<u64> {
        let known_to = |index| {
            let status = self.status(index)?;
            let instances = status["instances"].as_array()?.iter();
            Some(instances.filter_map(|instance| instance["epoch"].as_u64()).max().unwrap_or(0))
        };
        (0..self.nodes.len()).filter(|index| self.is_up(*index)).filter_map(known_to).max()
    }
}

/// Keeps the earliest log line of each grant for `instance`, sorted by epoch.
fn first_of_each(mut logged: Vec<LoggedGrant>, instance: &str) -> Vec<LoggedGrant> {
    logged.retain(|grant| grant.instance == instance);
    logged.sort_by_key(|grant| (grant.epoch, grant.applied_ns));
    logged.dedup_by_key(|grant| grant.epoch);
    logged
}
