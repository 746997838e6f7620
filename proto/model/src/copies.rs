//! What a holder reports of the copies of its balanced connections.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};

use crate::id::{GroupId, NodeId};

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct CopyReport {
    /// The groups whose connections the holder copies.
    pub groups: BTreeSet<GroupId>,
    /// Each other director, with the incarnation that has the copy.
    pub standbys: Vec<(NodeId, u64, CopyState)>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum CopyState {
    Current,
    Behind,
    /// The director's release keeps no copies.
    Unsupported,
}

impl CopyReport {
    /// A director that has started again has lost its copy, even if the holder does not know yet.
    #[must_use]
    pub fn state_of(&self, node: NodeId, incarnation: u64) -> CopyState {
        let found =
            self.standbys.iter().find(|(id, start, _)| (*id, *start) == (node, incarnation));
        found.map_or(CopyState::Behind, |(.., state)| *state)
    }
}

impl CopyState {
    #[must_use]
    pub fn name(self) -> &'static str {
        match self {
            Self::Current => "current",
            Self::Behind => "behind",
            Self::Unsupported => "unsupported",
        }
    }
}
