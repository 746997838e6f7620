//! A real server's effective state: overrides outrank checks, which outrank the configuration.

use std::net::SocketAddr;

use leasehold_model::{Override, Overrides, RealName, RealServer, VirtualServer};

use super::{Finding, Verdict};

/// A real server's state, including the reason why it is down.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum RealServerState {
    Up,
    /// The server is up, but an operator stopped new connections to it.
    Drained,
    /// The server must pass its checks before it is up. Either it has `alpha`, or it was added
    /// while other servers were serving.
    Unproven,
    /// One of the server's checks fails.
    Failed,
    /// The checks pass, but the server flapped too often and is held down for a while.
    Held,
    /// An operator disabled the server.
    Disabled,
}

impl RealServerState {
    pub const ALL: [Self; 6] =
        [Self::Up, Self::Drained, Self::Unproven, Self::Failed, Self::Held, Self::Disabled];

    /// Whether the server belongs in the kernel's table: keepalived's `alive`.
    #[must_use]
    pub fn is_up(self) -> bool {
        match self {
            Self::Up | Self::Drained => true,
            Self::Unproven | Self::Failed | Self::Held | Self::Disabled => false,
        }
    }

    /// The state's name, as `status` and messages show it.
    #[must_use]
    pub fn name(self) -> &'static str {
        match self {
            Self::Up => "up",
            Self::Drained => "drained",
            Self::Unproven => "unproven",
            Self::Failed => "down",
            Self::Held => "held",
            Self::Disabled => "disabled",
        }
    }
}

/// A real server's state and weight, from which the kernel's table is built.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Effective {
    pub state: RealServerState,
    /// 0 unless the server is up.
    pub weight: u16,
}

impl Effective {
    /// What `verdict` would make of a server that this member does not check.
    #[must_use]
    pub fn assuming(real: &RealServer, verdict: Verdict, overridden: Option<Override>) -> Self {
        Self::of(real, verdict.into(), verdict == Verdict::Up, false, overridden)
    }

    /// `Disable` takes the server out regardless of its checks. `Drain` and `Weight` only set the
    /// weight of a server that is up, so an override never keeps clients on a failed server.
    ///
    /// `up` is the checks' verdict, `held` is the flap damper's, and `overridden` is the operator's
    /// override.
    pub(super) fn of(
        real: &RealServer,
        finding: Finding,
        up: bool,
        held: bool,
        overridden: Option<Override>,
    ) -> Self {
        let down = |state| Self { state, weight: 0 };
        if overridden == Some(Override::Disable) {
            return down(RealServerState::Disabled);
        }
        match (up, finding.verdict) {
            (true, _) if held => return down(RealServerState::Held),
            (true, _) => {}
            (false, Some(Verdict::Down)) => return down(RealServerState::Failed),
            // Some checks may have passed while others have not run yet.
            (false, Some(Verdict::Up) | None) => return down(RealServerState::Unproven),
        }
        match overridden {
            Some(Override::Drain | Override::Reset) => down(RealServerState::Drained),
            Some(Override::Weight(weight)) => Self { state: RealServerState::Up, weight },
            Some(Override::Disable) | None => {
                Self { state: RealServerState::Up, weight: finding.adjustment.apply(real.weight) }
            }
        }
    }
}

/// The operator's override for this real server, if any.
pub(super) fn override_for(
    overrides: &Overrides,
    server: &VirtualServer,
    address: SocketAddr,
) -> Option<Override> {
    if overrides.is_empty() {
        return None;
    }
    overrides.get(&RealName::new(server, address)).copied()
}
