//! The notifier's input: this director's current state, built from the configuration and the
//! director's report.

use std::net::IpAddr;
use std::time::Duration;

use leasehold_model::{
    Cause, Code, Config, Epoch, ForeignRouter, GroupId, Instance, MemberReport, NodeId, Notify,
    Revision, Role, Unit,
};
use leasehold_raft_core::state::State;

use super::Kind;
use crate::host::yielding::ClaimedVips;
use crate::lease::member::{awaits_takeover, yields};
use crate::placement::{Comparison, Director, Lag, PlacementSlot, describe_bar};

/// A snapshot of all instances and sync groups at this director.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Facts {
    pub units: Vec<UnitFacts>,
    /// The daemon is stopping.
    pub stopping: bool,
}

/// The state of one unit: the sync group or lone instance that a lease covers.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct UnitFacts {
    /// The sync group, if the unit is one. A group has no priority or fault of its own.
    pub group: Option<MemberFacts>,
    /// The instances, in the group's order; exactly one without a sync group.
    pub members: Vec<MemberFacts>,
    /// Identifies the lease, whatever the names are.
    pub lease: Option<GroupId>,
    pub held: Option<Held>,
    pub left: Option<LeftTo>,
}

/// Who notifies for a unit during a migration, or with `foreign_master = yield`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum LeftTo {
    /// No other router is known, but one may be found yet.
    Unknown,
    OtherHost,
    /// Another program on this host.
    ThisHost,
}

/// A lease that this director holds. A lost lease counts too while its addresses are still bound.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Held {
    pub epoch: Epoch,
    /// Why this director got the lease.
    pub cause: String,
}

/// An instance, or a sync group.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct MemberFacts {
    pub name: String,
    /// The effective priority, including tracking weights; 0 for a spare.
    pub priority: u8,
    /// Why this director can't hold the instance.
    pub fault: Option<String>,
    /// A tracked item has no result yet.
    pub is_pending: bool,
    /// Empty for a sync group.
    pub vips: Vec<IpAddr>,
    /// `notify_deleted` is set. Without it, removal from the configuration is reported as FAULT.
    pub notifies_deletion: bool,
    /// `notify_priority_changes` is on.
    pub notifies_priority: bool,
}

impl UnitFacts {
    pub(super) fn keys(&self) -> impl Iterator<Item = (Kind, &str)> {
        let members = self.members.iter().map(|member| (Kind::Instance, member.name.as_str()));
        members.chain(self.group.iter().map(|group| (Kind::Group, group.name.as_str())))
    }

    /// The key and facts of each instance, followed by those of the sync group.
    pub(super) fn entries(&self) -> Vec<((Kind, String), MemberFacts)> {
        let described = self.members.iter().chain(&self.group).cloned();
        let keys = self.keys().map(|(kind, name)| (kind, name.to_owned()));
        keys.zip(described).collect()
    }
}

impl Facts {
    /// Builds the snapshot for `director`. `lease` and `held` look up the lease of an instance by name,
    /// the latter only if it is open.
    #[must_use]
    pub fn gather(
        config: &Config,
        director: &str,
        report: &MemberReport,
        lease: impl Fn(&str) -> Option<GroupId>,
        held: impl Fn(&str) -> Option<Held>,
    ) -> Self {
        Self::of_units(config.units(), director, report, lease, held)
    }

    /// Like [`gather`](Self::gather), but for some of the configuration's units.
    #[must_use]
    pub fn of_units(
        units: Vec<Unit<'_>>,
        director: &str,
        report: &MemberReport,
        lease: impl Fn(&str) -> Option<GroupId>,
        held: impl Fn(&str) -> Option<Held>,
    ) -> Self {
        let is_concerned =
            |unit: &Unit<'_>| !unit.excludes(director) || held(unit.members[0].0).is_some();
        let units = units.into_iter().filter(is_concerned).map(|unit| UnitFacts {
            lease: unit.members.first().and_then(|(name, _)| lease(name)),
            held: unit.members.first().and_then(|(name, _)| held(name)),
            group: unit.sync_group.map(|group| MemberFacts {
                name: unit.name.to_owned(),
                ..MemberFacts::default().with_settings(&group.notify_at(director))
            }),
            members: members(&unit, director, report),
            left: None,
        });
        Self { units: units.collect(), stopping: report.stopping }
    }

    /// Marks the units that are left to another router. `claims` has the VIPs that another program
    /// has bound on this host.
    pub fn mark_left(
        &mut self,
        state: &State,
        director: &str,
        report: &MemberReport,
        claims: &ClaimedVips,
    ) {
        if state.holds_notifications_back(director) {
            return self.units.iter_mut().for_each(|unit| unit.left = Some(LeftTo::ThisHost));
        }
        for unit in self.units.iter_mut().filter(|unit| unit.held.is_none()) {
            let holder = unit.lease.and_then(|group| state.leases.get(&group)?.holder);
            let holder = holder.and_then(|node| state.members.get(&node));
            let left_to = |member: &MemberFacts| {
                let instance = state.config.instances.get(&member.name)?;
                if !yields(instance) {
                    return report.yields_to_keepalived(instance).then_some(LeftTo::ThisHost);
                }
                if member.vips.iter().any(|vip| claims.contains_key(vip)) {
                    return Some(LeftTo::ThisHost);
                }
                // The first takeover begins with MASTER.
                let is_vacant = holder.is_none() && !awaits_takeover(state, &member.name);
                // Without an entry the daemon has just started, and `holder` may be outdated.
                match report.foreigners.get(&member.name) {
                    Some(_) if holder.is_some_and(|holder| holder.name != director) => None,
                    Some(router) if router.in_use => Some(LeftTo::OtherHost),
                    Some(ForeignRouter { master: None, listens: false, .. }) if is_vacant => None,
                    Some(_) | None => Some(LeftTo::Unknown),
                }
            };
            unit.left = unit.members.iter().filter_map(left_to).max();
        }
    }
}

impl MemberFacts {
    fn with_settings(self, notify: &Notify) -> Self {
        Self {
            notifies_deletion: notify.notify_deleted.is_some(),
            notifies_priority: notify.notify_priority_changes == Some(true),
            ..self
        }
    }
}

fn members(unit: &Unit<'_>, director: &str, report: &MemberReport) -> Vec<MemberFacts> {
    let facts = |(name, instance): &(&str, &Instance)| {
        let candidacy = Comparison::of(&[], &[]).candidacy(
            &Director {
                node: NodeId(0),
                name: director,
                role: Role::Director,
                incarnation: 0,
                drained: false,
                votes: true,
                may_claim: false,
                report: Some(report),
                lag: Lag::None,
            },
            &PlacementSlot {
                group: GroupId(0),
                name,
                members: vec![(name, instance)],
                config: &Default::default(),
                revision: Revision::default(),
                owner: None,
                holder: None,
                over: true,
                handover: None,
                pin: None,
                epoch: Default::default(),
                client_check_failures: Vec::new(),
                client_record: None,
                paused: false,
                cause: Cause::Created,
                changed_ago: Duration::ZERO,
                foreign: None,
            },
        );
        MemberFacts {
            name: (*name).to_owned(),
            priority: candidacy.rank.priority,
            fault: candidacy.bars().find(|bar| is_fault(bar.code)).map(describe_bar),
            is_pending: candidacy.has(Code::TrackingPending),
            vips: instance.vips().map(|vip| vip.address).collect(),
            ..MemberFacts::default().with_settings(&instance.notify_at(director))
        }
    };
    unit.members.iter().map(facts).collect()
}

/// Whether this reason for ineligibility is reported as FAULT. Other reasons, such as a stop,
/// leave the instance in BACKUP. So does the wait for a first result.
fn is_fault(code: Code) -> bool {
    !matches!(
        code,
        Code::Stopping
            | Code::TrackingPending
            | Code::Yielding
            | Code::ScriptCannotStart
            | Code::RoleStandby
            | Code::NeverHolds
    )
}
