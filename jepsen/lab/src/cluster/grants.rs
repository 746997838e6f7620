//! Reads the grants from the daemons' logs, because polling the status can miss a short grant.

use std::collections::BTreeMap;

use super::Cluster;
use crate::capture::Capture;
use crate::{Grant, LabError, Mac, Result};

/// When a daemon applies a grant, it logs this text, followed by the grant's fields.
const GRANTED: &str = "leasehold::grants: granted ";
/// The same for a state that a daemon acts on, whose revocations are therefore cleared.
const CLEARED: &str = "leasehold::grants: cleared ";

/// A grant as a daemon logs it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LoggedGrant {
    pub applied_ns: u64,
    /// When all older epochs had ended, according to this daemon. `None` if it never got that far.
    pub cleared_ns: Option<u64>,
    /// A grant of a sync group is logged for each of its instances.
    pub instance: String,
    pub epoch: u64,
    /// The holder's name, or an empty string for a release.
    pub holder: String,
}

impl LoggedGrant {
    /// The grants in one daemon's log. Skips the lines that are truncated or not about a grant.
    pub fn all(lines: impl IntoIterator<Item = impl AsRef<str>>) -> Vec<LoggedGrant> {
        let mut grants: Vec<LoggedGrant> = Vec::new();
        let mut cleared: BTreeMap<u64, u64> = BTreeMap::new();
        for line in lines {
            grants.extend(Self::parse(line.as_ref()));
            if let Some((index, at_ns)) = parse_cleared(line.as_ref()) {
                cleared.entry(index).or_insert(at_ns);
            }
        }
        for grant in &mut grants {
            let first = cleared.range(grant.epoch..).map(|(_, at_ns)| *at_ns).min();
            grant.cleared_ns = grant.cleared_ns.or(first);
        }
        grants
    }

    fn parse(line: &str) -> Option<LoggedGrant> {
        let (_, fields) = line.split_once(GRANTED)?;
        let text =
            |name| Some(field(fields, name)?.strip_prefix('"')?.strip_suffix('"')?.to_owned());
        let applied_ns = field(fields, "boot_ns")?.parse().ok()?;
        // Where a cluster renews with the leader, that leader has waited before it proposed.
        let waits = field(fields, "waits").is_some_and(|waits| waits != "false");
        Some(LoggedGrant {
            applied_ns,
            cleared_ns: (!waits).then_some(applied_ns),
            instance: text("group")?,
            epoch: field(fields, "epoch")?.parse().ok()?,
            holder: text("holder")?,
        })
    }
}

/// The index and the time of a [`CLEARED`] line.
fn parse_cleared(line: &str) -> Option<(u64, u64)> {
    let (_, fields) = line.split_once(CLEARED)?;
    Some((field(fields, "index")?.parse().ok()?, field(fields, "boot_ns")?.parse().ok()?))
}

fn field<'a>(fields: &'a str, name: &str) -> Option<&'a str> {
    fields.split(' ').find_map(|word| word.strip_prefix(name)?.strip_prefix('='))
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
        let logged =
            self.wait_for(&format!("epoch {newest} and a clearance to be logged"), |_| {
                let logged: Vec<_> =
                    outputs.iter().map(Capture::lines).flat_map(LoggedGrant::all).collect();
                // Without a cleared grant, a former holder's frames would all pass.
                let has_cleared = logged.iter().any(|grant| grant.cleared_ns.is_some());
                let last = logged.iter().map(|grant| grant.epoch).max().unwrap_or(0);
                (last >= newest && (has_cleared || logged.is_empty())).then_some(logged)
            })?;
        let members = self.nodes.iter().map(|node| (node.name.as_str(), node.port.mac));
        let macs: BTreeMap<&str, Mac> = members.chain(further.iter().copied()).collect();
        let grant = |LoggedGrant { applied_ns, cleared_ns, epoch, holder, .. }| Grant {
            epoch,
            holder: macs.get(holder.as_str()).copied(),
            earliest_ns: if further.is_empty() { applied_ns } else { 0 },
            cleared_ns: cleared_ns.unwrap_or(u64::MAX),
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

/// Keeps the earliest times of each grant for `instance`, sorted by epoch.
fn first_of_each(mut logged: Vec<LoggedGrant>, instance: &str) -> Vec<LoggedGrant> {
    logged.retain(|grant| grant.instance == instance);
    logged.sort_by_key(|grant| (grant.epoch, grant.applied_ns));
    logged.dedup_by(|later, first| {
        let is_same = later.epoch == first.epoch;
        if is_same {
            first.cleared_ns = first.cleared_ns.into_iter().chain(later.cleared_ns).min();
        }
        is_same
    });
    logged
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_grant_that_waits_is_cleared_by_the_first_daemon_that_acts_on_it() {
        let granted = |epoch, rest| {
            format!("{GRANTED}boot_ns={epoch}0 epoch={epoch} holder=\"ds1\" group=\"a\"{rest}")
        };
        let cleared = |index, at_ns| format!("{CLEARED}boot_ns={at_ns} index={index}");
        let waits = " waits=true";
        let slow = [granted(2, ""), granted(4, waits), cleared(5, 70), granted(8, waits)];
        let quick = [granted(3, " waits=false"), granted(4, waits), cleared(3, 45), cleared(4, 60)];
        let grants = first_of_each([slow, quick].map(LoggedGrant::all).concat(), "a");
        let times: Vec<_> = grants.iter().map(|grant| (grant.epoch, grant.cleared_ns)).collect();
        assert_eq!(times, [(2, Some(20)), (3, Some(30)), (4, Some(60)), (8, None)]);
    }
}
