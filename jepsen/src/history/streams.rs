//! The record of what became of checked byte streams while their directors failed.

use serde::{Deserialize, Serialize};

use super::Nanos;

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum StreamCase {
    /// Several faults of the holder, one after the other.
    #[default]
    Faults,
    /// A killed holder returns, and its kernel has old entries for the clients' ports.
    OldEntries,
    /// The next holder is killed as soon as it serves.
    TwoFailovers,
    SynFlood,
    /// A real server has left the configuration before the holder is killed.
    RemovedServer,
}

impl StreamCase {
    pub const ALL: [Self; 5] =
        [Self::Faults, Self::OldEntries, Self::TwoFailovers, Self::SynFlood, Self::RemovedServer];

    #[must_use]
    pub fn name(self) -> &'static str {
        match self {
            Self::Faults => "faults of the holder",
            Self::OldEntries => "a holder with old entries",
            Self::TwoFailovers => "two failovers",
            Self::SynFlood => "a failover in a SYN flood",
            Self::RemovedServer => "a removed real server",
        }
    }
}

/// One case. Each connection and UDP flow has lived, was broken, has had a wrong byte, or hangs.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct StreamTrial {
    pub case: StreamCase,
    pub at_ns: Nanos,
    pub opened: usize,
    pub broken: usize,
    pub wrong: usize,
    pub hung: usize,
    pub longest_stall_ns: Nanos,
    /// With two failovers, the time from the first takeover to the second.
    pub between_ns: Option<Nanos>,
}
