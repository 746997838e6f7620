//! Finds tracking that can't do what it is meant for, and priorities that can be equal.

use std::collections::BTreeSet;
use std::ops::RangeInclusive;

use leasehold_model::{Config, Instance, OWNER, Unit};

use super::Check;
use crate::document::tracks::Tracked;

/// Stands for every director that the configuration does not name.
const OTHERS: &str = "";

const USE_A_FAULT: &str = "remove the weight, so that a failure moves the instance";

/// Stands for no priority. It is below every priority, whatever the weights add.
const SPARE: i32 = i32::MIN / 2;

impl Check {
    pub(super) fn weights(&mut self, config: &Config) {
        for unit in config.units() {
            let directors = directors(&unit);
            let section = if unit.sync_group.is_some() { "sync_group" } else { "instance" };
            if let Some((why, remedy)) = why_weights_are_idle(config, &unit) {
                self.at_path(&[section, unit.name], |check| check.warn(why, &remedy));
            }
            for (name, instance) in unit.members.iter().filter(|(_, instance)| instance.follow_role)
            {
                let kinds = [Tracked::Script, Tracked::Endpoint];
                let all: Vec<_> = directors
                    .iter()
                    .flat_map(|director| weights(config, &unit, instance, director, &kinds))
                    .collect();
                self.at_path(&["instance", name, "follow_role"], |check| {
                    if instance.shared {
                        check.error(
                            "a shared instance can't follow a role",
                            "remove one of the two settings",
                        );
                    } else if all.contains(&(0, true)) {
                        check.error(
                            "with reverse, a broken check would claim the role",
                            "track what passes on the director that has the role",
                        );
                    } else if !all.contains(&(0, false)) {
                        check.error(
                            format!("nothing tells {name} which director has the role"),
                            "track an endpoint or a script, without a weight",
                        );
                    }
                });
            }
        }
    }
}

/// A line for each unit whose weights can never move it, unless that was the same `before`.
#[must_use]
pub fn idle_weights(before: &Config, after: &Config) -> Vec<String> {
    let all = |config: &Config| {
        let units = config.units();
        let found = units.iter().filter_map(|unit| why_weights_are_idle(config, unit));
        BTreeSet::from_iter(found.map(|(why, remedy)| format!("{why}; {remedy}")))
    };
    all(after).difference(&all(before)).cloned().collect()
}

/// The reason and the remedy, if the unit has weights that can never take it from its first director.
fn why_weights_are_idle(config: &Config, unit: &Unit<'_>) -> Option<(String, String)> {
    let ranges =
        directors(unit).into_iter().map(|name| Some((priorities(config, unit, name)?, name)));
    let mut ranges = ranges.collect::<Option<Vec<_>>>()?;
    ranges.sort_by_key(|(range, _)| (*range.start(), *range.end()));
    let (best, first) = ranges.pop()?;
    let has_priority = |range: &RangeInclusive<i32>| *range.start() > 0;
    let all = ranges.iter().map(|(range, _)| range).chain([&best]);
    let mut competing = all.filter(|range| has_priority(range) == has_priority(&best));
    competing.find(|range| range.start() != range.end())?;

    let what = format!("the weights can never move {}", unit.name);
    if unit.members.iter().any(|(_, instance)| !instance.preempt) {
        return Some((format!("{what}, because preemption is off"), USE_A_FAULT.to_owned()));
    }
    let rival = ranges.iter().map(|(range, _)| *range.end()).max()?;
    if first == OTHERS || *best.start() < rival || !has_priority(&best) {
        return None;
    }
    Some(if rival > 0 {
        let kept = best.start();
        (
            format!(
                "{what}: {first} keeps a priority of {kept}, and no other director exceeds {rival}"
            ),
            format!("use a larger weight, or {USE_A_FAULT}"),
        )
    } else {
        (
            format!("{what}: only {first} has a priority, so it always ranks first"),
            format!("give the other directors a priority, or {USE_A_FAULT}"),
        )
    })
}

/// The directors that may hold the unit.
fn directors<'a>(unit: &Unit<'a>) -> BTreeSet<&'a str> {
    let of_members = unit.members.iter().flat_map(|(_, instance)| instance.directors.keys());
    let of_group = unit.sync_group.into_iter().flat_map(|group| group.directors.keys());
    let named = of_members.chain(of_group).map(String::as_str);
    named.filter(|director| !unit.excludes(director)).chain([OTHERS]).collect()
}

/// The instances that may move between directors of equal priority. Spares do not count.
pub(crate) fn rebalanced(config: &Config) -> BTreeSet<String> {
    let mut units = config.units();
    units.retain(|unit| !unit.members[0].1.shared);
    let may_move = |unit: &&Unit<'_>| {
        let allows = |(_, own): &(_, &Instance)| own.preempt && own.rebalance && !own.follow_role;
        // There may be several unnamed directors.
        let directors = directors(unit).into_iter().chain([OTHERS]);
        let mut all = directors.flat_map(|director| possible_priorities(config, unit, director));
        let mut seen = BTreeSet::new();
        units.len() > 1 && unit.members.iter().all(allows) && all.any(|each| !seen.insert(each))
    };
    let members = units.iter().filter(may_move).flat_map(|unit| &unit.members);
    members.map(|(name, _)| (*name).to_owned()).collect()
}

/// Includes every priority that `director` can have for the unit, apart from a spare's.
fn possible_priorities(config: &Config, unit: &Unit<'_>, director: &str) -> BTreeSet<i32> {
    /// More weights than these count as giving any sum.
    const MAX_COMBINED: usize = 8;
    let mut all = BTreeSet::new();
    for (_, instance) in &unit.members {
        let mut changes = weights(config, unit, instance, director, &Tracked::ALL);
        changes.retain(|(weight, _)| *weight != 0);
        let files = weights(config, unit, instance, director, &[Tracked::File]);
        let is_any = changes.len() > MAX_COMBINED || files.iter().any(|(weight, _)| *weight != 0);
        match instance.priority_of(director) {
            0 => {}
            OWNER => all.extend([i32::from(OWNER)]),
            _ if is_any => all.extend(1..=254),
            base => {
                let sums =
                    changes.into_iter().fold(vec![i32::from(base)], |sums, (weight, reverse)| {
                        let change = if reverse { -i32::from(weight) } else { weight.into() };
                        sums.into_iter().flat_map(|sum| [sum, sum + change]).collect()
                    });
                all.extend(sums.into_iter().map(|sum| sum.clamp(1, 254)));
            }
        }
    }
    all
}

/// Bounds the priority that `director` can have for the unit. `None` if priorities do not decide, or
/// if a tracked file can add any number.
fn priorities(config: &Config, unit: &Unit<'_>, director: &str) -> Option<RangeInclusive<i32>> {
    let mut lowest = i32::MAX;
    let mut highest = i32::MAX;
    for (_, instance) in &unit.members {
        if instance.shared
            || !weights(config, unit, instance, director, &[Tracked::File]).is_empty()
        {
            return None;
        }
        let base = instance.priority_of(director);
        let all = weights(config, unit, instance, director, &Tracked::ALL);
        let changes = all.iter().map(|(weight, reverse)| match reverse {
            true => -i32::from(*weight),
            false => i32::from(*weight),
        });
        let bounds = [i32::min, i32::max].map(|bound| changes.clone().map(|it| bound(it, 0)).sum());
        let [low, high] = bounds.map(|change: i32| match base {
            0 => SPARE + change,
            OWNER => OWNER.into(),
            _ => (i32::from(base) + change).clamp(1, 254),
        });
        (lowest, highest) = (lowest.min(low), highest.min(high));
    }
    Some(lowest..=highest)
}

/// The weights of what `director` tracks for the instance and for its sync group.
fn weights(
    config: &Config,
    unit: &Unit<'_>,
    instance: &Instance,
    director: &str,
    kinds: &[Tracked],
) -> Vec<(i16, bool)> {
    let of_group = unit.sync_group.map(|group| group.tracking_at(director));
    let lists = of_group.into_iter().chain([instance.tracking_at(director)]);
    lists.flat_map(|list| kinds.iter().flat_map(move |kind| kind.weights(config, &list))).collect()
}
