//! Reserves disk space for lease changes, in case something else fills the disk.
//!
//! A member whose log can't grow must exit. So blocks past the end of the log file are reserved,
//! enough for lease changes over a long time. Larger writes check the free space here first.

use std::fs::{File, OpenOptions};
use std::io;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use nix::errno::Errno;
use nix::fcntl::{FallocateFlags, fallocate};
use nix::sys::statfs::fstatfs;

use super::StoreError;
use super::open::{SUBDIRECTORY, log_path};

/// Reserved in addition to the space for the log file to double, which is how it grows. The same
/// amount must be free to accept a configuration.
const SPARE: u64 = 16 << 20;

/// Left on the disk for the rest of the data directory, and for others.
const FOR_OTHERS: u64 = 1 << 20;

/// What `stat` counts in.
const BLOCK: u64 = 512;

/// The room of one store.
#[derive(Debug)]
pub struct DiskReserve {
    dir: PathBuf,
    log: File,
}

impl DiskReserve {
    /// Of the store in this data directory, which must be there.
    pub fn open(dir: &Path) -> Result<DiskReserve, StoreError> {
        let path = log_path(&dir.join(SUBDIRECTORY));
        let log = OpenOptions::new().read(true).write(true).open(&path);
        let log = log.map_err(StoreError::io(&path, "open the Raft log"))?;
        Ok(DiskReserve { dir: dir.to_owned(), log })
    }

    /// Reserves what the log may need, and says what to do where the disk has no room for another
    /// configuration.
    pub fn keep(&self) -> io::Result<Option<String>> {
        let free = reserve(&self.log)?;
        let missing = SPARE.saturating_sub(free).div_ceil(1 << 20);
        Ok((missing > 0).then(|| format!("free {missing} MiB at {}", self.dir.display())))
    }
}

/// Reserves space for the log. Returns the bytes still free, or 0 if there is not enough space.
pub(super) fn reserve(log: &File) -> io::Result<u64> {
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
        // If the file system cannot reserve, the space is at least free for now.
        Ok(()) | Err(Errno::EOPNOTSUPP | Errno::ENOSYS) => Ok(free - more),
        Err(Errno::ENOSPC | Errno::EDQUOT) => Ok(0),
        Err(error) => Err(error.into()),
    }
}

/// Frees the reserved blocks: a start on a full disk needs space before it writes to the log.
pub(super) fn give_back(log: &File) -> io::Result<()> {
    log.set_len(log.metadata()?.len())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_log_has_room_to_double_without_being_longer() {
        let file = tempfile::tempfile().unwrap();
        file.set_len(1 << 20).unwrap();
        assert!(reserve(&file).unwrap() > 0);
        let now = file.metadata().unwrap();
        assert_eq!(now.len(), 1 << 20);
        assert!(now.blocks() * BLOCK >= (2 << 20) + SPARE, "{} blocks", now.blocks());
        give_back(&file).unwrap();
        let now = file.metadata().unwrap();
        assert_eq!(now.len(), 1 << 20);
        assert!(now.blocks() * BLOCK <= 1 << 20, "{} blocks", now.blocks());
    }

    #[test]
    fn what_does_not_fit_is_left_to_others() {
        let file = tempfile::tempfile().unwrap();
        // Far more than any disk has, and no block of it is written.
        file.set_len(1 << 43).unwrap();
        assert_eq!(reserve(&file).unwrap(), 0);
        assert_eq!(file.metadata().unwrap().blocks(), 0);
    }
}
