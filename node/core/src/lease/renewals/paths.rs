//! Chooses the paths on which a renewal travels to one voter.
//!
//! A renewal normally takes the first datagram path that works. If none is known to work, it takes
//! all of them and the TLS connection. Spare paths carry one renewal a second, so that a dead spare
//! is known before it is needed.

use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::time::Duration;

use leasehold_model::{BootNanos, NodeId};

/// How often a spare path is tested.
const TEST_INTERVAL: Duration = Duration::from_secs(1);

/// A reply is late after two round trips and this allowance for scheduling.
const JITTER: Duration = Duration::from_millis(2);

/// A path is reported as down after this long without a reply. Until then it carries every renewal,
/// so that a few lost packets do not count.
const DOWN_AFTER: Duration = Duration::from_millis(1800);

/// A way to reach another member.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Path {
    /// UDP datagrams to the member's address.
    Udp(SocketAddr),
    /// Ethernet frames on a link of the VIPs, to the member's MAC address.
    Link { interface: u32, mac: [u8; 6] },
    /// Calls on the TLS connection.
    Tls,
}

/// One path to a voter, as shown to operators.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct PathStatus {
    pub voter: NodeId,
    pub path: Path,
    pub is_up: bool,
}

impl PathStatus {
    /// The voters to which no IP path is up. A link carries renewals, but not the log.
    #[must_use]
    pub fn unreached_voters(all: &[Self]) -> BTreeSet<NodeId> {
        let over_ip = || all.iter().filter(|status| !matches!(status.path, Path::Link { .. }));
        let is_reached = |voter| over_ip().any(|status| status.voter == voter && status.is_up);
        over_ip().map(|status| status.voter).filter(|voter| !is_reached(*voter)).collect()
    }

    /// Whether this path is down while another path of `all` reaches the same voter.
    #[must_use]
    pub fn is_degraded(&self, all: &[Self]) -> bool {
        !self.is_up && all.iter().any(|other| other.voter == self.voter && other.is_up)
    }
}

/// The paths to one voter.
#[derive(Debug, Default)]
pub struct PeerPaths {
    /// In order of preference. The TLS connection is last, and is listed only while it is in use.
    paths: Vec<TrackedPath>,
    last_id: u32,
}

#[derive(Clone, Copy, Debug)]
struct TrackedPath {
    /// The voter repeats this in its reply, so a replayed reply can't vouch for another path.
    id: u32,
    path: Path,
    last_used: BootNanos,
    /// `None` until the first reply.
    round_trip: Option<Duration>,
    /// The send time of the oldest renewal since the last reply.
    unanswered_since: Option<BootNanos>,
}

impl TrackedPath {
    fn unanswered_for(&self, now: BootNanos) -> Duration {
        self.unanswered_since.map_or(Duration::ZERO, |since| now.since(since))
    }

    fn works(&self, now: BootNanos) -> bool {
        self.round_trip
            .is_some_and(|round_trip| self.unanswered_for(now) <= round_trip * 2 + JITTER)
    }
}

impl PeerPaths {
    /// The paths for the renewal that is sent `now`, each with its id. `datagram_paths` are in order
    /// of preference.
    pub fn choose(&mut self, datagram_paths: &[Path], now: BootNanos) -> Vec<(u32, Path)> {
        let works = |path: &&Path| self.find(**path).is_some_and(|known| known.works(now));
        let preferred = datagram_paths.iter().find(works).copied();
        let all = datagram_paths.iter().copied().chain(preferred.is_none().then_some(Path::Tls));
        self.paths = all.map(|path| self.find(path).unwrap_or_else(|| self.add(path))).collect();
        let is_due = |known: &&mut TrackedPath| {
            preferred.is_none_or(|path| path == known.path)
                || now.since(known.last_used) >= TEST_INTERVAL
                || (!known.works(now) && known.unanswered_for(now) < DOWN_AFTER)
        };
        let send = |known: &mut TrackedPath| {
            known.last_used = now;
            known.unanswered_since.get_or_insert(now);
            (known.id, known.path)
        };
        self.paths.iter_mut().filter(is_due).map(send).collect()
    }

    /// Records the reply to the renewal that was `sent` on the path `id`.
    pub fn handle_reply(&mut self, id: u32, sent: BootNanos, now: BootNanos) {
        let Some(known) = self.paths.iter_mut().find(|known| known.id == id) else { return };
        if known.unanswered_since.take_if(|since| *since <= sent).is_some() {
            known.round_trip = Some(now.since(sent));
        }
    }

    /// The paths that have replied or have failed their tests. The TLS connection is listed only if
    /// no datagram path is up.
    #[must_use]
    pub fn status(&self, voter: NodeId, now: BootNanos) -> Vec<PathStatus> {
        let mut all: Vec<PathStatus> = Vec::new();
        for known in &self.paths {
            let is_up = known.unanswered_for(now) < DOWN_AFTER;
            let is_new = is_up && known.round_trip.is_none();
            let is_spare = known.path == Path::Tls && all.iter().any(|status| status.is_up);
            if !is_new && !is_spare {
                all.push(PathStatus { voter, path: known.path, is_up });
            }
        }
        all
    }

    fn find(&self, path: Path) -> Option<TrackedPath> {
        self.paths.iter().find(|known| known.path == path).copied()
    }

    fn add(&mut self, path: Path) -> TrackedPath {
        self.last_id = self.last_id.wrapping_add(1);
        let last_used = BootNanos::default();
        TrackedPath { id: self.last_id, path, last_used, round_trip: None, unanswered_since: None }
    }
}
