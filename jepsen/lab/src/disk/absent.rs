//! A stub of the disk module for builds without the `full` feature. No disk can be created.

use std::path::{Path, PathBuf};

use crate::Result;

#[derive(Clone, Copy, Debug)]
pub enum Make {}

#[derive(Debug)]
pub enum Disk {}

impl Disk {
    pub(crate) fn make(make: Make, _directory: PathBuf, _mib: u64) -> Result<Disk> {
        match make {}
    }
}

pub(crate) fn sweep(_temporary: &Path) -> Vec<PathBuf> {
    Vec::new()
}
