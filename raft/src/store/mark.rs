//! The number of the last batch written, kept in a file beside the log.
//!
//! An outdated log is internally consistent: a restored copy, or a state that the engine rolled
//! back to, opens without error. So each batch contains its number, which is also written to this
//! file, the *mark*, once the batch is durable. The mark is not synced. It may lag after a power
//! cut, but is never ahead, so a log that is behind the mark has lost acknowledged writes.
//!
//! Restoring a whole data directory restores the mark too, and is not detected.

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
    /// Opens the mark. Also returns its batch number, unless the file is new or damaged.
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
