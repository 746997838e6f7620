//! The number of the last batch written, kept in a file beside the log.
//!
//! An outdated log is internally consistent, so it opens without error. Examples are a restored
//! copy, or a log that the engine rolled back. To detect this, each batch contains its own number.
//! Once the batch is durable, the number is also written to this file, the *mark*. The mark is not
//! synced, so it may lag behind the log after a power cut, but it is never ahead. A log that is
//! behind the mark has therefore lost acknowledged writes.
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
