//! Tests of opening a log that was not closed cleanly.

use std::fs;
use std::os::unix::fs::{MetadataExt, PermissionsExt, chown};

use super::*;
use crate::store::{StoreError, last_state};

const MARKER: &str = "raft/synced";
const LOG: &str = "raft/log.redb";

fn file_of(dir: &Path) -> u64 {
    fs::metadata(dir.join(LOG)).unwrap().ino()
}

fn read_marker(dir: &Path) -> String {
    fs::read_to_string(dir.join(MARKER)).unwrap()
}

const IN_USE: &str = "no!\n";

#[test]
fn a_log_is_rewritten_only_if_it_was_not_closed_cleanly() {
    in_a_directory(async |dir| {
        let entries: Vec<_> = (0..50).map(|index| long(1, index, 2000)).collect();
        let mut opened = open(dir).unwrap();
        append(&mut opened, entries.clone()).await;
        assert_eq!(read_marker(dir), IN_USE);
        let file = file_of(dir);
        let opened = reopen(opened, dir);
        assert_eq!(file_of(dir), file, "it was closed cleanly");
        drop(opened);
        assert_eq!(read_marker(dir), "yes\n");

        for marker in [IN_USE, "no", "ye", "yes\nand more", ""] {
            fs::write(dir.join(MARKER), marker).unwrap();
            // Simulate the leftover of an interrupted rewrite.
            fs::write(dir.join("raft/log.redb.new"), b"half of a log").unwrap();
            let file = file_of(dir);
            let mut opened = open(dir).unwrap();
            assert_ne!(file_of(dir), file, "{marker:?}");
            assert!(!dir.join("raft/log.redb.new").exists());
            assert_eq!(read_all(&mut opened).await, entries);
            drop(opened);
            assert_eq!(read_marker(dir), "yes\n");
        }
        fs::remove_file(dir.join(MARKER)).unwrap();
        let file = file_of(dir);
        drop(open(dir).unwrap());
        assert_ne!(file_of(dir), file);
    });
}

#[test]
fn a_rewritten_log_keeps_its_owner_and_mode() {
    in_a_directory(async |dir| {
        drop(open(dir).unwrap());
        let log = dir.join(LOG);
        fs::set_permissions(&log, fs::Permissions::from_mode(0o640)).unwrap();
        // Only root can change a file's owner.
        let given = chown(&log, Some(1234), Some(1234)).is_ok();
        fs::remove_file(dir.join(MARKER)).unwrap();
        drop(open(dir).unwrap());
        let copy = fs::metadata(&log).unwrap();
        assert_eq!(copy.mode() & 0o777, 0o640);
        assert!(!given || (copy.uid(), copy.gid()) == (1234, 1234));
    });
}

#[test]
fn a_damaged_log_is_not_rewritten() {
    in_a_directory(async |dir| {
        let mut opened = open(dir).unwrap();
        append(&mut opened, (0..50).map(|index| long(1, index, 2000))).await;
        drop(opened);
        let log = dir.join(LOG);
        let mut bytes = fs::read(&log).unwrap();
        let end = bytes.len();
        bytes[4096..end].fill(0x5a);
        fs::write(&log, bytes).unwrap();
        fs::write(dir.join(MARKER), IN_USE).unwrap();
        let file = file_of(dir);
        let why = open_or_report(dir).err().unwrap().to_string();
        assert!(why.contains("damaged") && why.contains("reboot the host"), "{why}");
        assert_eq!(file_of(dir), file);
        assert!(!dir.join("raft/log.redb.new").exists());
        assert_eq!(read_marker(dir), IN_USE);
    });
}

/// An older copy of the log is internally consistent, so only the mark reveals it.
#[test]
fn an_outdated_log_is_not_rewritten() {
    in_a_directory(async |dir| {
        let mut opened = open(dir).unwrap();
        append(&mut opened, [blank(1, 0)]).await;
        drop(opened);
        let older = fs::read(dir.join(LOG)).unwrap();
        let mut opened = open(dir).unwrap();
        append(&mut opened, [blank(1, 1)]).await;
        drop(opened);
        fs::write(dir.join(LOG), older).unwrap();
        fs::write(dir.join(MARKER), IN_USE).unwrap();
        let file = file_of(dir);
        let why = open(dir).err().unwrap().to_string();
        assert!(why.contains("the log ends at write") && why.contains("reboot the host"), "{why}");
        assert_eq!((file_of(dir), read_marker(dir).as_str()), (file, IN_USE));
    });
}

#[test]
fn a_log_in_use_is_left_alone() {
    in_a_directory(async |dir| {
        let opened = open(dir).unwrap();
        let file = file_of(dir);
        assert!(matches!(open(dir), Err(StoreError::InUse { .. })));
        assert!(matches!(last_state(dir).await, Err(StoreError::InUse { .. })));
        assert_eq!((file_of(dir), read_marker(dir).as_str()), (file, IN_USE));
        drop(opened);
    });
}

#[test]
fn a_read_only_open_changes_nothing() {
    in_a_directory(async |dir| {
        drop(open(dir).unwrap());
        fs::write(dir.join(MARKER), IN_USE).unwrap();
        let before = (file_of(dir), fs::read(dir.join(LOG)).unwrap());
        last_state(dir).await.unwrap();
        assert_eq!((file_of(dir), fs::read(dir.join(LOG)).unwrap()), before);
        assert_eq!(read_marker(dir), IN_USE);
        fs::remove_file(dir.join(MARKER)).unwrap();
        last_state(dir).await.unwrap();
        assert!(!dir.join(MARKER).exists());
    });
}
