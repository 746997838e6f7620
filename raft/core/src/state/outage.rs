//! The length of an outage, and how well it is known.

use serde::{Deserialize, Serialize};

/// Outages that differ by no more than this, or by a twentieth, are recorded as one.
const SIMILAR_WITHIN_MS: u64 = 50;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Outage {
    pub ms: u64,
    pub precision: Precision,
}

/// A better precision is greater.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Precision {
    /// The outage may have begun much earlier.
    AtLeast,
    /// Its beginning or its end is an estimate.
    About,
    /// The old holder has said when it stopped, and the new holder when it began.
    Exact,
}

impl Outage {
    #[must_use]
    pub fn is_similar(self, other: Self) -> bool {
        self.precision == other.precision
            && self.ms.abs_diff(other.ms) <= SIMILAR_WITHIN_MS.max(self.ms / 20)
    }
}
