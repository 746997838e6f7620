//! Lists the conditions of all members, from the same candidacies that placement uses.

use std::cell::OnceCell;
use std::collections::BTreeSet;

use leasehold_model::{
    Code, Condition, Config, ConnectivityFault, MemberReport, RealName, Role, Severity, Tag,
    VirtualServer,
};
use leasehold_raft_core::state::State;

use super::scripts::lacks_common_result;
use super::{Collector, LeaderFindings};
use crate::observability::real_servers::UNPROVEN;
use crate::placement::{
    Candidacy, Clients, Director, Foreign, Lag, PlacementSlot, member_conditions,
};

/// `slots` has each group with its candidacies, in the order of `directors`.
pub(crate) fn survey<'a>(
    state: &State,
    directors: &[Director<'a>],
    slots: impl Iterator<Item = (&'a PlacementSlot<'a>, &'a [Candidacy])>,
) -> LeaderFindings {
    let (mut found, mut holders) = (Collector::default(), BTreeSet::new());
    // For each group or shared instance: how many directors could serve all of it.
    let mut able: Vec<(&str, usize)> = Vec::new();
    for (slot, candidacies) in slots {
        let all = directors.iter().zip(candidacies).filter(|(director, _)| {
            director.role == Role::Director && slot.owner.is_none_or(|node| node == director.node)
        });
        let all: Vec<_> = all.filter(|(_, own)| !own.has(Code::NeverHolds)).collect();
        for (director, candidacy) in &all {
            let names = || slot.members.iter().map(|(name, _)| *name);
            for condition in of_group(state, director, candidacy, slot, &all) {
                found.add(Some(director.name), names(), condition);
            }
        }
        if let Some(clients) = Clients::of(directors, slot) {
            for failure in clients.failures() {
                found.add(Some(clients.holder.name), [failure.instance], failure.condition);
            }
        }
        let count = all.iter().filter(|(_, own)| could_serve(own, slot)).count();
        match able.last_mut().filter(|(name, _)| slot.owner.is_some() && *name == slot.name) {
            Some((_, shares)) => *shares += count,
            None => able.push((slot.name, count)),
        }
        holders.extend(slot.members.iter().filter_map(|(name, _)| Some((slot.holder?, *name))));
    }
    super::secrets::compare(directors, &mut found);
    crate::changes::migration::add_unserved(state, directors, &mut found);
    let (config, vips) = (&state.config, OnceCell::new());
    for director in directors {
        let holds = |server: &VirtualServer| {
            let instances = vips.get_or_init(|| config.vip_index()).of_server(server);
            let mut names = instances.into_iter().filter_map(|(_, name)| name);
            names.any(|name| holders.contains(&(director.node, name)))
        };
        let never_served = config.never_served_by(director.name);
        // With `ha_suspend`, a standby's results are out of date.
        let counts = |server: &VirtualServer| {
            (!server.ha_suspend || holds(server)) && !never_served.contains(&server.key())
        };
        let real = director.report.into_iter().flat_map(|own| real_servers(config, own, &counts));
        for condition in of_member(director).chain(real) {
            found.add(Some(director.name), [], condition);
        }
    }
    let needed =
        directors.iter().filter(|voter| Director::is_needed_for_quorum(directors, voter.node));
    LeaderFindings {
        is_armed: Director::are_armed(directors),
        needed_voters: needed.map(|voter| voter.name.to_owned()).collect(),
        conditions: found.into_list(),
        spare_voters: Director::spare_voters(directors),
        spare_directors: able.iter().map(|(_, count)| count.saturating_sub(1)).min(),
    }
}

/// A standby counts, because it gets the role if the holder fails. A primary does not become a
/// replica in that way.
fn could_serve(candidacy: &Candidacy, slot: &PlacementSlot<'_>) -> bool {
    let follows_role = slot.members.iter().any(|(_, instance)| instance.follow_role);
    !candidacy.has(Code::ClientCheckFailedBefore)
        && candidacy.conditions.iter().all(|found| {
            let is_doubt = found.code == Code::CloudAttachFailed;
            found.severity < if is_doubt { Severity::Warning } else { Severity::Impaired }
                || (found.code == Code::RoleStandby && follows_role)
        })
}

fn of_member(director: &Director<'_>) -> impl Iterator<Item = Condition> {
    let known = member_conditions(director).filter(|condition| condition.code != Code::Witness);
    let lag = director.lag.condition().map(|lag| match director.lag == Lag::Starting {
        true => lag.with_severity(Severity::Notice),
        false => lag,
    });
    let reported = director.report.into_iter().flat_map(|report| report.conditions.of(None));
    known.chain(lag).chain(reported.cloned())
}

fn real_servers(
    config: &Config,
    report: &MemberReport,
    counts: &dyn Fn(&VirtualServer) -> bool,
) -> Vec<Condition> {
    let Some(down) = &report.down else { return Vec::new() };
    let is_checked =
        |name: &RealName| config.real_server(name).is_some_and(|(server, _)| counts(server));
    let named = down.named.iter().filter(|(name, _)| is_checked(name)).map(|(name, why)| {
        let text =
            format!("real server {} of {} is down: {why}", name.address, name.virtual_server());
        let severity = if why == UNPROVEN { Severity::Notice } else { Severity::Warning };
        Condition::new(Code::RealServerDown, text).with_severity(severity)
    });
    let more = (down.unnamed > 0).then(|| format!("{} more real servers are down", down.unnamed));
    named.chain(more.map(|why| Condition::new(Code::RealServerDown, why))).collect()
}

/// The director's conditions for one group, each with the severity that it has for the cluster.
#[expect(clippy::wildcard_enum_match_arm, reason = "most codes keep their severity")]
pub(super) fn of_group(
    state: &State,
    director: &Director<'_>,
    candidacy: &Candidacy,
    slot: &PlacementSlot<'_>,
    all: &[(&Director<'_>, &Candidacy)],
) -> Vec<Condition> {
    let holds = slot.holder == Some(director.node);
    let own = candidacy.conditions.iter().filter(|condition| !condition.code.has(Tag::OfMember));
    let is_broken = || {
        let holder = all.iter().find(|(other, _)| slot.holder == Some(other.node));
        holder.is_some_and(|(holder, _)| lacks_common_result(state, slot, holder, director))
    };
    // Without a pause, the failed check would move the VIP to such a director.
    let has_sound_rival = || {
        let mut sound = all.iter().filter(|(_, rival)| !rival.has(Code::TrackingWarning));
        sound.any(|(_, rival)| rival.rank.fitness() > candidacy.rank.fitness())
    };
    let judge = |condition: &Condition| {
        let severity = match condition.code {
            _ if holds && refuses_clients(condition) => Severity::Down,
            Code::TrackingFault | Code::ScriptFailed | Code::RoleStandby
                if holds && slot.paused =>
            {
                Severity::Down
            }
            Code::TrackingWarning if holds && slot.paused && has_sound_rival() => Severity::Down,
            // Another instance's role excuses a failed check only on a standby.
            Code::TrackingWarning if holds => condition.severity.max(Severity::Warning),
            Code::TrackingWarning if condition.severity == Severity::Notice => return None,
            _ if condition.is_firewall_guess() => Severity::Notice,
            code if follows_a_role(code, slot, all) && !is_broken() => Severity::Notice,
            Code::RoleClaimed => {
                let claims = all
                    .iter()
                    .filter(|(_, own)| own.has(Code::RoleClaimed) && !own.has(Code::RoleStandby))
                    .count();
                let conflict =
                    Condition::new(Code::RoleClaimed, "several directors claim the role");
                let remedy = Code::RoleClaimed.remedy();
                let conflict = conflict
                    .with_remedy(format!("{remedy}, or remove `follow_role` if they are replicas"));
                return (claims > 1).then(|| conflict.with_severity(Severity::Warning));
            }
            // A standby that runs no checks has nothing to say.
            Code::TooFewRealServers if condition.severity == Severity::Notice => return None,
            _ => return as_listed(condition),
        };
        Some(condition.clone().with_severity(severity))
    };
    let causes = own.filter(|condition| !candidacy.is_consequence(condition));
    worst_of_each(causes.filter_map(judge).chain(unranked(director, candidacy, slot)).collect())
}

/// A member's condition as it is listed, as far as that needs no comparison with other members.
pub(super) fn as_listed(own: &Condition) -> Option<Condition> {
    let is_normal =
        matches!(own.code, Code::RoleStandby | Code::CloudRecovered) || own.code.has(Tag::Pending);
    let severity = if is_normal { Severity::Notice } else { own.severity };
    let is_listed = !matches!(own.code, Code::RoleClaimed | Code::NeverHolds);
    is_listed.then(|| own.clone().with_severity(severity))
}

/// Of the conditions with the same reason, keeps the worst.
fn worst_of_each(mut conditions: Vec<Condition>) -> Vec<Condition> {
    conditions.sort_by(|a, b| a.reason.cmp(&b.reason).then(b.severity.cmp(&a.severity)));
    conditions.dedup_by(|a, b| a.reason == b.reason);
    conditions
}

/// The faults that placement does not count against the director: those that all directors share,
/// and routers outside the cluster.
fn unranked(
    director: &Director<'_>,
    candidacy: &Candidacy,
    slot: &PlacementSlot<'_>,
) -> Vec<Condition> {
    let (holds, mut conditions) = (slot.holder == Some(director.node), Vec::new());
    let Some(report) = director.report else { return conditions };
    let is_up = |lack: &ConnectivityFault| report.interfaces_up.contains(&lack.interface);
    let is_unlisted = |lack: &&ConnectivityFault| {
        let is_listed = candidacy.conditions.iter().any(|listed| listed.reason == lack.why)
            || (!is_up(lack) && candidacy.has(Code::InterfaceDown));
        slot.is_hit_by(lack, director.name) && (!is_listed || (lack.cut_off && holds))
    };
    for lack in report.ways.iter().flat_map(|ways| &ways.lacks).filter(is_unlisted) {
        let severity = match (lack.cut_off, holds) {
            (true, true) => Severity::Down,
            (false, _) if is_up(lack) => Severity::Notice,
            (true, false) | (false, _) => Severity::Warning,
        };
        conditions.push(lack.condition().with_severity(severity));
    }
    let foreign_master = |why: String| match slot.foreign {
        Some(_) => Condition::new(Code::ForeignMaster, why).with_remedy(Code::Yielding.remedy()),
        None => Condition::new(Code::ForeignMaster, why),
    };
    let masters = slot.members.iter().filter_map(|(name, _)| report.foreigners.get(*name)?.master);
    conditions.extend(masters.map(|(address, priority)| {
        let why =
            format!("another VRRP router, at {address}, sends adverts with priority {priority}");
        foreign_master(why)
    }));
    if slot.foreign == Some(Foreign::Unheard) && slot.holder.is_none() {
        let why = "another router has the VIP, but no director gets valid adverts from it";
        let remedy = format!("{}; if it has stopped, remove its address", Code::Yielding.remedy());
        conditions.push(Condition::new(Code::ForeignMaster, why).with_remedy(remedy));
    }
    conditions
}

/// Whether some clients get no reply if the holder has this condition.
fn refuses_clients(Condition { code, severity, .. }: &Condition) -> bool {
    let is_certain = *severity == Severity::Ineligible;
    code.has(Tag::RefusesClients)
        || (is_certain && matches!(code, Code::ClientNetwork | Code::OtherCluster))
}

/// Whether a check passes on the holder and fails on every other director, as a check for a
/// database's primary does. That is no fault, unless the check has passed on a standby too.
fn follows_a_role(
    code: Code,
    slot: &PlacementSlot<'_>,
    all: &[(&Director<'_>, &Candidacy)],
) -> bool {
    let fits = |(director, candidacy): &(&Director<'_>, &Candidacy)| {
        let is_failure =
            |found: &Condition| found.code == code && found.severity > Severity::Notice;
        director.report.is_none()
            || match slot.holder == Some(director.node) {
                true => !candidacy.has(code),
                false => candidacy.conditions.iter().any(is_failure),
            }
    };
    matches!(code, Code::ScriptFailed | Code::TrackingWarning)
        && slot.holder.is_some()
        && slot.owner.is_none()
        && all.iter().all(fits)
}
