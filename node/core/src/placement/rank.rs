//! A director's rank for a group: all that the placement rules know of that director.

use std::cmp::Reverse;

use leasehold_model::{Cause, Code, Condition, Severity};

use super::cloud::Access;
use crate::host::tracking::LINK;

/// How well a director can serve a group, from best to worst.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Health {
    #[default]
    Healthy,
    Suspect,
    Impaired,
    Probation,
    /// It may hold the group, but neither a drain nor a pin moves the group to it.
    NotReady,
    Ineligible,
}

impl Health {
    /// What a condition means by itself, before the directors are compared.
    pub(super) fn of(condition: &Condition) -> Self {
        match condition.severity {
            Severity::Notice | Severity::Warning => Self::Healthy,
            Severity::Suspect => Self::Suspect,
            Severity::Impaired => Self::Impaired,
            Severity::Probation => Self::Probation,
            Severity::Behind => Self::NotReady,
            Severity::Ineligible | Severity::Down => Self::Ineligible,
        }
    }

    /// The severity that views show.
    pub(super) fn severity(self) -> Severity {
        match self {
            Self::Healthy => Severity::Warning,
            Self::Suspect => Severity::Suspect,
            Self::Impaired => Severity::Impaired,
            Self::Probation => Severity::Probation,
            Self::NotReady => Severity::Behind,
            Self::Ineligible => Severity::Ineligible,
        }
    }
}

/// The better health, and then the ability to get a cloud's addresses. Greater is better.
pub(crate) type Soundness = Reverse<(Health, bool)>;

/// The key by which eligible directors rank: soundness, then priority, and then the weights of those
/// that have no priority.
pub(crate) type Fitness = (Soundness, u8, i16);

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Rank {
    pub(super) health: Health,
    /// After tracking.
    pub(crate) priority: u8,
    /// What tracking adds to the priority, or subtracts.
    pub(crate) delta: i16,
    pub(super) access: Access,
    /// It does not report, so it can't be asked to hand over.
    pub(super) is_silent: bool,
    /// If it is ineligible: why a group leaves it.
    pub(super) leaves_for: Option<Cause>,
    /// It is ineligible for more than a drain or a lag, with which a holder still serves.
    pub(super) cannot_serve: bool,
    /// It ranks lower for a fault that is no mere guess.
    pub(super) is_impaired: bool,
    /// A tracked link that has a weight is down.
    pub(super) has_lost_link: bool,
    pub(super) lacks_real_servers: bool,
    /// It lost the group in the latest round of the client check. That never outweighs tracking.
    pub(super) failed_client_check: bool,
}

impl Rank {
    /// Takes account of a condition that leaves the director at best with `health`.
    #[expect(clippy::wildcard_enum_match_arm, reason = "most codes count only by their health")]
    pub(super) fn count(&mut self, condition: &Condition, health: Health) {
        self.health = self.health.max(health);
        self.is_impaired |= (Health::Impaired..Health::Ineligible).contains(&health);
        let mut cause = Cause::Unserviceable;
        let mut serves = false;
        match condition.code {
            Code::MemberUnreachable => self.is_silent = true,
            Code::Drained => (cause, serves) = (Cause::Drained, true),
            Code::Lagging => serves = true,
            Code::Stopping => cause = Cause::Stopped,
            Code::Yielding => cause = Cause::Yielded,
            Code::CloudFailed => self.is_impaired |= health == Health::Suspect,
            Code::TrackingWarning => self.has_lost_link |= condition.subject == LINK,
            Code::TooFewRealServers => {
                self.lacks_real_servers |= condition.severity > Severity::Notice
            }
            _ => {}
        }
        if health == Health::Ineligible {
            self.leaves_for.get_or_insert(cause);
            self.cannot_serve |= !serves;
        }
    }

    pub(super) fn may_hold(&self) -> bool {
        self.health < Health::Ineligible
    }

    /// Whether a drain or a pin may move the group here, from a holder that still serves.
    pub(super) fn is_ready(&self) -> bool {
        self.health < Health::NotReady
    }

    pub(super) fn soundness(&self) -> Soundness {
        Reverse((self.health, self.access.cannot_attach))
    }

    pub(crate) fn fitness(&self) -> Fitness {
        // A failure that was measured ranks below other suspicions.
        let priority = if self.access.failed_lately { 0 } else { self.priority };
        (self.soundness(), priority, if priority == 0 { self.delta } else { 0 })
    }

    /// The priority in words, as in "ds1 has priority 150".
    pub(crate) fn describe_priority(&self) -> String {
        match self.priority {
            0 => "no priority".to_owned(),
            priority => format!("priority {priority}"),
        }
    }

    /// Whether health or tracking speaks for this director rather than for `other`.
    pub(super) fn is_favoured_over(&self, other: &Self) -> bool {
        self.soundness() > other.soundness()
            || (self.fitness() > other.fitness() && self.delta > other.delta)
    }
}
