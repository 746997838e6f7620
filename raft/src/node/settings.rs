//! openraft's configuration, and the time limits that follow from the timing.

use std::time::Duration;

use leasehold_model::NodeId;
use leasehold_raft_core::lease::Timing;
use openraft::{Config, ConfigError, SnapshotPolicy, StepDownPolicy};

use crate::latency::LOG_SYNC;
use crate::network::Pace;

/// The most entries between two snapshots. Large entries trigger a snapshot sooner.
const SNAPSHOT_EVERY: u64 = 2000;
/// How many entries stay in the log after a snapshot covers them. With these entries, a peer that
/// was briefly down catches up without a snapshot.
const ENTRIES_KEPT: u64 = 1000;
/// The timeout of one attempt to send a snapshot.
const SNAPSHOT_LIMIT: Duration = Duration::from_secs(60);

/// The range of openraft's election timeout. No lease depends on the leader, so Raft waits for
/// seconds before it gives up on a disk or a leader. A leader that has failed is replaced at once all
/// the same, because its renewals stop.
const ELECTION_MIN: Duration = Duration::from_millis(2500);
const ELECTION_MAX: Duration = Duration::from_secs(3);

/// How long a member may take to store an entry.
pub(super) const STORE_LIMIT: Duration = ELECTION_MAX;

/// A busy machine needs this long for a TLS handshake.
const CONNECTION_TIMEOUT_MIN: Duration = Duration::from_millis(70);

/// This node's identity and timing.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RaftSettings {
    pub node: NodeId,
    pub name: String,
    /// host:port that the peers reach this node at.
    pub address: String,
    /// The initial timing, used until the log changes it.
    pub timing: Timing,
}

pub(super) fn config() -> Result<Config, ConfigError> {
    Config {
        cluster_name: "leasehold".to_owned(),
        // `heartbeat.rs` sends the heartbeats. `heartbeat_interval` only sets their timeout, so use
        // the longest interval that openraft allows.
        enable_heartbeat: false,
        heartbeat_interval: millis(ELECTION_MIN) - 1,
        election_timeout_min: millis(ELECTION_MIN),
        election_timeout_max: millis(ELECTION_MAX),
        install_snapshot_timeout: millis(SNAPSHOT_LIMIT),
        snapshot_policy: SnapshotPolicy::LogsSinceLast(SNAPSHOT_EVERY),
        max_in_snapshot_log_to_keep: ENTRIES_KEPT,
        replication_lag_threshold: SNAPSHOT_EVERY * 2,
        // Retry quickly, so that a returning peer catches up soon. Reconnecting is cheap.
        backoff: Some("20ms 50ms 100ms ...250ms".to_owned()),
        // Favour the latency of a single entry over throughput.
        broadcast_submitted_on_append: Some(true),
        enable_pre_vote: Some(true),
        // A restarted leader may have been rolled back, so it must be elected again.
        enable_leader_restore: Some(false),
        // The daemon decides when a removed leader steps down: only after the daemon has dealt
        // with the leader's leases.
        removed_leader_step_down: StepDownPolicy::Never,
        // A leader without a quorum keeps sending heartbeats, so that a returning member
        // finds it at once. If the others could do better, its renewals fail, and they replace it.
        quorum_loss_probe_interval: None,
        // A member that was restored from a disk snapshot gets the missing entries again.
        allow_log_reversion: Some(true),
        // `policy.rs` turns elections on, except for the only voter.
        enable_elect: false,
        ..Config::default()
    }
    .validate()
}

/// The time to allow for `count` syncs in a row.
pub(super) fn time_for_syncs(count: u32) -> Duration {
    LOG_SYNC.recent() * count
}

impl RaftSettings {
    /// The size limit of one part of a revision. Compressed, a part takes two or three pieces of a
    /// chunked upload.
    pub(super) fn part_bytes(&self) -> u64 {
        (Pace::new(self.timing.heartbeat).unpaced() as u64 * 4).min(64 << 10)
    }

    /// The timeout of one leadership confirmation round.
    pub(super) fn confirm_limit(&self) -> Duration {
        self.timing.election_max + time_for_syncs(1)
    }

    /// The timeout of a proposal, which allows for an election in between.
    pub(crate) fn propose_limit(&self) -> Duration {
        self.timing.election_max * 4
            + Duration::from_secs(1)
            + time_for_syncs(5).min(STORE_LIMIT * 2)
    }

    /// The timeout of a requested election or leadership transfer.
    pub(super) fn election_limit(&self) -> Duration {
        self.timing.election_max * 2
    }

    /// How long a connection may go without a response before it is closed. A peer that loses power
    /// does not close its connections, and TCP alone would wait for minutes.
    #[must_use]
    pub fn connection_timeout(&self) -> Duration {
        let Timing { election_max, heartbeat, .. } = self.timing;
        let timeout = election_max.max(heartbeat * 4).max(CONNECTION_TIMEOUT_MIN);
        // A rare call is pinged at once, so the time before a ping does not add to its timeout.
        timeout * 7 / 4
    }
}

fn millis(span: Duration) -> u64 {
    u64::try_from(span.as_millis()).unwrap_or(u64::MAX)
}
