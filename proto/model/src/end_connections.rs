//! The setting that says what becomes of a failed real server's connections.

use serde::{Deserialize, Serialize};

/// When the holder ends the open connections of a real server, and tells their clients.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum EndConnections {
    /// When its host answers neither checks nor pings. UDP flows move as soon as it is down.
    #[default]
    WhenDead,
    /// As soon as it fails a check or is disabled.
    WhenDown,
    Never,
}
