//! Temporary directories.

use std::fs;
use std::ops::Deref;
use std::path::{Path, PathBuf};

use crate::owner::{Owner, next_number};
use crate::{LabError, Result};

/// A new temporary directory, removed when dropped. In a struct, declare this field after the
/// processes that use the directory, so that they are dropped first.
#[derive(Debug)]
pub struct Scratch(PathBuf);

impl Scratch {
    pub fn new() -> Result<Scratch> {
        // The sweep reads the owner from this name.
        let name = format!("leasehold-lab-{}-{}", Owner::this().tag(), next_number());
        let path = std::env::temp_dir().join(name);
        fs::create_dir_all(&path).map_err(LabError::system(path.display().to_string()))?;
        Ok(Scratch(path))
    }
}

impl Deref for Scratch {
    type Target = Path;

    fn deref(&self) -> &Path {
        &self.0
    }
}

impl Drop for Scratch {
    fn drop(&mut self) {
        let _ = fs::remove_dir_all(&self.0);
    }
}
