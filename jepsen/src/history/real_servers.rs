//! The record of what clients saw when one of two real servers failed.

use serde::{Deserialize, Serialize};

use super::Nanos;

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum RealServerFault {
    /// The port and all connections are closed, as when the process is killed.
    #[default]
    Stop,
    /// As `Stop`, but the port opens again after 0.8 s.
    Restart,
    /// The port is closed, and the open connections are served on.
    GracefulStop,
    /// The host falls silent for good.
    PowerLoss,
    /// The host is silent for a few seconds.
    Pause,
}

impl RealServerFault {
    #[must_use]
    pub fn name(self) -> &'static str {
        match self {
            Self::Stop => "stop",
            Self::Restart => "restart",
            Self::GracefulStop => "graceful stop",
            Self::PowerLoss => "power loss",
            Self::Pause => "pause",
        }
    }
}

/// What became of an open connection.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Fate {
    /// Its server still answered on it at the end.
    #[default]
    Lived,
    /// Its client had an error, or the end of the stream, at this time.
    Ended(Nanos),
    /// Its client was told nothing, but its server no longer answered on it.
    Hung,
}

/// The requests that began in a span of time.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Requests {
    pub count: usize,
    pub failed: usize,
    /// When the last of the failed requests began.
    pub last_failed_ns: Option<Nanos>,
    pub longest_wait_ns: Nanos,
}

/// The first reply to a datagram that was sent after the fault.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct UdpReply {
    pub at_ns: Nanos,
    pub is_from_other_server: bool,
}

/// One fault of a real server.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct RealServerTrial {
    pub fault: RealServerFault,
    pub at_ns: Nanos,
    pub watched_ns: Nanos,
    /// The requests that began after the fault.
    pub requests: Requests,
    pub udp: Option<UdpReply>,
    /// The waiting, the sending and the downloading connection of the failed server.
    pub connections: [Fate; 3],
    /// The same connections of the healthy server.
    pub bystanders: [Fate; 3],
    /// Whether the VIP got a new lease meanwhile, which may break any connection.
    pub has_vip_moved: bool,
}
