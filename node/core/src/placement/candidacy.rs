//! A director's eligibility for a group: its conditions, and its priority.

use std::cmp::Reverse;
use std::collections::BTreeSet;

use leasehold_model::{
    Code, Condition, ConditionCause, ForeignMaster, Instance, MemberReport, OWNER, Problem, Role,
    Severity, Tag,
};

use super::rank::{Health, Rank};
use super::{Director, Foreign, PlacementSlot};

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
    /// Whether the member has stopped following the log.
    pub(crate) fn has_stalled(self) -> bool {
        matches!(self, Self::Stuck | Self::Unreached)
    }

    #[must_use]
    pub fn condition(self) -> Option<Condition> {
        let (severity, reason) = match self {
            Self::None => return None,
            Self::Probation => (
                Severity::Probation,
                Problem::new("it was recently too slow to take a lease", "check its load and disk"),
            ),
            Self::Starting => {
                (Severity::Ineligible, "it has not caught up with the log since it started".into())
            }
            Self::Behind => (Severity::Behind, "it is more than a ttl behind the log".into()),
            Self::Stuck => (
                Severity::Ineligible,
                Problem::new(
                    "it has stopped applying the log",
                    "check its disk and the MTU on the path to it",
                ),
            ),
            Self::Unreached => (
                Severity::Ineligible,
                Problem::new(
                    "the leader can't reach it",
                    "check that its firewall admits the other members",
                ),
            ),
        };
        Some(Condition::new(Code::Lagging, reason).with_severity(severity))
    }
}

/// A director's rank for a group, and what views show of it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Candidacy {
    pub(crate) rank: Rank,
    /// The director's conditions that concern the group.
    pub conditions: Vec<Condition>,
    /// The configured priority; 0 for a spare.
    pub configured: u8,
    /// A router outside the cluster, if this director receives its adverts for the instance.
    pub foreign: Option<String>,
}

impl Candidacy {
    /// A candidacy without conditions.
    pub(super) fn new(director: &Director<'_>, slot: &PlacementSlot<'_>) -> Self {
        let Priority { effective, configured, delta } = priority(director, slot);
        let foreign = slot.members.iter().find_map(|(name, _)| {
            let (address, priority) = slot.report_of(director)?.foreigners.get(*name)?.master?;
            Some(format!("{address} advertises priority {priority}"))
        });
        let rank = Rank { priority: effective, delta, ..Rank::default() };
        Self { rank, conditions: Vec::new(), configured, foreign }
    }

    /// Adds a condition that leaves the director at best with `health`, and shows it as such.
    pub(super) fn add(&mut self, mut condition: Condition, health: Health) {
        self.rank.count(&condition, health);
        if health != Health::of(&condition) {
            condition.severity = health.severity();
        }
        self.conditions.push(condition);
    }

    #[must_use]
    pub fn has(&self, code: Code) -> bool {
        self.conditions.iter().any(|condition| condition.code == code)
    }

    /// The conditions that make the director ineligible.
    pub fn bars(&self) -> impl Iterator<Item = &Condition> {
        self.conditions.iter().filter(|condition| condition.severity >= Severity::Ineligible)
    }

    /// Whether `condition` only follows from an interface that is down. Views leave it out.
    #[must_use]
    pub fn is_consequence(&self, Condition { code, cause, remedy, .. }: &Condition) -> bool {
        self.conditions.iter().filter(|found| found.code == Code::InterfaceDown).any(|down| {
            // A failure with a remedy of its own would outlast the repair of the interface.
            (code.has(Tag::NeedsInterfaces) && remedy.is_none())
                || matches!(cause, Some(ConditionCause::Interface(name)) if *name == down.subject)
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

    /// The warnings, on one line.
    #[must_use]
    pub fn remark(&self) -> Option<String> {
        let all = self.conditions.iter().filter(|found| found.severity == Severity::Warning);
        all.map(Condition::text).reduce(|all, next| format!("{all}; {next}"))
    }
}

/// Words a condition as the reason why a director is not eligible.
#[must_use]
#[expect(clippy::wildcard_enum_match_arm, reason = "most reasons need no prefix")]
pub fn describe_bar(condition: &Condition) -> String {
    let prefix = match &condition.code {
        Code::ForkLost => return "it has lost a fork of the history".to_owned(),
        Code::Yielding => "it yields to routers outside the cluster: ",
        Code::BindFailed | Code::OtherCluster => "it can't serve the instance: ",
        Code::ClientNetwork => "clients do not reach it: ",
        Code::NeverHolds => "",
        Code::RoleStandby => "it does not have the role: ",
        code if Code::TRACKING_FAULTS.contains(code) => "fault: ",
        _ => "",
    };
    format!("{prefix}{}", condition.text())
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

/// A director's conditions for a group, before they are weighed.
pub(super) fn conditions(director: &Director<'_>, slot: &PlacementSlot<'_>) -> Vec<Condition> {
    let mut conditions: Vec<_> = member_conditions(director).collect();
    if slot.excludes(director.name) {
        conditions.push(Condition::new(Code::NeverHolds, crate::host::tracking::NEVER_HOLDS));
        return conditions;
    }
    let is_holder = slot.holder == Some(director.node);
    if let Some(report) = slot.report_of(director) {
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
    }
    conditions.extend(why_yielding(director, slot).map(|why| Condition::new(Code::Yielding, why)));
    if slot.foreign == Some(Foreign::Keepalived) && slot.report_of(director).is_some() {
        let why = "keepalived still serves the VIP, so no director takes it";
        conditions.push(Condition::new(Code::LeftToKeepalived, why));
    }
    // A holder needs no new grant, so a lag matters only once the holder is stuck.
    // But with a full conntrack table it accepts no new connection, and the load would follow a move.
    let is_overloaded = director.lag == Lag::Unreached
        && director.report.is_some_and(|report| report.conditions.exhaustion().is_some());
    if !is_holder || slot.over || (director.lag.has_stalled() && !is_overloaded) {
        conditions.extend(director.lag.condition());
    }
    conditions
}

/// Why the director leaves the group to a router outside the cluster, if it does.
fn why_yielding(director: &Director<'_>, slot: &PlacementSlot<'_>) -> Option<String> {
    match slot.foreign {
        Some(Foreign::Master { priority: theirs, address })
            if theirs >= priority(director, slot).effective || !slot.preempt() =>
        {
            return Some(format!("{address} is master with priority {theirs}"));
        }
        // Once there is a holder, the answers may be its own, and the other directors are fenced.
        Some(Foreign::Unheard) if slot.holder.is_none() => {
            return Some("another router has the VIP".to_owned());
        }
        Some(Foreign::PossiblyKeepalived) => {
            let routers = &slot.report_of(director)?.foreigners;
            if slot.members.iter().filter_map(|(name, _)| routers.get(*name)).any(|own| own.listens)
            {
                return Some("still checking whether keepalived serves the VIP".to_owned());
            }
        }
        Some(Foreign::Master { .. } | Foreign::Unheard | Foreign::Keepalived) | None => {}
    }
    // If `foreigners` has no entry, the director does not know the instance yet.
    let report = slot.report_of(director)?;
    // A holder's report may date from before its grant. It gives up a claimed VIP by itself.
    let holds = slot.live_holder() == Some(director.node);
    let listens = slot.members.iter().any(|(name, instance)| {
        instance.adverts.foreign_master == ForeignMaster::Yield
            && report.foreigners.get(*name).is_none_or(|router| router.listens && !holds)
    });
    listens.then(|| "still listening for their adverts".to_owned())
}

fn interface_conditions(
    director: &str,
    report: &MemberReport,
    slot: &PlacementSlot<'_>,
) -> Vec<Condition> {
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
        "{interface} has neighbours on its link, where only one director may answer for a VIP"
    );
    Condition::new(Code::SharedOnLink, why)
        .with_remedy(Code::SharedOnLink.remedy())
        .about(interface)
}

/// Among the interfaces of the instance's VIPs on the director, finds the first that is up and has
/// neighbours.
#[must_use]
pub fn wire_of<'a>(
    instance: &'a Instance,
    director: &'a str,
    report: &MemberReport,
) -> Option<&'a str> {
    let all = instance.vips().map(|vip| instance.interface_of(vip, director));
    let mut up = all.filter(|name| report.interfaces_up.contains(*name));
    up.find(|name| !report.without_neighbours.contains(*name))
}

/// Priorities are ordered by their effective value first.
#[derive(Default, PartialEq, Eq, PartialOrd, Ord)]
struct Priority {
    effective: u8,
    configured: u8,
    /// What tracking adds.
    delta: i16,
}

/// A sync group has the priority of its lowest instance. A director that never holds it has 0.
fn priority(director: &Director<'_>, slot: &PlacementSlot<'_>) -> Priority {
    if slot.excludes(director.name) {
        return Priority::default();
    }
    let of = |(name, instance): &(&str, &Instance)| {
        let configured = instance.priority_of(director.name);
        let delta = director.report.and_then(|report| report.priority_delta.get(*name));
        let delta = delta.copied().unwrap_or(0);
        Priority { effective: effective(configured, delta), configured, delta }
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
