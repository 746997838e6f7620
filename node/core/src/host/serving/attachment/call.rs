//! The calls that every provider takes, and their outcomes.

use std::fmt;

use leasehold_model::Problem;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Call {
    /// Asks where the addresses are.
    Read,
    /// Moves the addresses here.
    Attach,
    /// Tests the right to attach, as far as the provider allows that without a change.
    Test,
}

/// Where an instance's addresses are.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Location {
    Here,
    /// The provider lists them here, but has not shown that their move is complete.
    Arriving,
    PartlyHere,
    #[default]
    Elsewhere,
}

impl Location {
    #[must_use]
    pub fn of(missing: usize, total: usize) -> Self {
        match missing {
            0 => Self::Here,
            _ if missing < total => Self::PartlyHere,
            _ => Self::Elsewhere,
        }
    }

    pub(super) fn has_all(self) -> bool {
        matches!(self, Self::Here | Self::Arriving)
    }
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Outcome {
    /// The result of [`Call::Read`], and the number of pages that the next read will take. That
    /// must be the same for all directors, since each counts on the others' intervals.
    Read(Location, u32),
    /// The provider has agreed to attach all addresses.
    Accepted,
    /// Some addresses must wait, but the provider has just accepted others from this director.
    Queued,
    /// The test has passed, perhaps with a reason why attaching may still fail.
    Tested(Option<Problem>),
    Failed(Fault),
}

/// Why a call has failed, in one line. It quotes nothing of an API but error codes and IDs.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Fault {
    pub problem: Problem,
    /// A rate limit or a lock: the call had no effect, and may pass in a moment.
    pub is_busy: bool,
}

impl Fault {
    #[must_use]
    pub fn new(problem: impl Into<Problem>) -> Self {
        Self { problem: problem.into(), is_busy: false }
    }
}

impl fmt::Display for Fault {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.problem.fmt(f)
    }
}
