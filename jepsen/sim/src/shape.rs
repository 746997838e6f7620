//! The machines that the cluster file lists.

use std::fmt;

use leasehold_model::Role;

/// The directors are the first hosts, and a witness is the last.
#[derive(Clone, Copy, Debug)]
pub struct Shape {
    pub directors: usize,
    pub has_witness: bool,
    pub has_arbiter: bool,
}

impl Shape {
    /// Three directors, two and a witness, and a pair, in turn.
    pub(crate) fn of_seed(seed: u64) -> Self {
        Self {
            directors: if seed % 3 == 1 { 3 } else { 2 },
            has_witness: seed % 3 == 2,
            has_arbiter: false,
        }
    }

    pub(crate) fn hosts(self) -> usize {
        self.directors + usize::from(self.has_witness)
    }

    pub(crate) fn is_pair(self) -> bool {
        self.hosts() == 2
    }

    /// The spare machines, which follow these hosts, have the same roles in the same order.
    pub(crate) fn role(self, host: usize) -> Role {
        if host % self.hosts() == self.directors { Role::Witness } else { Role::Director }
    }
}

impl fmt::Display for Shape {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let witness = if self.has_witness { " and a witness" } else { "" };
        let arbiter = if self.has_arbiter { " and an arbiter" } else { "" };
        write!(f, "{} directors{witness}{arbiter}", self.directors)
    }
}
