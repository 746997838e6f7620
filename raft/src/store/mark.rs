//! The number of the last batch written, kept in a file beside the log.
//!
//! An outdated log is consistent in itself: a restored copy, or a state that the engine rolled back
//! to, opens without error. So each batch contains its number, which is also written here once the
//! batch is durable. The mark is not synced and may lag after a power cut, but is never ahead: a
//! log behind it has lost acknowledged writes. Restoring a whole data directory restores the mark
//! too, and is not detected.

use std::fs::{File, OpenOptions};
use std::io;
use std::os::unix::fs::FileExt;
use std::path::Path;

use super::frame;

const NAME: &str = "mark";

pub(super) struct Mark {
    file: File,
}

impl Mark {
    /// Opens the mark, and reads it if a crash left it whole.
    pub(super) fn open(root: &Path) -> io::Result<(Self, Option<u64>)> {
        let mut options = OpenOptions::new();
        let path = root.join(NAME);
        let file = options.read(true).write(true).create(true).truncate(false).open(&path)?;
        let number = frame::decode::<String>(&std::fs::read(&path)?).ok();
        Ok((Self { file }, number.and_then(|number| number.parse().ok())))
    }

    pub(super) fn advance(&self, number: u64) -> io::Result<()> {
        // Fixed width, so that each record overwrites the previous one completely.
        let record = frame::encode(&format!("{number:020}")).map_err(io::Error::from)?;
        self.file.write_all_at(&record, 0)
    }
}
