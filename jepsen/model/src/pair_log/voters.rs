//! The directors, and the voter sets that a pair can have.

use std::collections::BTreeSet;

use leasehold_raft_core::lease::StandIn;
use leasehold_raft_core::model::NodeId;

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(super) enum Name {
    /// The director that leads at first.
    A,
    B,
}

pub(super) const NAMES: [Name; 2] = [Name::A, Name::B];

/// Spares are numbered from 0, in the order of their opening.
pub(super) type Spare = u8;

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(super) enum Voters {
    Sole(Name),
    /// Both of the other kinds, on the way in or out.
    Joint(Name, Spare),
    /// Both directors and the spare.
    Armed(Spare),
}

impl Name {
    pub(super) fn id(self) -> NodeId {
        NodeId(self as u64 + 1)
    }

    pub(super) fn peer(self) -> Self {
        NAMES[1 - self as usize]
    }

    pub(super) fn stand_in(self, spare: Spare) -> StandIn {
        StandIn { spare: NodeId::spare(spare.into()), host: self.id() }
    }
}

impl Voters {
    pub(super) fn spare(self) -> Option<Spare> {
        match self {
            Self::Sole(_) => None,
            Self::Joint(_, spare) | Self::Armed(spare) => Some(spare),
        }
    }

    pub(super) fn sets(self) -> Vec<BTreeSet<NodeId>> {
        let armed = |spare: Spare| [Name::A.id(), Name::B.id(), NodeId::spare(spare.into())].into();
        match self {
            Self::Sole(name) => vec![[name.id()].into()],
            Self::Joint(name, spare) => vec![[name.id()].into(), armed(spare)],
            Self::Armed(spare) => vec![armed(spare)],
        }
    }
}
