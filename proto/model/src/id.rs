//! Numeric identifiers. None is ever reused.

use std::fmt;

use serde::{Deserialize, Serialize};

macro_rules! id {
    ($(#[$doc:meta])* $name:ident($inner:ty)) => {
        $(#[$doc])*
        #[derive(
            Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize,
        )]
        #[serde(transparent)]
        pub struct $name(pub $inner);

        impl fmt::Display for $name {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                write!(f, "{}", self.0)
            }
        }
    };
}

id! {
    /// A member of the Raft group. The first node is 1. A later node's id is the index of the log
    /// entry that admitted it, so a node with a wiped disk can never rejoin under its old id.
    NodeId(u64)
}
id! {
    /// Identifies the sync group or lone instance that one lease covers. The id is also the group's
    /// slot in the fence.
    GroupId(u32)
}
id! {
    /// The number of a grant: the index of the grant's log entry. An epoch serves as a fencing
    /// token.
    Epoch(u64)
}
id! {
    /// The number of a configuration: the index of the log entry that applied it. 0 means that
    /// there is no configuration yet.
    Revision(u64)
}

impl NodeId {
    /// No log index has this bit, so no member's id has it.
    const SPARE_BIT: u64 = 1 << 63;

    /// The id of a pair's spare vote. It must be `random`, since clusters may share an arbiter.
    #[must_use]
    pub const fn spare(random: u64) -> Self {
        Self(random | Self::SPARE_BIT)
    }

    /// Whether this is a spare vote, which counts in a quorum but is no member.
    #[must_use]
    pub const fn is_spare(self) -> bool {
        self.0 & Self::SPARE_BIT != 0
    }
}
