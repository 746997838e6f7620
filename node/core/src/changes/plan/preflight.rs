//! Judges an uncommitted change by what the directors found when they tried it.
//!
//! Each director answers with the report that it would send, and placement runs on these reports. A
//! director that could not try the change is presumed to fail wherever all the others newly fail.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

use leasehold_model::{
    Code, Condition, Config, MemberReport, NodeId, ServiceMatch, Severity, Tag, VirtualServer,
};
use serde::{Deserialize, Serialize};

use super::moves::{Holders, holders, predicted_moves};
use super::transition::{Fate, Served, Transition, instances_of};
use super::{Plan, changes};
use crate::host::source_vips::{self, SourcePath};
use crate::host::tracking::predict_report;
use crate::placement::Director;

/// What one director found when it tried a configuration.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Findings {
    /// The report that the director would send.
    pub report: MemberReport,
    /// The VIPs that clients would no longer reach on this director, and why.
    pub cut_off: BTreeMap<IpAddr, String>,
    /// The members that this director would no longer reach as a holder, and why.
    pub lost_members: BTreeMap<String, String>,
    /// The names of the changed virtual servers that this director can't serve now.
    pub pools_down_before: BTreeSet<String>,
    /// The changed virtual servers that it could not serve afterwards, and why.
    pub pools_down: BTreeMap<String, String>,
    /// The new virtual servers that take over a port that this director serves, each with the VIP.
    pub served_ports_taken: BTreeMap<String, IpAddr>,
    /// The new client checks that this director could try, by instance, each with its failure.
    pub client_checks: BTreeMap<String, Option<String>>,
    /// The added cloud addresses that are in use, each with its machine, or `None` for this one.
    pub cloud_owners: BTreeMap<String, Option<String>>,
    /// The added VIPs for which other machines answer, each with their MAC addresses.
    pub answered_vips: BTreeMap<IpAddr, BTreeSet<String>>,
    /// The added paths on which a real server answers this holder, but not its VIP.
    pub unreachable_from_vip: BTreeSet<SourcePath>,
    pub warnings: BTreeSet<String>,
}

/// The findings of the directors that tried the change.
pub type AllFindings = BTreeMap<NodeId, Findings>;

/// The result of a preflight, as lines for the operator.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Judgement {
    /// What is served and stays configured, but would go down.
    pub outages: Vec<String>,
    /// What is served, and is missing from the new configuration.
    pub removals: Vec<String>,
    /// Every failure that is new.
    pub warnings: Vec<String>,
}

/// Whether a preflight could find anything. It can't if only weights change, and no pool can lose its
/// quorum by that.
#[must_use]
pub fn needs_preflight(before: &Config, after: &Config) -> bool {
    let is_harmless = |old: &VirtualServer, new: &VirtualServer| {
        let needs_one = new.quorum <= 1 && new.hysteresis == 0;
        let mut reweighted = old.clone();
        for (old, new) in reweighted.real_servers.iter_mut().zip(&new.real_servers) {
            if new.weight > old.weight || (needs_one && new.weight > 0) {
                old.weight = new.weight;
            }
        }
        reweighted == *new
    };
    let rest = |config: &Config| Config { virtual_servers: Vec::new().into(), ..config.clone() };
    let mut changed = after.virtual_servers.since(&before.virtual_servers);
    rest(before) != rest(after)
        || !changed
            .all(|it| it.before.zip(it.after).is_some_and(|(old, new)| is_harmless(old, new)))
}

impl Transition<'_> {
    /// The plan of a dry run. Without findings, new checks are assumed to pass.
    #[must_use]
    pub fn plan(&self, all: &AllFindings) -> Plan {
        let (moves, more_moves) = self.cluster_after.with_reports(
            |director, report| self.predict(all, director, report),
            |cluster| {
                predicted_moves(self.before, &self.cluster_before.groups(), self.after, cluster)
            },
        );
        Plan { changes: changes(self.before, self.after), moves, more_moves }
    }

    #[must_use]
    pub fn judge(&self, all: &AllFindings) -> Judgement {
        // What goes down even without the change is not held against the change.
        let unchanged = self.cluster_before.with_reports(
            |director, report| predict_report(self.before, self.before, director.name, report),
            holders,
        );
        let mut served = self.held();
        served.retain(|name, _| unchanged.get(*name).is_some_and(Result::is_ok));
        let holders = (self.cluster_after)
            .with_reports(|director, report| self.predict(all, director, report), holders);
        let (old, new) = (self.before.vip_index(), self.after.vip_index());
        let cut_off = |vip, to: &_| {
            self.failure(all, to, |found| found.cut_off.get(&vip)).or_else(|| {
                let (old, new) = (old.of(vip)?, new.of(vip)?);
                self.moves_to_failed(all, (old, served.get(old)?), (new, to))
            })
        };
        let removed = self.removed_servers(&served).map(|servers| (servers, Fate::Removed));
        let servers = self.lost_pools(all, &served, &holders).into_iter().chain(removed);
        let mut judgement = Judgement { warnings: self.warnings(all), ..Judgement::default() };
        for (what, fate) in self.fates(&served, &holders, cut_off).into_iter().chain(servers) {
            match fate {
                Fate::Removed => judgement.removals.push(format!("{what} would be removed")),
                Fate::Down(why) => judgement.outages.push(format!("{what} would go down ({why})")),
                Fate::Moved { .. } => {}
            }
        }
        judgement.outages.extend(served.keys().filter_map(|name| failed_client_check(all, name)));
        judgement.outages.extend(taken_from_strangers(all));
        judgement.outages.extend(taken_from_neighbours(all));
        judgement.outages.extend(unreachable_from_vip(all));
        judgement
            .outages
            .extend(all.iter().filter_map(|(node, found)| self.isolation(*node, found)));
        judgement
    }

    /// A standby counts too: it would be cut off by the next failover.
    fn isolation(&self, node: NodeId, found: &Findings) -> Option<String> {
        let why = found.lost_members.values().next()?;
        Some(format!(
            "as the holder, {} would be cut off from {} ({why}, so add a route to the members there)",
            Director::name_of(self.cluster_after.directors, node),
            Vec::from_iter(found.lost_members.keys().cloned()).join(", ")
        ))
    }

    /// The report that `director` would send instead of `now`.
    fn predict(
        &self,
        all: &AllFindings,
        director: &Director<'_>,
        now: &MemberReport,
    ) -> MemberReport {
        if let Some(found) = all.get(&director.node) {
            return predict_report(self.after, self.after, director.name, &found.report);
        }
        let mut report = predict_report(self.before, self.after, director.name, now);
        for name in self.after.instances.keys() {
            let fails = |(node, found): (&NodeId, &Findings)| {
                let mut conditions = found.report.conditions.of(Some(name)).iter();
                conditions.any(|condition| {
                    let code = condition.code;
                    (Code::TRACKING_FAULTS.contains(&code) || code == Code::BindFailed)
                        && self.is_new(*node, Some(name), condition)
                })
            };
            let mut others = all
                .iter()
                .filter(|(_, found)| {
                    found.report.conditions.find(Some(name), Code::NeverHolds).is_none()
                })
                .peekable();
            if others.peek().is_some() && others.all(fails) {
                report.conditions.add(
                    name,
                    Code::TrackingFault,
                    "not validated, and presumably the same",
                );
            }
        }
        report
    }

    /// A check that breaks everywhere no longer keeps a VIP off a director whose service is dead.
    /// Each side has the name of the instance, and its holders.
    fn moves_to_failed(
        &self,
        all: &AllFindings,
        (old, from): (&str, &BTreeSet<NodeId>),
        (new, to): (&str, &BTreeSet<NodeId>),
    ) -> Option<String> {
        let directors = self.cluster_before.directors;
        let now = |node: &NodeId| failed_check(Director::find(directors, *node)?.report?, old);
        let then = |node: &NodeId| failed_check(&all.get(node)?.report, new);
        let broken = from.iter().filter(|node| now(node).is_none()).find_map(then)?;
        to.difference(from).find_map(|node| {
            let name = Director::name_of(directors, *node);
            let dead = then(node).and(now(node))?;
            Some(format!("{broken}, so it would move to {name}, where {dead}"))
        })
    }

    fn is_new(&self, node: NodeId, instance: Option<&str>, condition: &Condition) -> bool {
        let now = Director::find(self.cluster_before.directors, node).and_then(|own| own.report);
        let known = now.and_then(|now| now.conditions.find_same(instance, condition));
        known.is_none_or(|known| known.reason != condition.reason)
    }

    /// Each director's result, if all `holders` have the failure that `why` looks up.
    fn failure(
        &self,
        all: &AllFindings,
        holders: &BTreeSet<NodeId>,
        why: impl Fn(&Findings) -> Option<&String>,
    ) -> Option<String> {
        let result = |(node, found): (&NodeId, &Findings)| {
            let name = Director::name_of(self.cluster_after.directors, *node);
            format!(
                "{name}: {}",
                why(found).map_or("passes, but would not hold it", String::as_str)
            )
        };
        let fails = holders.iter().all(|node| finds(all, *node, |found| why(found).is_some()));
        fails.then(|| all.iter().map(result).collect::<Vec<_>>().join("; "))
    }

    /// The virtual servers that would refuse their clients, although their ports are served now.
    fn lost_pools(
        &self,
        all: &AllFindings,
        served: &Served<'_>,
        holders: &Holders,
    ) -> Vec<(String, Fate)> {
        let (before, after) = (self.before.vip_index(), self.after.vip_index());
        let is_served = |new: &VirtualServer, name: &String| {
            let Some(old) = self.before.virtual_servers.get(&new.key()) else {
                let vips = all.values().filter_map(|found| found.served_ports_taken.get(name));
                let mut from = vips.filter_map(|vip| served.get(before.of(*vip)?)).flatten();
                let is_taken = |found: &Findings| found.served_ports_taken.contains_key(name);
                return from.any(|node| finds(all, *node, is_taken));
            };
            let from = instances_of(&before, old).into_iter().filter_map(|name| served.get(name));
            let is_down = |found: &Findings| found.pools_down_before.contains(name);
            from.flatten().any(|node| !finds(all, *node, is_down))
        };
        let why_lost = |new: &VirtualServer| {
            let name = Some(new.name()).filter(|name| is_served(new, name))?;
            let without_vip = self.after.service_matches(new).into_iter().find_map(|service| {
                let ServiceMatch::Address { address, .. } = service else { return None };
                let is_gone = before.of(address).is_some() && after.of(address).is_none();
                is_gone.then(|| format!("{address} would no longer be a VIP"))
            });
            let instances = instances_of(&after, new).into_iter();
            let mut to = instances.filter_map(|name| holders.get(name)?.as_ref().ok());
            without_vip.or_else(|| {
                to.find_map(|to| self.failure(all, to, |found| found.pools_down.get(&name)))
            })
        };
        let lost = |key| {
            let server = self.after.virtual_servers.get(&key)?;
            let why = why_lost(server)?;
            let what = match self.before.virtual_servers.get(&key) {
                Some(_) => "virtual server",
                None => "the port of the new virtual server",
            };
            Some((format!("{what} {}", server.name()), Fate::Down(why)))
        };
        self.after.affected_since(self.before).into_iter().filter_map(lost).collect()
    }

    /// One line for each new failure, with the directors that found it.
    fn warnings(&self, all: &AllFindings) -> Vec<String> {
        let mut lines: BTreeMap<String, BTreeSet<String>> = BTreeMap::new();
        for (node, found) in all {
            let new = found.report.conditions.iter().filter(|(instance, condition)| {
                let code = condition.code;
                (code.has(Tag::Tracking) || code == Code::BindFailed)
                    && !matches!(code, Code::RoleClaimed | Code::RoleStandby | Code::NeverHolds)
                    && (code, condition.severity) != (Code::TrackingWarning, Severity::Notice)
                    && self.is_new(*node, *instance, condition)
            });
            let warnings = found.warnings.iter().chain(found.cut_off.values()).cloned();
            let client_checks = found.client_checks.iter().filter_map(|(instance, failure)| {
                Some(format!("the client check of {instance} fails: {}", failure.as_ref()?))
            });
            for why in
                new.map(|(_, condition)| condition.text()).chain(warnings).chain(client_checks)
            {
                let name = Director::name_of(self.cluster_after.directors, *node);
                lines.entry(why).or_default().insert(name);
            }
        }
        let line = |(why, names)| format!("warning: {}: {why}", Vec::from_iter(names).join(", "));
        lines.into_iter().map(line).collect()
    }
}

/// Attaching takes an address from whoever has it, so a mistyped one cuts another machine off.
fn taken_from_strangers(all: &AllFindings) -> BTreeSet<String> {
    let owners = || all.values().flat_map(|found| &found.cloud_owners);
    let line = |(address, owner): (&String, &Option<String>)| {
        let owner = owner.as_ref()?;
        if owners().any(|other| other == (address, &None)) {
            return None;
        }
        Some(format!("{address} would be taken from {owner}, which is not known to be a director"))
    };
    owners().filter_map(line).collect()
}

/// A director will be masqueraded, which the holder can't know before the change.
fn unreachable_from_vip(all: &AllFindings) -> Option<String> {
    let is_director =
        |to: IpAddr| all.values().any(|found| found.report.own_addresses.contains(&to));
    let paths = all.values().flat_map(|found| &found.unreachable_from_vip);
    let what = source_vips::describe(paths.copied().filter(|path| !is_director(path.server.ip())))?;
    Some(format!("{what} ({})", Code::VipCannotReachServer.remedy()))
}

fn taken_from_neighbours(all: &AllFindings) -> Vec<String> {
    let mut owners: BTreeMap<IpAddr, BTreeSet<&str>> = BTreeMap::new();
    for (vip, macs) in all.values().flat_map(|found| &found.answered_vips) {
        owners.entry(*vip).or_default().extend(macs.iter().map(String::as_str));
    }
    let line = |(vip, macs): (IpAddr, BTreeSet<&str>)| {
        format!(
            "the new VIP {vip} would be taken from {}, which answers for it (if that is \
             keepalived, use `leasehold migrate`)",
            Vec::from_iter(macs).join(" and ")
        )
    };
    owners.into_iter().map(line).collect()
}

fn failed_client_check(all: &AllFindings, instance: &str) -> Option<String> {
    let results = all.values().filter_map(|found| found.client_checks.get(instance));
    let failures: Vec<_> = results.map(Option::as_ref).collect::<Option<_>>()?;
    Some(format!("{instance} would count as down (its client check fails: {})", failures.first()?))
}

fn failed_check<'a>(report: &'a MemberReport, instance: &str) -> Option<&'a str> {
    let codes =
        [Code::ScriptFailed, Code::TrackingFault, Code::TrackingWarning, Code::ScriptCannotStart];
    let mut found =
        codes.into_iter().filter_map(|code| report.conditions.find(Some(instance), code));
    found
        .find(|condition| condition.severity > Severity::Notice)
        .map(|condition| condition.reason.as_str())
}

/// Whether `node` found something. If it did not try the change: whether all the others did.
fn finds(all: &AllFindings, node: NodeId, has: impl Fn(&Findings) -> bool) -> bool {
    all.get(&node).map_or_else(|| !all.is_empty() && all.values().all(&has), &has)
}
