//! The verdict on a cluster's health.

use serde::{Deserialize, Serialize};

use crate::Severity;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum HealthVerdict {
    Ok,
    Degraded,
    Down,
}

impl HealthVerdict {
    #[must_use]
    pub fn of(severity: Severity) -> Self {
        match severity {
            Severity::Notice => Self::Ok,
            Severity::Down => Self::Down,
            Severity::Warning
            | Severity::Suspect
            | Severity::Impaired
            | Severity::Probation
            | Severity::Behind
            | Severity::Ineligible => Self::Degraded,
        }
    }

    #[must_use]
    pub fn keyword(self) -> &'static str {
        match self {
            Self::Ok => "OK",
            Self::Degraded => "DEGRADED",
            Self::Down => "DOWN",
        }
    }

    /// The exit status of a monitoring plugin.
    #[must_use]
    pub fn number(self) -> u8 {
        self as u8
    }
}
