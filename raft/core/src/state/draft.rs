//! A revision that travels as its changes, in as many entries as they need.
//!
//! Each entry applies its changes to a draft, so none takes long to send or to apply. The last one
//! puts the draft in force. There is one draft at most, and it ends with its leader's term.

use std::collections::BTreeSet;
use std::sync::Arc;

use leasehold_model::{Change, Config, Revision};
use serde::{Deserialize, Serialize};

use super::{Command, Note, Outcome, State};

/// One entry's share of a revision.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Part {
    /// The revision that the changes apply to. It must still be in force.
    pub base: Revision,
    /// The log index of the previous part. Absent in the first.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub follows: Option<u64>,
    pub changes: Vec<Change>,
    pub then: Then,
}

/// What follows the changes of a [`Part`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Then {
    /// More parts. `percent` of the revision has been sent.
    More { percent: u8 },
    /// The draft comes into force.
    Commit {
        note: Note,
        /// What it costs to keep the base in the history: the JSON length of all that the new
        /// document does not share with it. The proposer counts, as for [`Note::bytes`].
        unshared_bytes: u64,
    },
}

/// The document in force, with the parts that have arrived so far.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Draft {
    /// The log index of the latest part.
    pub index: u64,
    pub percent: u8,
    pub(super) config: Arc<Config>,
}

impl State {
    pub(super) fn apply_part(&mut self, index: u64, at: u64, part: &Part) -> Outcome {
        if let Some(conflict) = self.conflict(Some(part.base)) {
            return conflict;
        }
        let so_far = match (part.follows, self.draft.take()) {
            (None, _) => self.config.clone(),
            (Some(previous), Some(draft)) if draft.index == previous => draft.config,
            (Some(_), _) => return Outcome::Stale,
        };
        let Some(config) = so_far.with(&part.changes).map(Arc::new) else {
            return Outcome::Refused(format!("the changes do not fit revision {}", part.base));
        };
        match &part.then {
            &Then::More { percent } => {
                self.draft = Some(Draft { index, percent, config });
                Outcome::Done
            }
            Then::Commit { note, unshared_bytes } => {
                self.apply_config(index, at, &config, Some(note), Some(*unshared_bytes))
            }
        }
    }

    /// The parts that put `next` in force, each of about `limit` bytes unless one item is longer.
    /// The proposer fills in [`Part::follows`], and `note.bytes` is filled in here.
    #[must_use]
    pub fn parts(&self, next: &Config, mut note: Note, limit: u64) -> Vec<Part> {
        let changed = next.virtual_servers.since(&self.config.virtual_servers).map(|one| one.key);
        // JSON leaves an empty list out, so an excerpt must have a server if its document has one.
        let any = next.virtual_servers.iter().next().map(|one| one.key());
        let old = self.config.virtual_servers.iter().next().map(|one| one.key());
        let keys: BTreeSet<_> = changed.chain(any).chain(old).collect();
        let unshared_bytes = json_length(&self.config.excerpt(&keys));
        let known = self.in_force().origin.map(|origin| origin.note.bytes);
        note.bytes = match known.and_then(|bytes| bytes.checked_sub(unshared_bytes)) {
            Some(shared) => shared + json_length(&next.excerpt(&keys)),
            None => json_length(next),
        };

        let part = |changes, then| Part { base: self.revision, follows: None, changes, then };
        let all = next.changes_since(&self.config);
        let count = all.len();
        let (mut parts, mut changes, mut bytes) = (Vec::new(), Vec::new(), 0);
        for (sent, change) in all.into_iter().enumerate() {
            let length = json_length(&change) + 1;
            if bytes > 0 && bytes + length > limit {
                let percent = u8::try_from(sent * 100 / count).unwrap_or(100);
                parts.push(part(std::mem::take(&mut changes), Then::More { percent }));
                bytes = 0;
            }
            bytes += length;
            changes.push(change);
        }
        parts.push(part(changes, Then::Commit { note, unshared_bytes }));
        parts
    }
}

impl Command {
    /// Puts `config` in force as one entry, which every version reads. Fills in `note.bytes`.
    #[must_use]
    pub fn whole(config: Config, if_revision: Option<Revision>, note: Note) -> Self {
        let note = Some(Note { bytes: json_length(&config), ..note });
        Self::Apply { config: Arc::new(config), if_revision, note }
    }
}

/// Whether `config` costs no more to log whole than as its changes: one page of the disk.
#[must_use]
pub fn is_small(config: &Config) -> bool {
    serde_json::to_writer(&mut [0; 4096][..], config).is_ok()
}

pub(super) fn json_length(value: &impl Serialize) -> u64 {
    serde_json::to_vec(value).expect("a configuration has no map keys that JSON lacks").len() as u64
}
