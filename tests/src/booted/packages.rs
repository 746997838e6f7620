//! The binary under test and its packages, which `.ci/build/test-packages` builds once.

use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use leasehold_lab::{LabError, Result, find_binary};

use crate::root;

#[derive(Clone, Debug)]
pub struct Packages {
    folder: PathBuf,
}

impl Packages {
    pub fn under_test() -> Result<Self> {
        Self::build(&[&find_binary()?])
    }

    /// An older release, with the units under test. It has no RPM.
    pub fn older(binary: &Path) -> Result<Self> {
        Self::build(&[&find_binary()?, binary])
    }

    /// The binary has no symbols, so that it is copied quickly.
    pub fn binary(&self) -> PathBuf {
        self.folder.join("leasehold")
    }

    pub fn deb(&self) -> PathBuf {
        self.folder.join("leasehold.deb")
    }

    pub fn rpm(&self) -> PathBuf {
        self.folder.join("leasehold.rpm")
    }

    fn build(binaries: &[&Path]) -> Result<Self> {
        let mut script = Command::new("sh");
        script.arg(root().join(".ci/build/test-packages")).args(binaries);
        let output = script.stdin(Stdio::null()).output().expect("a shell");
        if !output.status.success() {
            let stderr = String::from_utf8_lossy(&output.stderr).into_owned();
            return Err(LabError::Command { command: format!("{script:?}"), stderr });
        }
        Ok(Self { folder: String::from_utf8_lossy(&output.stdout).trim().into() })
    }
}
