//! Decides from the directors' reports which director should hold each group, and explains why.
//!
//! The leader runs the [`Placer`] whenever a report or the replicated state has changed, and when
//! the last [`Placement::wake`] is due. Decisions become log entries, which have no effect if the
//! lease has changed in the meantime.
//!
//! docs/reference/placement.md has the rules. The code has three steps:
//!
//! 1. [`Comparison`] weighs each director's conditions, and gives it a rank for each group.
//! 2. `decide.rs` reads the ranks, and rules for each group that it moves, waits or stays, and why.
//! 3. The leader acts on the rulings. `forecast.rs` runs them ahead, for `explain` and dry runs.
//!
//! A shared instance has a group for each director, and rules of its own: see `shares.rs`.
//!
//! Placement converges. A preemption raises the sum of the holders' fitness; a balancing move keeps
//! that sum and evens out the loads. So with unchanged reports, groups never move in circles.
//! Only a failing client check moves a group on and on, with growing waits: see `client_rounds.rs`.

mod board;
mod candidacy;
mod client_rounds;
mod clients;
mod cloud;
mod common_failures;
mod compare;
mod copies;
mod decide;
mod explain;
mod failed_servers;
mod failover_preview;
mod forecast;
mod forwarding;
mod keepalived;
mod pin;
mod placer;
mod rank;
mod ready;
mod shares;
pub mod timers;
mod wait;

#[cfg(test)]
mod tests;

use std::net::IpAddr;
use std::time::Duration;

use leasehold_model::{
    BootNanos, Cause, Config, ConnectivityFault, Epoch, ForeignMaster, GroupId, Instance,
    MemberReport, NodeId, Revision, Role, Tag, Tracking,
};
use leasehold_raft_core::state::ClientRecord;
use serde::{Deserialize, Serialize};

pub use board::{Load, successors};
pub(crate) use candidacy::member_conditions;
pub use candidacy::{Candidacy, Lag, describe_bar, effective, interfaces, shared_on_link, wire_of};
pub(crate) use client_rounds::review_client_records;
pub(crate) use clients::Clients;
pub use compare::{Comparison, complaints, networks};
pub use explain::{Explanation, Holding, Part, span};
pub use failover_preview::{FailoverPreview, Successor, vips_in_use};
pub(crate) use forecast::{FORECAST_ROUNDS, Forecast, ForetoldMove};
pub use keepalived::has_links_up;
pub(crate) use keepalived::keepalived;
pub use pin::{Pin, PinOutcome};
pub use placer::Placer;
pub(crate) use rank::Rank;
pub(crate) use ready::ready_successors;

/// A member and its latest report.
#[derive(Clone, Copy, Debug)]
pub struct Director<'a> {
    pub node: NodeId,
    pub name: &'a str,
    pub role: Role,
    pub incarnation: u64,
    pub drained: bool,
    pub votes: bool,
    /// It may claim the spare vote of an armed pair.
    pub may_claim: bool,
    /// `None` if no report arrived within the last ttl.
    pub report: Option<&'a MemberReport>,
    pub lag: Lag,
}

impl Director<'_> {
    pub(crate) fn find(all: &[Self], node: NodeId) -> Option<&Self> {
        all.iter().find(|director| director.node == node)
    }

    /// How many of the reachable voters may fail before the quorum is lost.
    pub(crate) fn spare_voters(all: &[Self]) -> usize {
        let voters = || all.iter().filter(|member| member.votes);
        let working = voters().filter(|voter| voter.counts_for_quorum());
        (working.count() + usize::from(Self::are_armed(all)))
            .saturating_sub(voters().count() / 2 + 1)
    }

    /// Whether either director of a pair would win the spare vote if the other failed now.
    pub(crate) fn are_armed(all: &[Self]) -> bool {
        let mut conditions =
            all.iter().filter_map(|member| member.report).flat_map(|own| own.conditions.of(None));
        all.iter().filter(|member| member.may_claim && member.counts_for_quorum()).count() == 2
            && !conditions.any(|condition| condition.code.has(Tag::Arbiter))
    }

    /// Whether the quorum is lost if `node` fails.
    pub(crate) fn is_needed_for_quorum(all: &[Self], node: NodeId) -> bool {
        Self::find(all, node).is_some_and(Self::is_voting) && Self::spare_voters(all) == 0
    }

    /// A failover needs a log entry, so a voter that lacks recent entries is of no use for it.
    fn counts_for_quorum(&self) -> bool {
        self.is_voting() && matches!(self.lag, Lag::None | Lag::Probation)
    }

    fn is_voting(&self) -> bool {
        self.votes && self.report.is_some_and(|report| !report.stopping) && !self.lag.has_stalled()
    }

    /// The name of `node`, or its number if it is not among `all`.
    pub(crate) fn name_of(all: &[Self], node: NodeId) -> String {
        Self::find(all, node)
            .map_or_else(|| format!("node {node}"), |director| director.name.to_owned())
    }
}

/// A group (the instances that one lease covers) and the state of its lease.
#[derive(Clone, Debug)]
pub struct PlacementSlot<'a> {
    pub group: GroupId,
    /// The sync group's name, or the lone instance's.
    pub name: &'a str,
    /// Never empty.
    pub members: Vec<(&'a str, &'a Instance)>,
    /// The configuration that `members` is from, and its revision.
    pub config: &'a Config,
    pub revision: Revision,
    /// For a share, the only director that may hold it. The shares of an instance are adjacent in
    /// the list of slots.
    pub owner: Option<NodeId>,
    pub holder: Option<NodeId>,
    pub epoch: Epoch,
    /// The group has no holder, or its lease has certainly expired: it may be granted.
    pub over: bool,
    /// The director that the holder has been asked to hand over to.
    pub handover: Option<NodeId>,
    /// The director that an operator moved the group to.
    pub pin: Option<NodeId>,
    /// The directors that lost the group because its client check failed, and have not held it since.
    pub client_check_failures: Vec<NodeId>,
    /// `None` until the check's first result.
    pub client_record: Option<&'a ClientRecord>,
    /// Priorities and the checks of services do not move the group.
    pub paused: bool,
    /// Why the lease last changed holder.
    pub cause: Cause,
    /// How long ago the lease last changed holder.
    pub changed_ago: Duration,
    /// The router outside the cluster that the group must yield to, if a director reports it.
    pub foreign: Option<Foreign>,
}

/// A router outside the cluster. The greater value is harder to preempt.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Foreign {
    /// A director has yet to find out whether its keepalived serves the group.
    PossiblyKeepalived,
    Master {
        priority: u8,
        address: IpAddr,
    },
    /// It has a VIP, but no director gets valid adverts from it. It would ignore ours too.
    Unheard,
    /// It had the group [before the cluster](crate::lease::first_takeover), and is never preempted.
    Keepalived,
}

/// Whether a director's report of foreign routers counts. `holder` has a running lease.
///
/// Only the holder watches for other routers. What a standby reports meanwhile is out of date, and
/// may be the holder's own first advert, which can arrive before the grant.
pub(crate) fn watches_for_routers(director: NodeId, holder: Option<NodeId>) -> bool {
    holder.is_none_or(|holder| holder == director)
}

/// The greatest foreign router that a [watching](watches_for_routers) director reports. Only
/// instances with `foreign_master = yield` count.
pub(crate) fn foreign(
    directors: &[Director<'_>],
    members: &[(&str, &Instance)],
    holder: Option<NodeId>,
) -> Option<Foreign> {
    let watching = || directors.iter().filter(|found| watches_for_routers(found.node, holder));
    let yields = |(_, instance): &&(&str, &Instance)| {
        instance.adverts.foreign_master == ForeignMaster::Yield
    };
    let routers = members.iter().filter(yields).filter_map(|(name, _)| {
        let all = || watching().filter_map(|director| director.report?.foreigners.get(*name));
        let heard = all().filter_map(|router| router.master);
        let master = heard.map(|(address, priority)| Foreign::Master { priority, address }).max();
        master.or_else(|| all().any(|router| router.in_use).then_some(Foreign::Unheard))
    });
    routers.max()
}

impl PlacementSlot<'_> {
    /// The holder, unless its lease is [over](Self::over).
    pub(crate) fn live_holder(&self) -> Option<NodeId> {
        if self.over { None } else { self.holder }
    }

    pub(crate) fn follows_role(&self) -> bool {
        self.members.iter().any(|(_, instance)| instance.follow_role)
    }

    /// What the sync group tracks, beside its instances.
    fn tracking_of_group(&self, director: &str) -> Option<Tracking> {
        Some(self.config.sync_groups.get(self.name)?.tracking_at(director))
    }

    /// Whether the client check has failed on `node` for no reason that its own checks showed.
    pub(crate) fn is_unproven(&self, node: NodeId) -> bool {
        match self.client_record {
            Some(record) => record.unproven.contains(&node),
            None => self.client_check_failures.contains(&node),
        }
    }

    /// A sync group may be preempted only if all its instances allow it.
    pub(super) fn preempt(&self) -> bool {
        self.members.iter().all(|(_, instance)| instance.preempt && !instance.follow_role)
    }

    /// Whether `director` never holds the group.
    #[must_use]
    pub fn excludes(&self, director: &str) -> bool {
        self.members.iter().any(|(_, instance)| instance.excludes(director))
    }

    /// The member's report, if it bears on the group. A witness runs no check.
    fn report_of<'a>(&self, member: &Director<'a>) -> Option<&'a MemberReport> {
        let is_candidate = member.role == Role::Director && !self.excludes(member.name);
        if is_candidate { member.report } else { None }
    }

    /// Whether the director's connectivity fault shows on a network of this group's VIPs.
    pub(crate) fn is_hit_by(&self, lack: &ConnectivityFault, director: &str) -> bool {
        let mut all = self.members.iter().flat_map(|(_, instance)| networks(instance, director));
        !lack.is_hidden
            && all.any(|(interface, network, _)| {
                (interface, network) == (&lack.interface, lack.network)
            })
    }

    /// The longest preempt delay of the group's instances.
    pub(super) fn preempt_delay_ms(&self) -> u32 {
        self.members.iter().map(|(_, instance)| instance.preempt_delay_ms).max().unwrap_or(0)
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Decision {
    /// The group has no holder: grant it to `to`.
    Grant { group: GroupId, to: NodeId, cause: Cause },
    /// Ask the holder to release the group in favour of `to`.
    Handover { group: GroupId, to: NodeId, cause: Cause },
}

/// The result of a placement round: the decisions, and when to run again even if nothing changes.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Placement {
    /// At most one decision for each group.
    pub decisions: Vec<Decision>,
    /// When the next delay ends.
    pub wake: Option<BootNanos>,
}

impl Decision {
    #[must_use]
    pub fn group(&self) -> GroupId {
        match self {
            Self::Grant { group, .. } | Self::Handover { group, .. } => *group,
        }
    }

    #[must_use]
    pub fn to(&self) -> NodeId {
        match self {
            Self::Grant { to, .. } | Self::Handover { to, .. } => *to,
        }
    }
}
