//! Puts Leasehold and its files on this host. No file is ever replaced, and none is left half written.

use std::fs::{self, File, Permissions};
use std::io::{self, Read};
use std::os::unix::fs::PermissionsExt;
use std::path::Path;

use anyhow::{Context, anyhow, ensure};
use leasehold_raft::identity::SharedSecret;
use serde::{Deserialize, Serialize};

use super::run;
use crate::commands::setup::package::Format;
use crate::support::units;

/// The files get the places that they have in the packages, so that a package can replace them later.
const BINARY: &str = "/usr/bin/leasehold";
const UNITS: [(&str, &str); 2] = [
    ("leasehold.service", include_str!("../../../../systemd/leasehold.service")),
    ("leasehold-witness@.service", include_str!("../../../../systemd/leasehold-witness@.service")),
];
const UNIT_DIRECTORY: &str = "/usr/lib/systemd/system";
const SYSCTL_PATH: &str = "/usr/lib/sysctl.d/60-leasehold.conf";
const SYSCTLS: &str = include_str!("../../../../packaging/60-leasehold.conf");

/// Defines `apply_sysctls`, which the packages run too.
const PACKAGE_SCRIPTS: &str = include_str!("../../../../packaging/scripts.sh");

#[derive(Serialize, Deserialize)]
pub(in crate::commands::setup) struct Secrets {
    pub(in crate::commands::setup) of_directors: String,
    pub(in crate::commands::setup) of_witnesses: String,
}

pub(super) fn has_units() -> bool {
    UNITS.iter().all(|(name, _)| units::has_file(name))
}

/// A package is the file `package` in the current directory.
pub(super) fn install(package: Option<Format>) -> anyhow::Result<()> {
    match package {
        Some(Format::Deb) => return run("dpkg", &["--force-confold", "-i", "package"]).map(drop),
        Some(Format::Rpm) => return run("rpm", &["-U", "package"]).map(drop),
        Some(Format::Archive) => {
            run("tar", &["-xzf", "package", "-C", "/", "--no-overwrite-dir"])?;
        }
        None => {}
    }
    let add = |path: &Path, content: &mut dyn Read, mode| match path.exists() {
        true => Ok(()),
        false => create(path, content, mode),
    };
    add(Path::new(BINARY), &mut File::open("/proc/self/exe")?, 0o755)?;
    add(Path::new(SYSCTL_PATH), &mut SYSCTLS.as_bytes(), 0o644)?;
    run("sh", &["-c", &format!("{PACKAGE_SCRIPTS}\napply_sysctls")])?;
    // The units come last, because the survey takes them for the sign of a complete installation.
    for (name, text) in UNITS.iter().filter(|(name, _)| !units::has_file(name)) {
        add(&Path::new(UNIT_DIRECTORY).join(name), &mut text.as_bytes(), 0o644)?;
    }
    run("systemctl", &["daemon-reload"]).map(drop)
}

pub(super) fn secrets(path: &Path) -> anyhow::Result<Secrets> {
    if !path.exists() {
        create_private(path, &SharedSecret::generate())?;
    }
    let of_witnesses = format!("{}\n", SharedSecret::read(path)?.reveal_for_witness());
    Ok(Secrets { of_directors: fs::read_to_string(path)?, of_witnesses })
}

/// Succeeds too if the file has this text already.
pub(super) fn create_private(path: &Path, text: &str) -> anyhow::Result<()> {
    match fs::read(path) {
        Ok(found) => {
            ensure!(found == text.as_bytes(), "{} has other content; move it away", path.display());
            Ok(())
        }
        Err(_) => create(path, &mut text.as_bytes(), 0o600),
    }
}

fn create(path: &Path, content: &mut dyn Read, mode: u32) -> anyhow::Result<()> {
    let directory = path.parent().context("the path has no directory")?;
    let mut write = || -> io::Result<()> {
        fs::create_dir_all(directory)?;
        let mut file = tempfile::NamedTempFile::new_in(directory)?;
        io::copy(content, &mut file)?;
        file.as_file().set_permissions(Permissions::from_mode(mode))?;
        file.as_file().sync_all()?;
        file.persist_noclobber(path)?;
        File::open(directory)?.sync_all()
    };
    write().map_err(|error| anyhow!("cannot write {}: {error}; correct that", path.display()))
}

pub(super) fn start(unit: &str) -> anyhow::Result<()> {
    run("systemctl", &["enable", "--now", unit]).map(drop)
}
