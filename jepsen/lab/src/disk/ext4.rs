//! An ext4 file system in an image file, mounted through a loop device.

use std::fs::{self, File};
use std::path::PathBuf;

use crate::netns::run;
use crate::{LabError, Result};

/// A mounted ext4 image, which is unmounted and deleted on drop.
#[derive(Debug)]
pub(super) struct Ext4 {
    directory: PathBuf,
    image: PathBuf,
}

impl Ext4 {
    pub(super) fn make(directory: PathBuf, mib: u64) -> Result<Ext4> {
        let image = directory.with_extension("image");
        let sized = File::create(&image).and_then(|file| file.set_len(mib << 20));
        sized.map_err(LabError::system(image.display().to_string()))?;
        let disk = Ext4 { directory, image };
        let (image, at) = (disk.image.display().to_string(), disk.directory.display().to_string());
        run("mkfs.ext4", &["-q", "-m", "0", "-E", "lazy_itable_init=0", &image])?;
        run("mount", &["-o", "loop", &image, &at])?;
        Ok(disk)
    }

    /// Uses up all free disk space. Undone by [`free`](Self::free).
    pub(super) fn fill(&self) -> Result<()> {
        let at = self.ballast();
        // Large blocks first, then small ones, each until the write fails with ENOSPC.
        for block in ["1M", "4k"] {
            let (from, to) = ("if=/dev/zero".to_owned(), format!("of={}", at.display()));
            let size = format!("bs={block}");
            let arguments = [&from, &to, &size, "oflag=append", "conv=notrunc", "status=none"];
            match run("dd", &arguments) {
                Ok(_) => {}
                Err(LabError::Command { stderr, .. }) if stderr.contains("No space left") => {}
                Err(error) => return Err(error),
            }
        }
        Ok(())
    }

    /// Releases the disk space that [`fill`](Self::fill) took.
    pub(super) fn free(&self) -> Result<()> {
        match fs::remove_file(self.ballast()) {
            Err(error) if error.kind() != std::io::ErrorKind::NotFound => {
                Err(LabError::system(self.ballast().display().to_string())(error))
            }
            Ok(()) | Err(_) => Ok(()),
        }
    }

    /// Blocks all writes and syncs until [`thaw`](Self::thaw).
    pub(super) fn stall(&self) -> Result<()> {
        run("fsfreeze", &["-f", &self.directory.display().to_string()]).map(drop)
    }

    /// Unblocks writes and syncs.
    pub(super) fn thaw(&self) -> Result<()> {
        run("fsfreeze", &["-u", &self.directory.display().to_string()]).map(drop)
    }

    fn ballast(&self) -> PathBuf {
        self.directory.join("ballast")
    }
}

impl Drop for Ext4 {
    fn drop(&mut self) {
        super::remove(&self.directory);
        let _ = fs::remove_file(&self.image);
    }
}
