//! A director's eligibility for a group: its conditions, and its priority.

use std::cmp::Reverse;
use std::collections::BTreeSet;

use leasehold_model::{
    Code, Condition, Eligibility, ForeignMaster, Instance, OWNER, Role, Severity,
};

use super::{Director, Slot};
use crate::tracking::{LINK, is_service_check};

/// The reason of [`Code::MemberUnreachable`].
const UNHEARD: &str = "the leader has not heard from it for a whole ttl";

/// How well a member keeps up with the log, as the leader sees it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Lag {
    None,
    /// The member caught up after missing a grant. It gets a lease only if no healthier director
    /// can.
    Probation,
    /// The member has not applied the log entry of its own start yet, so it can't take a lease.
    Starting,
    /// The member is more than a ttl behind. It keeps its leases, and gets more only if no other
    /// director is eligible.
    Behind,
    /// The member is behind, with no progress for several ttls. Its leases move if another director
    /// is ready.
    Stuck,
    /// The member renews, but does not respond to the leader's messages. Treated like `Stuck`.
    Unreached,
}

impl Lag {
    #[must_use]
    pub fn condition(self) -> Option<Condition> {
        let (severity, reason) = match self {
            Self::None => return None,
            Self::Probation => (
                Severity::Probation,
                "it was recently too slow to take a lease; check its load and disk",
            ),
            Self::Starting => {
                (Severity::Ineligible, "it has not caught up with the log since it started")
            }
            Self::Behind => (Severity::Behind, "it is more than a ttl behind the log"),
            Self::Stuck => (
                Severity::Ineligible,
                "it has stopped applying the log; check its disk and the MTU on the path to it",
            ),
            Self::Unreached => (
                Severity::Ineligible,
                "the leader can't reach it; check that its firewall admits the other members",
            ),
        };
        Some(Condition::new(Code::Lagging, reason).with_severity(severity))
    }
}

/// The key by which eligible directors rank: the milder worst condition, then the higher priority.
pub type Fitness = (Reverse<Severity>, u8);

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Candidacy {
    /// The director's conditions that concern the group.
    pub conditions: Vec<Condition>,
    /// The configured priority; 0 for a spare.
    pub configured: u8,
    /// What tracking adds to the priority, or subtracts.
    pub delta: i16,
    /// The priority that placement uses.
    pub effective: u8,
    /// A router outside the cluster, if this director receives its adverts for the instance.
    pub foreign: Option<String>,
}

impl Candidacy {
    /// The worst severity. Everything up to a warning ranks the same. An earlier failure of the
    /// client check is left out, so that it never outweighs tracking.
    #[must_use]
    pub fn severity(&self) -> Severity {
        let all =
            self.conditions.iter().filter(|found| found.code != Code::ClientCheckFailedBefore);
        all.map(|condition| condition.severity).fold(Severity::Warning, Ord::max)
    }

    #[must_use]
    pub fn eligible(&self) -> bool {
        self.severity() < Severity::Ineligible
    }

    #[must_use]
    pub fn fitness(&self) -> Fitness {
        // A failure that was measured ranks below other suspicions.
        let has_failed = self.has(Code::CloudRecovered)
            || self.conditions.iter().any(super::cloud::is_repeated_failure);
        let priority = if has_failed { 0 } else { self.effective };
        (Reverse(self.severity()), priority)
    }

    #[must_use]
    pub fn has(&self, code: Code) -> bool {
        self.conditions.iter().any(|condition| condition.code == code)
    }

    /// Whether health or tracking speaks for this director rather than for `other`.
    pub(super) fn is_favoured_over(&self, other: &Self) -> bool {
        self.severity() < other.severity()
            || (self.fitness() > other.fitness() && self.delta > other.delta)
    }

    /// Whether a tracked link that has a weight is down.
    pub(super) fn has_lost_link(&self) -> bool {
        self.conditions
            .iter()
            .any(|found| found.code == Code::TrackingWarning && found.subject == LINK)
    }

    /// The conditions that make the director ineligible.
    pub fn bars(&self) -> impl Iterator<Item = &Condition> {
        self.conditions.iter().filter(|condition| condition.severity >= Severity::Ineligible)
    }

    /// Whether `condition` only follows from an interface that is down. Views leave it out.
    #[must_use]
    pub fn is_consequence(&self, Condition { code, reason, .. }: &Condition) -> bool {
        let mut causes = self.conditions.iter().filter(|cause| cause.code == Code::InterfaceDown);
        causes.any(|cause| {
            let names_it = reason.split([' ', ',', ';', ':']).any(|word| word == cause.subject);
            *code == Code::BindUntested
                || (names_it && matches!(code, Code::BindFailed | Code::ClientNetwork))
                || reason.strip_prefix("tracked ") == Some(&cause.reason)
        })
    }

    /// The first of the worst conditions that only lower the director's rank.
    #[must_use]
    pub fn impairment(&self) -> Option<&Condition> {
        let lowers = |condition: &&Condition| {
            (Severity::Suspect..Severity::Ineligible).contains(&condition.severity)
        };
        self.conditions.iter().filter(lowers).min_by_key(|condition| Reverse(condition.severity))
    }

    /// Whether the director ranks lower for a fault that is no mere guess.
    pub(super) fn is_impaired(&self) -> bool {
        let lacks_access = |found: &Condition| {
            found.code == Code::CloudFailed && found.severity == Severity::Suspect
        };
        self.impairment().is_some_and(|found| found.severity >= Severity::Impaired)
            || self.conditions.iter().any(lacks_access)
    }

    /// The warnings, on one line.
    #[must_use]
    pub fn remark(&self) -> Option<String> {
        let all = self.conditions.iter().filter(|found| found.severity == Severity::Warning);
        all.map(|found| found.reason.clone()).reduce(|all, next| format!("{all}; {next}"))
    }
}

/// Words a condition as the reason why a director is not eligible.
#[must_use]
#[expect(clippy::wildcard_enum_match_arm, reason = "most reasons need no prefix")]
pub fn describe_bar(Condition { code, reason, .. }: &Condition) -> String {
    let prefix = match code {
        Code::ForkLost => return "it has lost a fork of the history".to_owned(),
        Code::Yielding => "it yields to routers outside the cluster: ",
        Code::BindFailed | Code::OtherCluster => "it can't serve the instance: ",
        Code::ClientNetwork => "clients do not reach it: ",
        Code::NeverHolds => "",
        Code::RoleStandby => "it does not have the role: ",
        code if Code::TRACKING_FAULTS.contains(code) => "fault: ",
        _ => "",
    };
    format!("{prefix}{reason}")
}

/// The conditions that the leader itself knows of a member, apart from its lag.
pub(crate) fn member_conditions(director: &Director<'_>) -> impl Iterator<Item = Condition> {
    let all = [
        (director.role == Role::Witness, Code::Witness, "a witness never holds a VIP"),
        (director.drained, Code::Drained, "drained"),
        (director.report.is_none(), Code::MemberUnreachable, UNHEARD),
        (director.report.is_some_and(|report| report.stopping), Code::Stopping, "stopping"),
    ];
    all.into_iter().filter(|(holds, ..)| *holds).map(|(_, code, why)| Condition::new(code, why))
}

/// A director's candidacy, before any [`Comparison`](super::Comparison) with the other directors.
#[must_use]
pub fn candidacy(director: &Director<'_>, slot: &Slot<'_>) -> Candidacy {
    let mut conditions: Vec<_> = member_conditions(director).collect();
    if slot.excludes(director.name) {
        conditions.push(Condition::new(Code::NeverHolds, crate::tracking::NEVER_HOLDS));
        return Candidacy { conditions, configured: 0, delta: 0, effective: 0, foreign: None };
    }
    let is_holder = slot.holder == Some(director.node);
    let mut foreign = None;
    // A witness looks at no interface and runs no check.
    if let Some(report) = director.report.filter(|_| director.role == Role::Director) {
        conditions.extend(interface_conditions(director.name, report, slot));
        let reported = slot.members.iter().flat_map(|(name, _)| report.conditions.of(Some(name)));
        let of_member = report.conditions.of(None).iter();
        let all = reported.chain(of_member.filter(|found| found.severity > Severity::Warning));
        // Holding the group tests the bind.
        conditions
            .extend(all.filter(|found| !is_holder || found.code != Code::BindUntested).cloned());
        // A report from before the role was configured has no fault, so ask for a claim.
        let is_undecided = |(name, instance): &(&str, &Instance)| {
            let mut verdicts = Code::TRACKING_FAULTS.into_iter().chain([Code::RoleClaimed]);
            instance.follow_role
                && verdicts.all(|code| report.conditions.find(Some(name), code).is_none())
        };
        if slot.members.iter().any(is_undecided) {
            conditions.push(Condition::new(Code::RoleStandby, "its check has no result yet"));
        }
        // If `foreigners` has no entry, the director does not know the instance yet. Treat the
        // director as still listening for a foreign master.
        let listens = |(name, instance): &(&str, &Instance)| {
            instance.adverts.foreign_master == ForeignMaster::Yield
                && report.foreigners.get(*name).is_none_or(|router| router.listens)
        };
        if slot.members.iter().any(listens) {
            conditions.push(Condition::new(Code::Yielding, "still listening for their adverts"));
        }
        foreign = slot.members.iter().find_map(|(name, _)| {
            let (address, priority) = report.foreigners.get(*name)?.master?;
            Some(format!("{address} advertises priority {priority}"))
        });
    }
    if slot.paused && is_holder && !slot.over {
        for condition in conditions.iter_mut().filter(|found| is_service_check(found)) {
            condition.severity = condition.severity.min(Severity::Warning);
        }
    }
    let (effective, configured, delta) = priority(director, slot);
    if let Some((priority, address)) = slot.foreign
        && (priority >= effective || !slot.preempt())
    {
        let why = format!("{address} is master with priority {priority}");
        conditions.push(Condition::new(Code::Yielding, why));
    }
    // A holder needs no new grant, so a lag matters only once the holder is stuck.
    if !is_holder || slot.over || matches!(director.lag, Lag::Stuck | Lag::Unreached) {
        conditions.extend(director.lag.condition());
    }
    Candidacy { conditions, configured, delta, effective, foreign }
}

fn interface_conditions(director: &str, report: &Eligibility, slot: &Slot<'_>) -> Vec<Condition> {
    let needed = slot.members.iter().flat_map(|(_, instance)| interfaces(instance, director));
    let down: BTreeSet<&str> =
        needed.filter(|name| !report.interfaces_up.contains(*name)).collect();
    let down = down.into_iter().map(|name| {
        Condition::new(Code::InterfaceDown, format!("interface {name} is down or missing"))
            .about(name)
    });
    let shared = slot.members.iter().find(|(_, instance)| instance.shared);
    let wire = shared.and_then(|(_, instance)| wire_of(instance, director, report));
    down.chain(wire.map(shared_on_link)).collect()
}

/// The condition of a shared instance whose `interface` has neighbours.
#[must_use]
pub fn shared_on_link(interface: &str) -> Condition {
    let why = format!(
        "{interface} has neighbours on its link, where only one director may answer for a VIP; \
         put a shared VIP on lo or a dummy interface"
    );
    Condition::new(Code::SharedOnLink, why).about(interface)
}

/// Among the interfaces of the instance's VIPs on the director, finds the first that is up and has
/// neighbours.
#[must_use]
pub fn wire_of<'a>(
    instance: &'a Instance,
    director: &'a str,
    report: &Eligibility,
) -> Option<&'a str> {
    let all = instance.vips().map(|vip| instance.interface_of(vip, director));
    let mut up = all.filter(|name| report.interfaces_up.contains(*name));
    up.find(|name| !report.without_neighbours.contains(*name))
}

/// The effective priority, configured priority and tracking delta of the instance with the lowest
/// effective priority. A sync group has the priority of its lowest member.
fn priority(director: &Director<'_>, slot: &Slot<'_>) -> (u8, u8, i16) {
    let of = |(name, instance): &(&str, &Instance)| {
        let configured = instance.priority_of(director.name);
        let delta = director.report.and_then(|report| report.priority_delta.get(*name));
        let delta = delta.copied().unwrap_or(0);
        (effective(configured, delta), configured, delta)
    };
    slot.members.iter().map(of).min().unwrap_or_default()
}

/// The priority after tracking, clamped to 1..=254 as in keepalived. 0 and 255 never change.
#[must_use]
pub fn effective(configured: u8, delta: i16) -> u8 {
    match configured {
        0 | OWNER => configured,
        _ => {
            let sum = i16::from(configured).saturating_add(delta).clamp(1, 254);
            u8::try_from(sum).unwrap_or(configured)
        }
    }
}

/// The interfaces that must be up at the director: those of the VIPs and of the adverts.
#[must_use]
pub fn interfaces<'a>(instance: &'a Instance, director: &'a str) -> BTreeSet<&'a str> {
    let elsewhere = instance.vips().filter(|vip| vip.dev.is_some());
    let elsewhere = elsewhere.map(|vip| instance.interface_of(vip, director));
    let primary = (!instance.dont_track_primary).then(|| instance.interface_at(director));
    elsewhere.chain(primary).collect()
}
