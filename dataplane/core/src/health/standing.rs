//! A real server's effective state: overrides outrank checks, which outrank the configuration.

use std::net::SocketAddr;

use leasehold_model::{Override, Overrides, RealName, RealServer, VirtualServer};

use super::{Finding, Verdict};

/// Where a real server stands, and why.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Standing {
    Up,
    /// It is up, and an operator wants no new connection on it.
    Drained,
    /// It has to pass its checks first: it has `alpha`, or was added where others serve.
    Unproven,
    /// A check of it fails.
    Failed,
    /// Its checks pass, but it flapped too often and is held down for a while.
    Held,
    /// An operator took it out.
    Disabled,
}

impl Standing {
    pub const ALL: [Self; 6] =
        [Self::Up, Self::Drained, Self::Unproven, Self::Failed, Self::Held, Self::Disabled];

    /// Whether it has its place in the kernel's table: keepalived's `alive`.
    #[must_use]
    pub fn is_up(self) -> bool {
        match self {
            Self::Up | Self::Drained => true,
            Self::Unproven | Self::Failed | Self::Held | Self::Disabled => false,
        }
    }

    /// For people and for `status`.
    #[must_use]
    pub fn word(self) -> &'static str {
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
    pub standing: Standing,
    /// 0 unless it is up.
    pub weight: u16,
}

impl Effective {
    /// `Disable` takes the server out whatever its checks say. `Drain` and `Weight` only set its
    /// weight while it is up, so that an override never keeps clients on a server that has failed.
    ///
    /// `up` is the checks' verdict, `held` the flap damper's, and `said` the operator's override.
    pub(super) fn of(
        real: &RealServer,
        finding: Finding,
        up: bool,
        held: bool,
        said: Option<Override>,
    ) -> Self {
        let down = |standing| Self { standing, weight: 0 };
        if said == Some(Override::Disable) {
            return down(Standing::Disabled);
        }
        match (up, finding.verdict) {
            (true, _) if held => return down(Standing::Held),
            (true, _) => {}
            (false, Some(Verdict::Down)) => return down(Standing::Failed),
            // Of several checks, some may have passed.
            (false, Some(Verdict::Up) | None) => return down(Standing::Unproven),
        }
        match said {
            Some(Override::Drain) => down(Standing::Drained),
            Some(Override::Weight(weight)) => Self { standing: Standing::Up, weight },
            Some(Override::Disable) | None => {
                Self { standing: Standing::Up, weight: finding.adjustment.weigh(real.weight) }
            }
        }
    }
}

/// The operator's override for this real server, if any.
pub(super) fn said(
    overrides: &Overrides,
    server: &VirtualServer,
    address: SocketAddr,
) -> Option<Override> {
    if overrides.is_empty() {
        return None;
    }
    overrides.get(&RealName::new(server, address)).copied()
}
