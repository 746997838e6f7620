//! openraft's type parameters.

use std::collections::BTreeSet;
use std::fmt;
use std::sync::Arc;

use leasehold_model::NodeId;
use leasehold_raft_core::leadership::LogEnd;
use leasehold_raft_core::state;
use openraft::{Membership, RaftTypeConfig};
use serde::de::Error as _;
use serde::{Deserialize, Deserializer, Serialize, Serializer};
use serde_json::value::RawValue;

openraft::declare_raft_types!(
    /// One entry of the log is one [`Proposal`]; applying it gives an [`Answer`].
    pub TypeConfig:
        D = Proposal,
        R = Answer,
        NodeId = u64,
        Node = Peer,
        // At most one leader per term, as in the Raft paper.
        LeaderId = openraft::impls::leader_id_std::LeaderId<u64, u64>,
);

/// A log entry.
pub type Entry = <TypeConfig as RaftTypeConfig>::Entry;
/// Which candidate a node voted for, and whether a quorum voted for that candidate.
pub type Vote = <TypeConfig as RaftTypeConfig>::Vote;
/// Identifies the leader in a log id, by its term.
pub type CommittedLeaderId = openraft::vote::leader_id_std::CommittedLeaderId<u64>;
pub type LogId = openraft::LogId<CommittedLeaderId>;
pub type StoredMembership = openraft::StoredMembership<CommittedLeaderId, Membership<u64, Peer>>;
pub type SnapshotMeta = openraft::SnapshotMeta<CommittedLeaderId, Membership<u64, Peer>>;

pub(crate) fn log_end(last: Option<LogId>) -> LogEnd {
    last.map(|id| LogEnd { term: id.leader_id.term, index: id.index }).unwrap_or_default()
}

pub(crate) fn voter_sets(membership: &Membership<u64, Peer>) -> Vec<BTreeSet<NodeId>> {
    let sets = membership.get_joint_config().iter();
    sets.map(|set| set.iter().copied().map(NodeId).collect()).collect()
}

/// A log entry's content, shared by all clones. The content is serialised to JSON only once, for
/// the disk and every peer. A follower keeps the received JSON unchanged.
#[derive(Clone)]
pub struct Proposal(Arc<Content>);

struct Content {
    entry: state::Entry,
    json: Box<RawValue>,
}

impl Proposal {
    #[must_use]
    pub fn new(entry: state::Entry) -> Self {
        let json = serde_json::value::to_raw_value(&entry);
        let json = json.expect("an entry has no map keys that JSON lacks");
        Self(Arc::new(Content { entry, json }))
    }

    #[must_use]
    pub fn entry(&self) -> &state::Entry {
        &self.0.entry
    }

    pub(crate) fn json(&self) -> &str {
        self.0.json.get()
    }

    /// The entry's length as JSON.
    pub(crate) fn bytes(&self) -> usize {
        self.0.json.get().len()
    }
}

impl PartialEq for Proposal {
    fn eq(&self, other: &Self) -> bool {
        Arc::ptr_eq(&self.0, &other.0) || self.0.entry == other.0.entry
    }
}

impl Eq for Proposal {}

impl Serialize for Proposal {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        self.0.json.serialize(serializer)
    }
}

impl<'de> Deserialize<'de> for Proposal {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let json = Box::<RawValue>::deserialize(deserializer)?;
        let entry = serde_json::from_str(json.get()).map_err(D::Error::custom)?;
        Ok(Self(Arc::new(Content { entry, json })))
    }
}

impl fmt::Debug for Proposal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Proposal").field(&self.0.entry).finish()
    }
}

impl fmt::Display for Proposal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:?}", self.0.entry.command)
    }
}

/// The outcome of applying an entry. `None` for blank and membership entries.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(transparent)]
pub struct Answer(pub Option<state::Outcome>);

impl fmt::Display for Answer {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:?}", self.0)
    }
}

/// How to reach a member. Kept in the membership entries themselves, so that a node can reach
/// its peers before it has applied anything.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Peer {
    pub name: String,
    /// host:port
    pub address: String,
}

impl fmt::Display for Peer {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}@{}", self.name, self.address)
    }
}

#[cfg(test)]
mod tests {
    use leasehold_raft_core::state::Command;

    use super::*;

    fn drain() -> state::Entry {
        let command = Command::Drain { node: leasehold_model::NodeId(7), drained: true };
        state::Entry { at_unix_ms: 5, command }
    }

    #[test]
    fn a_proposal_is_serialised_as_its_entry() {
        let json = serde_json::to_string(&Proposal::new(drain())).unwrap();
        assert_eq!(json, serde_json::to_string(&drain()).unwrap());
        let read: Proposal = serde_json::from_str(&json).unwrap();
        assert_eq!(read.entry(), &drain());
        assert_eq!(read, Proposal::new(drain()));
    }

    #[test]
    fn a_follower_keeps_the_json_that_it_received() {
        let sent = r#"{"at_unix_ms":5,"of_a_later_version":1,"command":{"drain":{"node":7,"drained":true}}}"#;
        let read: Proposal = serde_json::from_str(sent).unwrap();
        assert_eq!(read.entry(), &drain());
        assert_eq!(serde_json::to_string(&read).unwrap(), sent);
    }

    #[test]
    fn json_that_is_not_an_entry_is_refused() {
        for text in ["1", "{}", r#"{"at_unix_ms":5,"command":{"drain":{"node":7}}}"#] {
            assert!(serde_json::from_str::<Proposal>(text).is_err(), "{text}");
        }
    }
}
