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
        for nth in 1..=plan.directors {
            let name = format!("ds{nth}");
            let index = cluster.add_host(&name, "director")?;
            run("tar", &["-xzf", &archive, "-C", &directory, &name])?;
            let node = &cluster.nodes[index];
            let stored = fs::metadata(node.data_dir.join("node.json")).and_then(|it| it.modified());
            let age = stored.map_err(LabError::system(&archive))?.elapsed().unwrap_or_default();
            if let Some(clock) = &node.wall_clock {
                // The member wrote its last entry within a minute of that file.
                let seconds = i64::try_from(age.as_secs()).unwrap_or_default() - 60;
                clock.shift(-seconds * 1_000_000_000)?;
            }
        }
        Ok(cluster)
    }
}
