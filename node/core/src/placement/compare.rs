//! Turns the directors' reports into ranks. Some conditions count against a director only if another
//! director is free of them.
//!
//! On its own, a director can't distinguish a dead link from an idle link, or a missing route from
//! an unnecessary route. Each director therefore reports whose hellos it receives, and its
//! connectivity faults. If only one director lacks a default route, that is a fault. If all
//! directors lack it, the network was built that way. A director with worse connectivity holds an
//! instance only if no better director is eligible.
//!
//! A fault in routes or firewall is only a guess: the site may work in a way that a lookup does not
//! show. So it costs a holder its VIPs only when it appears, and never because a rival looks better.
//! A guess about the firewall decides only between directors of the same priority.

use std::collections::{BTreeMap, BTreeSet};

use leasehold_model::{
    Code, Condition, ConditionCause, Connectivity, ConnectivityFault, Down, HelloResults, Instance,
    MemberReport, Network, NodeId, Problem, Revision, Severity, Vip,
};

use super::candidacy::{Candidacy, conditions};
use super::client_rounds::recent_failure;
use super::cloud::{Access, Outlook};
use super::rank::Health;
use super::{Clients, Director, PlacementSlot};
use crate::host::tracking::is_service_check;

/// A director's worst connectivity problem; `None` if it has no problem.
type Trouble = Option<(Health, Condition)>;

/// The directors' reports, prepared once for the comparisons of all instances.
#[derive(Clone, Debug)]
pub struct Comparison<'a> {
    directors: &'a [Director<'a>],
    /// There is nothing to compare: all directors report the same faults, and no director misses
    /// another's hellos.
    alike: bool,
    /// Each director's problem on each link. A link is identified by the list of its interface
    /// names, one per director. Empty unless some director misses the hellos of another.
    links: BTreeMap<Vec<&'a str>, Vec<Trouble>>,
}

impl<'a> Comparison<'a> {
    #[must_use]
    pub fn of(directors: &'a [Director<'a>], slots: &'a [PlacementSlot<'a>]) -> Self {
        let mut all = directors.iter().filter_map(ways);
        let lost = |ways: &Connectivity| {
            ways.hearing.values().any(|hearing| hearing.never || !hearing.lost.is_empty())
        };
        let apart = all.clone().any(lost);
        let first = all.next();
        let same = |ways: &Connectivity| {
            first.is_some_and(|first| (first.looking, &first.lacks) == (ways.looking, &ways.lacks))
        };
        let mut comparison =
            Self { directors, alike: !apart && all.all(same), links: BTreeMap::new() };
        let compared = if apart { slots } else { &[] };
        let instances = compared.iter().flat_map(|slot| &slot.members);
        for names in instances
            .flat_map(|(_, instance)| comparison.links_of(instance))
            .collect::<BTreeSet<_>>()
        {
            let troubles = comparison.apart(&names);
            comparison.links.insert(names, troubles);
        }
        comparison
    }

    /// Each director's eligibility and rank for `slot`, in the order of `directors`.
    #[must_use]
    pub fn candidacies(&self, slot: &PlacementSlot<'_>) -> Vec<Candidacy> {
        let mut all = Vec::from_iter(self.directors.iter().map(|own| self.candidacy(own, slot)));
        if self.alike {
            return all;
        }
        let troubles = self.troubles(slot, &all);
        let health = |trouble: &Trouble| trouble.as_ref().map(|(health, _)| *health);
        let least = troubles.iter().flatten().map(health).min().flatten();
        let able = troubles.iter().zip(&all).filter(|(_, candidacy)| candidacy.rank.may_hold());
        let mut able = able.filter_map(|(trouble, _)| trouble.as_ref()).map(health);
        let has_rival = able.any(|health| health < Some(Health::Ineligible));
        for (candidacy, trouble) in all.iter_mut().zip(troubles) {
            let Some((health, found)) = trouble.flatten() else { continue };
            if health == Health::Healthy || (has_rival && health == Health::Ineligible) {
                candidacy.add(found, health);
            } else if Some(health) > least {
                candidacy.add(found, Health::Suspect);
            }
        }
        all
    }

    /// Weighs each of a director's conditions, apart from its connectivity.
    #[expect(clippy::wildcard_enum_match_arm, reason = "most codes count as they are reported")]
    pub(crate) fn candidacy(&self, director: &Director<'_>, slot: &PlacementSlot<'_>) -> Candidacy {
        let mut candidacy = Candidacy::new(director, slot);
        candidacy.rank.access = Access::of(director, slot);
        let cloud = Outlook::of(self.directors, director, slot, candidacy.rank.access);
        let is_paused = slot.paused && slot.live_holder() == Some(director.node);
        for mut found in conditions(director, slot) {
            let reported = Health::of(&found);
            let health = match found.code {
                Code::ScriptCannotStart if !self.starts_elsewhere(director, slot, &found) => {
                    found.ignore_script();
                    Health::Healthy
                }
                _ if is_paused && is_service_check(&found) => Health::Healthy,
                Code::TooFewRealServers if !self.has_more_elsewhere(director, slot, &found) => {
                    Health::Healthy
                }
                Code::Drained if cloud.overrides_drain => continue,
                Code::CloudFailed => reported.max(cloud.without_access),
                Code::CloudAttachFailed if cloud.must_wait && reported > Health::Healthy => {
                    Health::NotReady
                }
                _ => reported,
            };
            candidacy.add(found, health);
        }
        if let Some((pending, health)) = cloud.pending {
            candidacy.add(pending, health);
        }
        let failure = recent_failure(self.directors, director.node, slot);
        candidacy.rank.failed_client_check = failure.is_some();
        candidacy.conditions.extend(failure);
        candidacy
    }

    /// The members that the configuration does not exclude from `slot`.
    fn rivals(&self, slot: &PlacementSlot<'_>) -> impl Iterator<Item = &'a Director<'a>> {
        self.directors.iter().filter(|director| !slot.excludes(director.name))
    }

    fn reports_without(
        &self,
        slot: &PlacementSlot<'_>,
        found: &Condition,
    ) -> impl Iterator<Item = &'a MemberReport> {
        self.rivals(slot).filter_map(|other| other.report).filter(|report| {
            slot.members
                .iter()
                .all(|(name, _)| report.conditions.find_same(Some(name), found).is_none())
        })
    }

    /// Whether another director is known to start the script that `director` can't.
    fn starts_elsewhere(
        &self,
        director: &Director<'_>,
        slot: &PlacementSlot<'_>,
        found: &Condition,
    ) -> bool {
        let since = found.since.map(|since| since.revision).unwrap_or_default();
        // A change that has freed another director may free the holder too, once it has checked it.
        let holder = if slot.holder == Some(director.node) { director.report } else { None };
        let checked = holder.and_then(|own| own.tracked).unwrap_or(Revision(u64::MAX));
        self.reports_without(slot, found)
            .any(|report| report.tracked.is_some_and(|at| (since..=checked).contains(&at)))
    }

    /// Whether another director is known to reach real servers that `director` lacks.
    fn has_more_elsewhere(
        &self,
        director: &Director<'_>,
        slot: &PlacementSlot<'_>,
        found: &Condition,
    ) -> bool {
        let own = director.report.and_then(|own| own.down.as_ref());
        let has_more = |(down, own): (&Down, &Down)| !down.is_incomplete && down.lacks_some_of(own);
        self.reports_without(slot, found).any(|report| {
            let mut names = slot.members.iter().map(|(name, _)| Some(*name));
            names.all(|name| report.conditions.find(name, Code::RealServersRecovered).is_none())
                // Older members do not report the condition, so compare the real servers too.
                && report.down.as_ref().zip(own).is_some_and(has_more)
        })
    }

    /// Each director's worst connectivity problem for the slot's instances. `None` for a director
    /// that reports no [`Connectivity`].
    fn troubles(
        &self,
        slot: &PlacementSlot<'_>,
        candidacies: &[Candidacy],
    ) -> Vec<Option<Trouble>> {
        let members = &slot.members;
        let own = |director: &Director<'_>| {
            let ways = if slot.excludes(director.name) { return None } else { ways(director)? };
            let holds = slot.holder == Some(director.node);
            let worst = self.worst_fault(director, slot, |lack| !lack.firewall);
            // A standby that is still checking ranks lower, unless it is known to be cut off.
            if ways.looking && !holds && !matches!(worst, Some((Health::Ineligible, _))) {
                let why = "it has not checked its routes and links yet";
                return Some(Some((Health::Suspect, Condition::new(Code::RoutesUnchecked, why))));
            }
            Some(worst)
        };
        let mut all: Vec<Option<Trouble>> = self.directors.iter().map(own).collect();
        if !self.links.is_empty() {
            let links: BTreeSet<_> =
                members.iter().flat_map(|(_, instance)| self.links_of(instance)).collect();
            for trouble in links.iter().filter_map(|names| self.links.get(names)) {
                for (worst, apart) in all.iter_mut().zip(trouble) {
                    *worst = worst.take().map(|worst| worst.max(apart.clone()));
                }
            }
        }
        self.add_firewall_guesses(slot, candidacies, &mut all);
        all
    }

    /// The worst fault that `counts`, among those that hit `slot` and that not all directors have.
    fn worst_fault(
        &self,
        director: &Director<'_>,
        slot: &PlacementSlot<'_>,
        counts: impl Fn(&ConnectivityFault) -> bool,
    ) -> Trouble {
        let holds = slot.holder == Some(director.node);
        let judge = |lack: &ConnectivityFault| match lack.cut_off {
            true => (Health::Ineligible, lack.condition()),
            false if holds && self.serves_despite(lack, slot) => {
                (Health::Healthy, lack.condition())
            }
            false => (Health::Suspect, lack.condition()),
        };
        let lacks = ways(director)?.lacks.iter().filter(|lack| slot.is_hit_by(lack, director.name));
        lacks.filter(|lack| counts(lack) && !self.all_have(lack, slot)).map(judge).max()
    }

    /// A guess counts only beside a director of the same priority that is free of it, and that is
    /// healthy in its connectivity too.
    fn add_firewall_guesses(
        &self,
        slot: &PlacementSlot<'_>,
        candidacies: &[Candidacy],
        troubles: &mut [Option<Trouble>],
    ) {
        let is_harmless = |trouble: &Trouble| {
            trouble.as_ref().is_none_or(|(health, _)| *health == Health::Healthy)
        };
        let all = || self.directors.iter().zip(candidacies);
        let healthy: Vec<_> = all()
            .zip(troubles.iter())
            .filter(|((_, rival), trouble)| {
                rival.rank.health == Health::Healthy && trouble.as_ref().is_some_and(is_harmless)
            })
            .filter_map(|((director, rival), _)| Some((rival.rank.priority, ways(director)?)))
            .collect();
        for ((director, own), trouble) in all().zip(troubles) {
            let Some(worst) = trouble.as_mut().filter(|worst| is_harmless(worst)) else { continue };
            let guess = self.worst_fault(director, slot, |lack| {
                lack.firewall
                    && healthy.iter().any(|(priority, rival)| {
                        *priority == own.rank.priority
                            && !rival.lacks.iter().any(|other| other.is_same_problem(lack))
                    })
            });
            *worst = worst.take().max(guess);
        }
    }

    /// Whether the holder is taken to serve, although it reports `lack`. A client check passes
    /// through the firewall, but says nothing about the routes to other networks.
    fn serves_despite(&self, lack: &ConnectivityFault, slot: &PlacementSlot<'_>) -> bool {
        Clients::of(self.directors, slot).is_some_and(|clients| {
            (lack.is_longstanding || (lack.firewall && clients.is_check_passing()))
                && clients.failures().all(|failure| failure.condition.severity < Severity::Down)
        })
    }

    /// Whether every director has this fault. A common fault is ignored, so that it can't hide a
    /// fault of a single director. A director that has not checked the same revision yet counts as
    /// having the fault.
    fn all_have(&self, lack: &ConnectivityFault, slot: &PlacementSlot<'_>) -> bool {
        let is_alike = |other: &ConnectivityFault| {
            other.is_same_problem(lack) && other.cut_off >= lack.cut_off
        };
        self.rivals(slot).filter_map(ways).all(|report| {
            report.looking || report.revision < lack.since || report.lacks.iter().any(is_alike)
        })
    }

    /// The links that the instance needs. Each link is a list of interface names, one per director.
    fn links_of<'b>(&self, instance: &'b Instance) -> BTreeSet<Vec<&'b str>> {
        // The provider routes the addresses, so the directors need no common link.
        if instance.cloud.is_some() {
            return BTreeSet::new();
        }
        let names = |name: &dyn Fn(&str) -> &'b str| -> Vec<&'b str> {
            self.directors.iter().map(|director| name(director.name)).collect()
        };
        let elsewhere = instance.vips().filter(|vip| vip.dev.is_some());
        let mut links: BTreeSet<_> =
            elsewhere.map(|vip| names(&|director| instance.interface_of(vip, director))).collect();
        if !instance.dont_track_primary {
            links.insert(names(&|director| instance.interface_at(director)));
        }
        links
    }

    /// Each director's problem on one link. `names` has each director's interface on that link.
    ///
    /// For example, suppose that A and B receive each other's hellos. C is then cut off if hellos
    /// between C and A or B have stopped in either direction.
    fn apart(&self, names: &[&str]) -> Vec<Trouble> {
        let hearing = |(director, name): (&Director<'a>, &&str)| {
            Some((director.node, ways(director)?.hearing.get(*name)))
        };
        let heard: BTreeMap<NodeId, Option<&HelloResults>> =
            self.directors.iter().zip(names).filter_map(hearing).collect();
        let says = |node: NodeId| heard.get(&node).copied().flatten();
        let hears =
            |node, other: NodeId| says(node).is_some_and(|own| own.directors.contains(&other));
        let lost = |node, other: NodeId| says(node).is_some_and(|own| own.lost.contains(&other));
        let all = || heard.keys().copied();
        let paired = |node: &NodeId| all().any(|other| hears(*node, other) && hears(other, *node));
        let together: BTreeSet<NodeId> = all().filter(paired).collect();
        let torn =
            |node: &NodeId| together.iter().any(|other| lost(*node, *other) || lost(*other, *node));
        let alone = all().filter(|node| !together.contains(node)).filter(torn);
        let alone: BTreeSet<NodeId> = alone.collect();
        let judge = |(director, name): (&Director<'_>, &&str)| {
            let missed: BTreeSet<NodeId> =
                all().filter(|other| lost(director.node, *other)).collect();
            let (health, problem) = if alone.contains(&director.node) {
                let how =
                    if missed.is_empty() { "they do not hear it" } else { "it does not hear them" };
                let others = self.list(&together);
                let why = format!("{others} hear each other on {name}, but {how}");
                (Health::Ineligible, Problem::new(why, "check its cable, switch port and VLAN"))
            } else if says(director.node).is_some_and(|own| own.never) && !together.is_empty() {
                // Not ineligible: the director may be on a separate network, to which the VIP is
                // routed.
                let others = self.list(&together);
                let why = format!("it has never heard from {others} on {name}");
                (Health::Suspect, Problem::new(why, "check its VLAN"))
            } else if missed.is_subset(&alone) {
                return None;
            } else {
                let others = self.list(&missed);
                (Health::Healthy, format!("it does not hear {others} on {name} any more").into())
            };
            let cause = Some(ConditionCause::Interface((*name).to_owned()));
            Some((health, Condition { cause, ..Condition::new(Code::ClientNetwork, problem) }))
        };
        self.directors.iter().zip(names).map(judge).collect()
    }

    fn list(&self, some: &BTreeSet<NodeId>) -> String {
        let all = self.directors.iter().filter(|director| some.contains(&director.node));
        all.map(|director| director.name).collect::<Vec<_>>().join(" and ")
    }
}

/// The director's connectivity report. `None` if the member is unreachable, or is a witness. Such
/// members are left out of the comparison.
fn ways<'a>(director: &Director<'a>) -> Option<&'a Connectivity> {
    director.report?.ways.as_ref()
}

/// The instance's VIPs. Each VIP comes with its interface on `director`, and with the network that
/// this interface must reach.
pub fn networks<'a>(
    instance: &'a Instance,
    director: &'a str,
) -> impl Iterator<Item = (&'a str, Network, &'a Vip)> {
    instance.vips().map(|vip| (instance.interface_of(vip, director), network(vip), vip))
}

/// A /32 or /128 VIP counts as part of its /24 or /64: nearby VIPs need the same routes.
fn network(vip: &Vip) -> Network {
    let (alone, near) = if vip.address.is_ipv4() { (32, 24) } else { (128, 64) };
    Network::of(vip.address, if vip.prefix == alone { near } else { vip.prefix })
}

/// The problems in one director's connectivity report, one sentence each. `name` looks up a
/// director's name.
#[must_use]
pub fn complaints(ways: &Connectivity, name: impl Fn(NodeId) -> String) -> BTreeSet<String> {
    let lost = |(interface, hearing): (&String, &HelloResults)| {
        let lost: Vec<String> = hearing.lost.iter().map(|node| name(*node)).collect();
        let lost = lost.join(" and ");
        let alone = !hearing.lost.is_empty() && hearing.directors.is_empty();
        alone.then(|| {
            format!(
                "it does not hear {lost} on {interface}; unless a director is stopped, check \
                 the cable, switch port and VLAN"
            )
        })
    };
    let lacks = ways.lacks.iter().filter(|lack| !(lack.firewall && lack.is_hidden));
    let lacks = lacks.map(|lack| lack.condition().text());
    lacks.chain(ways.hearing.iter().filter_map(lost)).collect()
}
