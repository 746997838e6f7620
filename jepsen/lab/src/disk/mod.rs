//! A separate disk for one member. Tests can fill and stall any disk. A FUSE disk (a layer) can
//! also be slow, return errors, and lose unsynced data.

mod ext4;
mod image;
mod layer;
mod serve;
#[cfg(test)]
mod tests;

use std::fs;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use nix::mount::{MntFlags, umount2};

use crate::netns::run;
use crate::owner::Owner;
use crate::{LabError, Result};

use ext4::Ext4;
use layer::Layer;

pub use layer::{Syncs, Unsynced};

/// The kind of file system on a disk.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Make {
    /// The kernel's ext4 in an image file.
    Ext4,
    /// A FUSE file system in the memory of this process.
    Layer,
}

/// A mounted file system. Dropping it unmounts and removes it.
#[derive(Debug)]
pub struct Disk {
    backend: Backend,
    mib: u64,
    stalled: AtomicBool,
}

#[derive(Debug)]
enum Backend {
    Ext4(Ext4),
    Layer(Layer),
}

impl Disk {
    /// Creates a disk of `mib` MiB and mounts it on `directory`, which is created if missing.
    pub fn make(make: Make, directory: PathBuf, mib: u64) -> Result<Disk> {
        fs::create_dir_all(&directory)
            .map_err(LabError::system(directory.display().to_string()))?;
        let made = match make {
            Make::Ext4 => Backend::Ext4(Ext4::make(directory, mib)?),
            Make::Layer => Backend::Layer(Layer::mount(&directory, mib << 20)?),
        };
        Ok(Disk { backend: made, mib, stalled: false.into() })
    }

    /// Uses up all free disk space. Undone by [`free`](Self::free).
    pub fn fill(&self) -> Result<()> {
        match &self.backend {
            Backend::Ext4(disk) => disk.fill(),
            Backend::Layer(layer) => {
                layer.limit(None);
                Ok(())
            }
        }
    }

    /// Releases the disk space that [`fill`](Self::fill) took.
    pub fn free(&self) -> Result<()> {
        match &self.backend {
            Backend::Ext4(disk) => disk.free(),
            Backend::Layer(layer) => {
                layer.limit(Some(self.mib << 20));
                Ok(())
            }
        }
    }

    /// Blocks all writes and syncs until [`thaw`](Self::thaw).
    pub fn stall(&self) -> Result<()> {
        match &self.backend {
            Backend::Ext4(disk) => disk.stall()?,
            Backend::Layer(layer) => layer.stall(),
        }
        self.stalled.store(true, Ordering::Relaxed);
        Ok(())
    }

    pub fn is_stalled(&self) -> bool {
        self.stalled.load(Ordering::Relaxed)
    }

    /// Unblocks writes and syncs.
    pub fn thaw(&self) -> Result<()> {
        match &self.backend {
            Backend::Ext4(disk) => disk.thaw()?,
            Backend::Layer(layer) => layer.thaw(),
        }
        self.stalled.store(false, Ordering::Relaxed);
        Ok(())
    }

    /// Delays each sync by `take`. Zero removes the delay.
    pub fn slow_syncs(&self, take: Duration) -> Result<()> {
        self.layer().map(|layer| layer.slow_syncs(take))
    }

    /// Sets the outcome of syncs. Returns how many have failed so far.
    pub fn fail_syncs(&self, syncs: Syncs) -> Result<u64> {
        self.layer().map(|layer| layer.fail_syncs(syncs))
    }

    /// Sets whether reads fail with EIO.
    pub fn fail_reads(&self, fail: bool) -> Result<()> {
        self.layer().map(|layer| layer.fail_reads(fail))
    }

    /// Blocks syncs. Returns once a sync is waiting and there is unsynced data. [`cut`](Self::cut)
    /// and [`thaw`](Self::thaw) unblock the syncs.
    pub fn catch_a_sync(&self) -> Result<()> {
        self.layer()?.catch_a_sync()
    }

    /// Cuts the power: unsynced data is lost or torn. Every process that uses the disk must have
    /// been sent SIGKILL. Returns the number of unsynced bytes.
    pub fn cut(&self, unsynced: Unsynced) -> Result<usize> {
        self.layer().map(|layer| layer.cut(unsynced))
    }

    /// Makes all of a layer's data durable, as background writeback would.
    pub fn settle(&self) {
        if let Backend::Layer(layer) = &self.backend {
            layer.sync_all();
        }
    }

    /// Whether this is a FUSE disk, which supports more faults than filling and stalling.
    pub fn is_layer(&self) -> bool {
        matches!(self.backend, Backend::Layer(_))
    }

    fn layer(&self) -> Result<&Layer> {
        match &self.backend {
            Backend::Layer(layer) => Ok(layer),
            Backend::Ext4(_) => {
                Err(LabError::Argument("this fault needs the disk `layer`, not `ext4`".to_owned()))
            }
        }
    }
}

/// Unmounts lazily, which works even while files are open.
fn remove(directory: &Path) {
    // A frozen file system can't be unmounted. Thawing fails harmlessly if it is not frozen.
    let _ = run("fsfreeze", &["-u", &directory.display().to_string()]);
    let _ = umount2(directory, MntFlags::MNT_DETACH);
}

/// Unmounts and removes the disks that dead test processes had mounted below `temporary`.
pub(crate) fn sweep(temporary: &Path) -> Vec<PathBuf> {
    let Ok(mounts) = fs::read_to_string("/proc/self/mounts") else { return Vec::new() };
    let mut swept = Vec::new();
    for line in mounts.lines() {
        let Some(at) = line.split(' ').nth(1).map(Path::new) else { continue };
        let Ok(below) = at.strip_prefix(temporary) else { continue };
        let top = below.components().next().map(|first| first.as_os_str().to_string_lossy());
        let Some(top) = top else { continue };
        let owner = top.strip_prefix("leasehold-lab-").and_then(Owner::parse);
        if owner.is_some_and(|(owner, _)| !owner.is_alive()) {
            remove(at);
            let _ = fs::remove_dir_all(temporary.join(top.as_ref()));
            swept.push(at.to_path_buf());
        }
    }
    swept
}
