//! A cluster whose members start from data directories that were stored earlier.

use std::fs;
use std::path::Path;

use super::{Cluster, Plan};
use crate::netns::run;
use crate::{LabError, Result};

impl Cluster {
    /// Makes the directors' hosts, and starts no daemon. `archive` has a data directory for each
    /// director, under its name. The plan's subnet must be that of the stored members.
    ///
    /// The daemons' wall clocks go on from the time of the archive, so its certificates never expire.
    /// Each host has its own pins, because other tests may run the same members.
    pub fn from_archive(plan: &Plan, archive: &Path) -> Result<Cluster> {
        let plan = Plan { wall_clocks: true, own_pins: true, ..plan.clone() };
        let mut cluster = Cluster::without_members(&plan)?;
        let archive = archive.display().to_string();
        let directory = cluster.directory.join(".").display().to_string();
        run("tar", &["-xzf", &archive, "-C", &directory])?;
        let stored = fs::metadata(cluster.directory.join("ds1/node.json"));
        let stored = stored.and_then(|file| file.modified()).map_err(LabError::system(archive))?;
        let age = i64::try_from(stored.elapsed().unwrap_or_default().as_secs()).unwrap_or_default();
        for nth in 1..=plan.directors {
            let index = cluster.add_host(&format!("ds{nth}"), "director")?;
            if let Some(clock) = &cluster.nodes[index].wall_clock {
                // The members wrote their last entries within a minute of that file.
                clock.shift((60 - age) * 1_000_000_000)?;
            }
        }
        Ok(cluster)
    }
}
