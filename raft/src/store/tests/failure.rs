//! Tests that after a disk failure every write is refused, with the reason.

use std::io;

use nix::mount::{MntFlags, MsFlags, mount, umount2};

use super::*;
use crate::store::StoreError;
use crate::store::log::{LogCache, LogStore};
use crate::store::mark::Mark;

#[tokio::test]
async fn after_a_failed_write_every_write_is_refused() {
    let dir = tempfile::tempdir().unwrap();
    // The third batch fails. Any later call of the engine makes the counter underflow and fails the
    // test.
    let mut batches_left = 3_u32;
    let engine = Writing(move |_: &[Op]| {
        batches_left -= 1;
        match batches_left {
            0 => Err(io::Error::from_raw_os_error(nix::libc::ENOSPC).into()),
            _ => Ok(()),
        }
    });
    let (mark, _) = Mark::open(dir.path()).unwrap();
    let path = dir.path().join("log");
    let mut log = LogStore::start(Box::new(engine), path, mark, LogCache::default()).unwrap();
    log.blocking_append([blank(1, 0)]).await.unwrap();
    log.blocking_append([blank(1, 1)]).await.unwrap();
    for index in 2..4 {
        let error = log.blocking_append([blank(1, index)]).await.unwrap_err().to_string();
        assert!(error.contains("No space left on device"), "{error}");
        assert!(error.contains("free some space on this filesystem"), "{error}");
    }
    let error = log.save_vote(&crate::Vote::new(9, 1)).await.unwrap_err();
    assert_eq!(error.kind(), io::ErrorKind::StorageFull);
    assert_eq!(log.get_log_reader().await.read_vote().await.unwrap(), None);
}

/// A small tmpfs that is unmounted on drop.
struct Tmpfs(tempfile::TempDir);

impl Tmpfs {
    fn mount(options: &str) -> Self {
        let dir = tempfile::tempdir().unwrap();
        mount(Some("none"), dir.path(), Some("tmpfs"), MsFlags::empty(), Some(options))
            .expect("root may mount a tmpfs");
        Self(dir)
    }

    fn make_read_only(&self) {
        let flags = MsFlags::MS_REMOUNT | MsFlags::MS_RDONLY;
        mount(None::<&str>, self.0.path(), None::<&str>, flags, None::<&str>).unwrap();
    }
}

impl Drop for Tmpfs {
    /// Unmounts lazily, which works even if a failed test still has files open.
    fn drop(&mut self) {
        umount2(self.0.path(), MntFlags::MNT_DETACH).expect("it was mounted");
    }
}

#[tokio::test]
#[ignore = "needs root"]
async fn a_full_disk_ends_in_an_error_that_says_so_and_loses_nothing() {
    let disk = Tmpfs::mount("size=3m");
    let dir = disk.0.path();
    let mut opened = open(dir).unwrap();
    let mut kept = 0;
    let error = loop {
        match opened.log.blocking_append([long(1, kept, 30_000)]).await {
            Ok(()) => kept += 1,
            Err(error) => break error.to_string(),
        }
    };
    assert!(error.contains("No space left on device"), "{error}");
    drop(opened);

    let error = open(dir).err();
    let full = |error: &StoreError| matches!(error, StoreError::Io { .. });
    assert!(error.as_ref().is_none_or(full), "{error:?}");
    // The operator adds disk space.
    let more = Some("size=30m");
    mount(None::<&str>, dir, None::<&str>, MsFlags::MS_REMOUNT, more).unwrap();
    let mut opened = open(dir).unwrap();
    let entries = read_all(&mut opened).await;
    assert!(entries.len() as u64 >= kept, "{} of {kept}", entries.len());
}

#[test]
#[ignore = "needs root"]
fn a_read_only_disk_is_refused_with_a_remedy() {
    for made_before in [true, false] {
        let disk = Tmpfs::mount("size=9m");
        if made_before {
            drop(open(disk.0.path()).unwrap());
        }
        disk.make_read_only();
        let error = open(disk.0.path()).err().unwrap().to_string();
        assert!(error.contains("mount the filesystem writable"), "{error}");
    }
}
