//! The snapshot: one file, replaced as a whole.
//!
//! The file is one frame, in the same format as a log entry. It is sent to other members unchanged,
//! so the receiver detects a bit that was flipped on either disk or in transit.

use std::fs::{self, File};
use std::io::{self, Write};
use std::path::{Path, PathBuf};

use leasehold_raft_core::state::State;
use serde::{Deserialize, Serialize};
use serde_json::value::{RawValue, to_raw_value};

use super::StoreError;
use super::frame::{self, FrameError};
use super::open::remove;
use crate::SnapshotMeta;
use crate::types::voter_sets;

const NAME: &str = "snapshot";
const UNFINISHED: &str = "snapshot.new";

/// What a snapshot holds.
#[derive(Clone, Debug, PartialEq, Deserialize)]
#[serde(try_from = "Stored")]
pub(super) struct Content {
    pub(super) meta: SnapshotMeta,
    pub(super) state: State,
}

/// The serialised form of [`Content`].
#[derive(Serialize, Deserialize)]
struct Stored {
    meta: SnapshotMeta,
    state: State,
    /// See [`State::pack`]. The lists are parsed one at a time, which saves memory.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    changes: Vec<Box<RawValue>>,
}

impl TryFrom<Stored> for Content {
    type Error = &'static str;

    fn try_from(Stored { meta, state, changes }: Stored) -> Result<Self, Self::Error> {
        let changes = changes.into_iter().map(|list| serde_json::from_str(list.get()).ok());
        let mut state =
            state.unpack(changes).ok_or("the history does not match the configuration")?;
        state.voters = voter_sets(meta.last_membership.membership());
        Ok(Self { meta, state })
    }
}

impl Content {
    pub(super) fn encode(&self) -> io::Result<Vec<u8>> {
        let Self { meta, mut state } = self.clone();
        let changes = state.pack().map(|list| to_raw_value(&list)).collect::<Result<_, _>>()?;
        Ok(frame::encode_as(self.state.format(), &Stored { meta, state, changes })?)
    }

    /// Decodes a snapshot received from another member.
    pub(super) fn decode(frame: &[u8]) -> io::Result<Self> {
        frame::decode(frame).map_err(|broken| invalid(&broken))
    }
}

fn invalid(broken: &FrameError) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, format!("cannot read the snapshot: {broken}"))
}

/// The snapshot file of one store.
#[derive(Debug)]
pub(super) struct SnapshotFile {
    dir: PathBuf,
    /// The metadata of the snapshot in the file, if there is one.
    pub(super) meta: Option<SnapshotMeta>,
}

impl SnapshotFile {
    pub(super) fn path_in(dir: &Path) -> PathBuf {
        dir.join(NAME)
    }

    /// Opens the file, if there is one.
    pub(super) fn open(dir: &Path) -> Result<(Self, Option<Content>), StoreError> {
        let path = Self::path_in(dir);
        let frame = match fs::read(&path) {
            Ok(frame) => frame,
            Err(error) if error.kind() == io::ErrorKind::NotFound => {
                return Ok((Self { dir: dir.to_owned(), meta: None }, None));
            }
            Err(error) => return Err(StoreError::io(&path, "read the snapshot")(error)),
        };
        let content: Content = frame::decode(&frame).map_err(|broken| match broken {
            FrameError::Version(_) => {
                StoreError::newer(&path, format!("the snapshot has {broken}"))
            }
            FrameError::Damaged(what) => {
                StoreError::damaged(&path, format!("the snapshot: {what}"))
            }
        })?;
        let file = Self { dir: dir.to_owned(), meta: Some(content.meta.clone()) };
        Ok((file, Some(content)))
    }

    /// Replaces the file with `frame`, unless the file is newer: a slow local build must not
    /// overwrite a snapshot installed from the leader.
    pub(super) fn replace(&mut self, meta: &SnapshotMeta, frame: &[u8]) -> io::Result<()> {
        let newest = self.meta.as_ref().and_then(|meta| meta.last_log_id);
        if meta.last_log_id < newest {
            return Ok(());
        }
        self.write(frame).map_err(|error| {
            // Free the partial file's space if possible, and report the original error.
            let _ = remove(&self.dir.join(UNFINISHED));
            let path = Self::path_in(&self.dir);
            io::Error::new(error.kind(), format!("{}: cannot write: {error}", path.display()))
        })?;
        self.meta = Some(meta.clone());
        Ok(())
    }

    fn write(&self, frame: &[u8]) -> io::Result<()> {
        let unfinished = self.dir.join(UNFINISHED);
        let mut file = File::create(&unfinished)?;
        file.write_all(frame)?;
        file.sync_all()?;
        fs::rename(&unfinished, Self::path_in(&self.dir))?;
        // The snapshot's new name must be durable before the entries that the snapshot covers are
        // purged.
        File::open(&self.dir)?.sync_all()
    }

    pub(super) fn read(&self) -> io::Result<Option<(SnapshotMeta, Vec<u8>)>> {
        let Some(meta) = &self.meta else { return Ok(None) };
        let frame = fs::read(Self::path_in(&self.dir))?;
        // Verify without parsing, to be quick: openraft applies no entry until this call returns.
        frame::verify(&frame).map_err(|broken| invalid(&broken))?;
        Ok(Some((meta.clone(), frame)))
    }
}
