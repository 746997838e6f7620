//! Reserves disk space for lease changes, in case something else fills the disk.
//!
//! A member must exit if its log cannot grow. So this module reserves blocks past the end of the
//! log file, enough for lease changes over a long time. Larger writes first check the free space
//! with this module.

use std::fs::{File, OpenOptions};
use std::io;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use nix::errno::Errno;
use nix::fcntl::{FallocateFlags, fallocate};
use nix::sys::statfs::fstatfs;

use super::StoreError;
use super::open::{SUBDIRECTORY, log_path};

/// The log file grows by doubling. The reserve is the space for one doubling plus this much. A new
/// configuration is accepted only if this much is also free.
const SPARE: u64 = 16 << 20;

/// Left free for the rest of the data directory and for other programs.
const FOR_OTHERS: u64 = 1 << 20;

/// The unit of `st_blocks`, in bytes.
const BLOCK: u64 = 512;

/// The disk space that is reserved for one store's log.
#[derive(Debug)]
pub struct DiskReserve {
    dir: PathBuf,
    log: File,
}

impl DiskReserve {
    /// Opens the reserve of the store in `dir`. The store must exist.
    pub fn open(dir: &Path) -> Result<DiskReserve, StoreError> {
        let path = log_path(&dir.join(SUBDIRECTORY));
        let log = OpenOptions::new().read(true).write(true).open(&path);
        let log = log.map_err(StoreError::io(&path, "open the Raft log"))?;
        Ok(DiskReserve { dir: dir.to_owned(), log })
    }

    /// Tops up the reserve. If the disk is too full to accept another configuration, returns the
    /// remedy to show to the operator.
    pub fn top_up(&self) -> io::Result<Option<String>> {
        let free = reserve(&self.log)?;
        let missing = SPARE.saturating_sub(free).div_ceil(1 << 20);
        Ok((missing > 0).then(|| format!("free up {missing} MiB in {}", self.dir.display())))
    }
}

/// Reserves space for the log. Returns the bytes still free, or 0 if there is not enough space.
fn reserve(log: &File) -> io::Result<u64> {
    let file = log.metadata()?;
    let wanted = file.len() * 2 + SPARE;
    let more = wanted.saturating_sub(file.blocks() * BLOCK);
    let disk = fstatfs(log)?;
    let free = disk.blocks_available() * u64::try_from(disk.block_size()).unwrap_or(0);
    if more == 0 {
        return Ok(free);
    }
    if more + FOR_OTHERS > free {
        return Ok(0);
    }
    let all = i64::try_from(wanted).map_err(io::Error::other)?;
    match fallocate(log, FallocateFlags::FALLOC_FL_KEEP_SIZE, 0, all) {
        // The file system may not support reserving. The space is then unreserved, but free for
        // now.
        Ok(()) | Err(Errno::EOPNOTSUPP | Errno::ENOSYS) => Ok(free - more),
        Err(Errno::ENOSPC | Errno::EDQUOT) => Ok(0),
        Err(error) => Err(error.into()),
    }
}

/// The bytes that the log occupies, with its reserve.
pub(super) fn allocated(log: &File) -> u64 {
    log.metadata().map_or(0, |file| file.blocks() * BLOCK)
}

/// Reserves space again after the log was truncated or replaced, which frees its reserve. On a full
/// disk, takes back as much as it can of what was [`allocated`] before. [`DiskReserve`] reports
/// any lack of space.
pub(super) fn reclaim(log: &File, allocated_before: u64) {
    if reserve(log).is_ok_and(|free| free > 0) {
        return;
    }
    let mut wanted = i64::try_from(allocated_before).unwrap_or(0);
    while let Err(Errno::ENOSPC | Errno::EDQUOT) =
        fallocate(log, FallocateFlags::FALLOC_FL_KEEP_SIZE, 0, wanted)
    {
        wanted = wanted / 8 * 7;
    }
}

/// Frees the reserved blocks. On a full disk, a rewrite of the log needs that space.
pub(super) fn release(log: &File) -> io::Result<()> {
    log.set_len(log.metadata()?.len())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn space_to_double_is_reserved_without_changing_the_length() {
        let file = tempfile::tempfile().unwrap();
        file.set_len(1 << 20).unwrap();
        assert!(reserve(&file).unwrap() > 0);
        let now = file.metadata().unwrap();
        assert_eq!(now.len(), 1 << 20);
        assert!(now.blocks() * BLOCK >= (2 << 20) + SPARE, "{} blocks", now.blocks());
        release(&file).unwrap();
        let now = file.metadata().unwrap();
        assert_eq!(now.len(), 1 << 20);
        assert!(now.blocks() * BLOCK <= 1 << 20, "{} blocks", now.blocks());
    }

    #[test]
    fn nothing_is_reserved_if_the_reserve_does_not_fit() {
        let file = tempfile::tempfile().unwrap();
        // A sparse file that is far larger than the disk.
        file.set_len(1 << 43).unwrap();
        assert_eq!(reserve(&file).unwrap(), 0);
        assert_eq!(file.metadata().unwrap().blocks(), 0);
    }
}
