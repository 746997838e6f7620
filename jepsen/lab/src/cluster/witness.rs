//! Runs a witness without privileges, as `leasehold-witness@.service` does.

use std::fs;
use std::os::unix::fs::{MetadataExt, PermissionsExt};
use std::path::Path;

use crate::files::create_directory;
use crate::netns::run;
use crate::{LabError, Program, Result};

/// `nobody` stands in for the unit's dynamic user.
pub(super) const USER: u32 = 65534;

/// Stands in for the unit's `CPUWeight=`. Directors take this value by themselves, unless they start
/// with another than 0, and would starve a witness that shares their CPUs.
const NICE: i8 = -15;

/// Sets the daemon's user, and prepares its data directory like `StateDirectory=`: the files change
/// their owner only if the directory itself has another.
pub(super) fn as_its_unit_does(daemon: Program, data_dir: &Path) -> Result<Program> {
    create_directory(data_dir)?;
    if !fs::metadata(data_dir).is_ok_and(|found| found.uid() == USER) {
        let path = data_dir.display().to_string();
        run("chown", &["-R", &format!("{USER}:{USER}"), &path])?;
        fs::set_permissions(data_dir, fs::Permissions::from_mode(0o700))
            .map_err(LabError::system(path))?;
    }
    let daemon = daemon.user(USER);
    Ok(if run("nice", &[])?.trim() == "0" { daemon.nice(NICE) } else { daemon })
}
