//! Harm that a switch would probably do. The evidence is no proof, so the operator may accept it.

use std::fmt;

use serde::{Deserialize, Serialize};

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Objection {
    /// The [name](ObjectionKind::name) of its kind.
    pub kind: String,
    pub reason: String,
    pub remedy: String,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ObjectionKind {
    UnitProcesses,
    DependentUnits,
    NotifyStop,
    Sandbox,
    NoFailover,
}

impl ObjectionKind {
    pub const ALL: [Self; 5] = [
        Self::UnitProcesses,
        Self::DependentUnits,
        Self::NotifyStop,
        Self::Sandbox,
        Self::NoFailover,
    ];

    /// The word that `migrate switch --accept` takes.
    #[must_use]
    pub fn name(self) -> &'static str {
        match self {
            Self::UnitProcesses => "unit-processes",
            Self::DependentUnits => "dependent-units",
            Self::NotifyStop => "notify-stop",
            Self::Sandbox => "sandbox",
            Self::NoFailover => "no-failover",
        }
    }

    pub(super) fn because(self, reason: String, remedy: impl Into<String>) -> Objection {
        Objection { kind: self.name().to_owned(), reason, remedy: remedy.into() }
    }
}

impl fmt::Display for Objection {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { kind, reason, remedy } = self;
        write!(f, "{reason}; {remedy} (to cut over regardless: --accept {kind})")
    }
}
