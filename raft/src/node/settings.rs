//! Validates the group's timing and converts it to openraft's configuration.

use std::time::Duration;

use leasehold_model::NodeId;
use leasehold_raft_core::lease::Timing;
use openraft::{Config, SnapshotPolicy, StepDownPolicy};

use crate::network::Pace;

/// The most entries between two snapshots. Large entries bring the next one forward.
const SNAPSHOT_EVERY: u64 = 2000;
/// Entries kept behind a snapshot, for a peer that was away for a while.
const ENTRIES_KEPT: u64 = 1000;
/// How long one attempt to bring a snapshot over may take.
const SNAPSHOT_LIMIT: Duration = Duration::from_secs(60);

/// A busy machine needs this long for a TLS handshake.
const SILENCE_MIN: Duration = Duration::from_millis(70);

/// Who this node is and the timing of the group.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RaftSettings {
    pub node: NodeId,
    pub name: String,
    /// host:port that the peers reach this node at.
    pub address: String,
    /// Until the log changes it.
    pub timing: Timing,
}

/// Timing that cannot work.
#[derive(Clone, Debug, thiserror::Error)]
#[error("these Raft timings cannot work: {0}")]
pub struct SettingsError(String);

impl RaftSettings {
    pub(super) fn config(&self) -> Result<Config, SettingsError> {
        let (min, max) = (millis(self.timing.election_min), millis(self.timing.election_max));
        if min < 2 {
            return Err(SettingsError("an election timeout is shorter than 2 ms".to_owned()));
        }
        Config {
            cluster_name: "leasehold".to_owned(),
            // `heartbeat.rs` sends them. This is only their timeout, and five times the period of
            // openraft's timer, so it is as long as openraft allows.
            enable_heartbeat: false,
            heartbeat_interval: min - 1,
            election_timeout_min: min,
            election_timeout_max: max,
            install_snapshot_timeout: millis(SNAPSHOT_LIMIT),
            snapshot_policy: SnapshotPolicy::LogsSinceLast(SNAPSHOT_EVERY),
            max_in_snapshot_log_to_keep: ENTRIES_KEPT,
            replication_lag_threshold: SNAPSHOT_EVERY * 2,
            // Retry quickly, so that a returning peer catches up soon. Reconnecting is cheap.
            backoff: "20ms 50ms 100ms ...250ms".to_owned(),
            // Latency of one entry counts here, not the number of entries in a second.
            broadcast_submitted_on_append: Some(true),
            enable_pre_vote: Some(true),
            // A leader that restarts forgot what it approved: it must be elected anew.
            enable_leader_restore: Some(false),
            // Leadership moves when this node's daemon says so, after its leases are settled.
            removed_leader_step_down: StepDownPolicy::Never,
            quorum_loss_probe_interval: Some(max * 2),
            allow_log_reversion: Some(false),
            ..Config::default()
        }
        .validate()
        .map_err(|error| SettingsError(error.to_string()))
    }

    /// The size of one part of a revision. Compressed, it takes two or three pieces of a parcel.
    pub(super) fn part_bytes(&self) -> u64 {
        (Pace::new(self.timing.heartbeat).unpaced() as u64 * 4).min(64 << 10)
    }

    /// How long one proof of leadership may take.
    pub(super) fn confirm_limit(&self) -> Duration {
        self.timing.election_max
    }

    /// How long a proposal may take, an election on the way included.
    pub(super) fn propose_limit(&self) -> Duration {
        self.timing.election_max * 4 + Duration::from_secs(1)
    }

    /// How long an election that was asked for may take.
    pub(super) fn election_limit(&self) -> Duration {
        self.timing.election_max * 2
    }

    /// How long a connection may be silent before it is given up.
    #[must_use]
    pub fn silence(&self) -> Duration {
        self.timing.election_max.max(self.timing.heartbeat * 4).max(SILENCE_MIN)
    }
}

fn millis(span: Duration) -> u64 {
    u64::try_from(span.as_millis()).unwrap_or(u64::MAX)
}
