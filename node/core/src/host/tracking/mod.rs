//! Turns tracked interfaces, scripts, endpoints, processes and files into a verdict for each instance:
//! a change of this director's priority, or a fault that forbids it to hold the instance.
//!
//! The rules are keepalived's:
//!
//! - Weight 10 adds 10 while the item is healthy; weight -10 subtracts 10 while it is unhealthy.
//! - With weight 0, an unhealthy item is a fault.
//! - `reverse` negates the change; with weight 0 it makes a healthy item the fault.
//! - A file adds its number times its weight; a product of -254 or less is a fault.
//!
//! A script that can't be started at all has no result. Placement compares the directors for it.
//!
//! A script does not affect the priority before its first result. If the script's weight is 0, a
//! new instance waits for that result. An existing instance without a fault stays eligible, as it
//! does when keepalived reloads. With `init_fail` the script starts as failed instead. A new
//! instance also waits for the first count of a process and the first read of a file.
//!
//! With `follow_role`, a director is a standby unless its scripts and endpoints of weight 0 have passed.

mod debounce;
mod failed_checks;
mod links;
mod parse;
#[cfg(test)]
mod role_tests;
mod roles;
mod steady;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};

use leasehold_model::{
    Code, Condition, ConditionCause, Config, Instance, MemberReport, OWNER, Revision, Severity,
    Tracking, Weight,
};
use serde::{Deserialize, Serialize};

pub use debounce::{Quorum, Streak};
pub use failed_checks::failed_checks;
pub use links::Links;
pub(crate) use links::{LINK, is_service_check};
pub use parse::{ProcessName, content_warning, number};
pub use steady::{Steadiness, WatchedResults};

/// The current state of everything that this director tracks.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Facts {
    /// The interfaces that exist, are up and have carrier.
    pub interfaces_up: BTreeSet<String>,
    /// By script name. A script without an entry has no result yet.
    pub scripts: BTreeMap<String, ItemState>,
    /// The scripts with `init_fail` that have not failed, but have yet to pass `rise` times.
    pub rising_scripts: BTreeSet<String>,
    /// By endpoint name.
    pub endpoints: BTreeMap<String, ItemState>,
    /// The endpoints whose failure says nothing about a role, such as a dead HTTP server.
    pub silent_endpoints: BTreeSet<String>,
    /// The HTTP status of each endpoint that has failed because of it.
    pub failed_statuses: BTreeMap<String, u16>,
    /// By process name. A process without an entry has not been counted yet.
    pub processes: BTreeMap<String, ItemState>,
    /// The number in each tracked file, by name; 0 if the file is missing. A file without an entry
    /// has not been read yet.
    pub files: BTreeMap<String, i64>,
    /// Warnings about the files' contents, by name; see [`content_warning`].
    pub file_warnings: BTreeMap<String, String>,
}

impl Facts {
    /// Whether each tracked script succeeds. Scripts without a result are missing.
    #[must_use]
    pub fn script_results(&self) -> BTreeMap<String, bool> {
        let known = self.scripts.iter().filter(|(_, state)| **state != ItemState::Unknown);
        known.map(|(name, state)| (name.clone(), *state == ItemState::Healthy)).collect()
    }

    /// Whether every script, process and file in `tracked` has a result.
    #[must_use]
    pub fn are_complete(&self, tracked: &Tracking) -> bool {
        let known = |of: &BTreeMap<String, ItemState>, name| {
            of.get(name).is_some_and(|condition| *condition != ItemState::Unknown)
        };
        tracked.scripts.keys().all(|name| known(&self.scripts, name))
            && tracked.endpoints.keys().all(|name| known(&self.endpoints, name))
            && tracked.processes.keys().all(|name| known(&self.processes, name))
            && tracked.files.keys().all(|name| self.files.contains_key(name))
    }
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum ItemState {
    #[default]
    Unknown,
    Healthy,
    /// Unhealthy, with the reason.
    Failed(String),
    /// A script that can't be started at all, with the reason.
    Unusable(String),
}

/// The result of tracking for one instance at one director.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Verdict {
    pub priority_delta: i16,
    /// Why the director must not hold the instance. The code is one of [`Code::TRACKING_FAULTS`].
    pub fault: Option<(Code, String)>,
    /// The failed items that have a weight, and files with invalid content.
    pub remark: Option<String>,
    /// An item with a weight that fails because this director has another instance's role.
    pub role_remark: Option<String>,
    /// The scripts that can't be started.
    pub unusable: Vec<Condition>,
    /// The instance follows a role, and this director has it.
    pub claims_role: bool,
    pub links: Links,
    /// By the code of `fault` or `remark`: the interface, if nothing else contributes to it.
    pub causes: BTreeMap<Code, ConditionCause>,
}

impl Verdict {
    /// Whether a holder must release the instance. A missing first result is no reason for that.
    #[must_use]
    pub fn must_release(&self) -> bool {
        self.fault.as_ref().is_some_and(|(code, _)| *code != Code::TrackingPending)
    }

    pub fn conditions(&self) -> impl Iterator<Item = Condition> {
        let condition = |code, why, links| {
            let subject = if self.links == links { LINK } else { "" };
            let cause = self.causes.get(&code).cloned();
            Condition { cause, ..Condition::new(code, why).about(subject) }
        };
        let fault = self.fault.as_ref().map(|(code, why)| condition(*code, why, Links::Fault));
        let remark =
            self.remark.as_ref().map(|why| condition(Code::TrackingWarning, why, Links::Weighted));
        let remark = remark.or_else(|| {
            let why = self.role_remark.as_ref()?;
            Some(Condition::new(Code::TrackingWarning, why).with_severity(Severity::Notice))
        });
        let claim = self.claims_role.then(|| Condition::new(Code::RoleClaimed, "has the role"));
        fault.into_iter().chain(claim).chain(remark).chain(self.unusable.iter().cloned())
    }
}

/// The reason of [`Code::NeverHolds`].
pub(crate) const NEVER_HOLDS: &str = "never_holds is set for it";

/// A tracked file is a fault if its number times its weight is this or less.
const FILE_FAULT: i64 = -254;
const FILE_MAX: i64 = 253;

/// The maximum number of remarks for one instance. Kept small, because remarks are sent with every
/// report.
const REMARKS_MAX: usize = 3;

/// The verdict for each instance, by name. `before` has the previous verdicts. An instance that had
/// no fault before does not get one just because a first result is missing.
#[must_use]
pub fn evaluate(
    config: &Config,
    director: &str,
    facts: &Facts,
    before: &BTreeMap<String, Verdict>,
) -> BTreeMap<String, Verdict> {
    let mut verdicts = evaluate_part(config, director, facts, before, |all| all);
    for (name, verdict) in &mut verdicts {
        if follows_role(config, name) && !verdict.claims_role {
            verdict.fault.get_or_insert((Code::RoleStandby, "it has no check for it".to_owned()));
        }
    }
    verdicts
}

fn follows_role(config: &Config, instance: &str) -> bool {
    config.instances.get(instance).is_some_and(|instance| instance.follow_role)
}

/// Predicts the report that `director` would send after a configuration change. Only tracked
/// interfaces are evaluated, because the results of new scripts are unknown. The director's
/// unfinished self-checks are assumed to pass, and so are the checks of a new role.
#[must_use]
pub fn predict_report(
    before: &Config,
    after: &Config,
    director: &str,
    now: &MemberReport,
) -> MemberReport {
    let facts = Facts { interfaces_up: now.interfaces_up.clone(), ..Facts::default() };
    let part = |all: Tracking| Tracking { interfaces: all.interfaces, ..Tracking::default() };
    let [mut old, new] = [before, after]
        .map(|config| evaluate_part(config, director, &facts, &BTreeMap::new(), part));
    let mut report = now.clone();
    report.conditions.remove(&[Code::BindUntested]);
    let is_fault = |condition: &Condition| Code::TRACKING_FAULTS.contains(&condition.code);
    report.conditions.remove(&Code::TRACKING_FAULTS);
    report.tracked = report.tracked.map(|_| Revision(u64::MAX));
    (report.services_checked, report.other_clusters_checked) = (None, None);
    report.ways.take_if(|ways| ways.looking);
    report.ways.iter_mut().for_each(|ways| ways.revision = Revision(u64::MAX));
    for (name, new) in new {
        let old = old.remove(&name).unwrap_or_default();
        let delta = report.priority_delta.entry(name.clone()).or_default();
        *delta = delta.saturating_sub(old.priority_delta).saturating_add(new.priority_delta);
        let known = now.conditions.of(Some(&name)).iter().find(|known| is_fault(known));
        let other = known.filter(|known| old.fault != Some((known.code, known.reason.clone())));
        let ends_role = follows_role(before, &name) && !follows_role(after, &name);
        let other = other.filter(|known| known.code != Code::RoleStandby || !ends_role);
        if follows_role(after, &name) && !follows_role(before, &name) {
            report.conditions.add(&name, Code::RoleClaimed, "may have the role");
        }
        if let Some(fault) = new.conditions().find(is_fault).or_else(|| other.cloned()) {
            report.conditions.insert(Some(&name), fault);
        }
    }
    report
}

fn evaluate_part(
    config: &Config,
    director: &str,
    facts: &Facts,
    before: &BTreeMap<String, Verdict>,
    part: fn(Tracking) -> Tracking,
) -> BTreeMap<String, Verdict> {
    let mut verdicts = BTreeMap::new();
    for name in config.never_held_by(director) {
        // As with any fault, a holder releases the instance even if no other director can take it.
        let fault = Some((Code::NeverHolds, NEVER_HOLDS.to_owned()));
        verdicts.insert(name.to_owned(), Verdict { fault, ..Verdict::default() });
    }
    let roles = &roles::role_checks(config, director);
    for unit in config.units_at(director) {
        let group = unit.sync_group.map(|group| group.tracking_at(director));
        for (name, instance) in unit.members {
            let tracking = part(combined(config, &instance.tracking_at(director), group.as_ref()));
            let owner = instance.priority_of(director) == OWNER;
            let was_fit = before.get(name).is_some_and(|verdict| verdict.fault.is_none());
            let judge = Evaluator { config, facts, roles, instance, director, owner, was_fit };
            verdicts.insert(name.to_owned(), judge.verdict(&tracking));
        }
    }
    verdicts
}

/// All items that `director` tracks for an instance, a sync group or a `FILE_CHECK`. Other definitions
/// are left out, so they are neither run nor read.
#[must_use]
pub fn tracked_items(config: &Config, director: &str) -> Tracking {
    let groups = config.units_at(director).into_iter().filter_map(|unit| unit.sync_group);
    let of_instances =
        config.instances_at(director).map(|(_, instance)| instance.tracking_at(director));
    let each = of_instances.chain(groups.map(|group| group.tracking_at(director)));
    let mut all = each.fold(Tracking::default(), Tracking::with);
    all.endpoints.retain(|name, _| config.endpoints.contains_key(name));
    all.files.extend(config.file_checks().map(|check| (check.track_file.clone(), check.weight)));
    all.scripts.retain(|name, _| config.scripts.contains_key(name));
    all.processes.retain(|name, _| config.processes.contains_key(name));
    all.files.retain(|name, _| config.files.contains_key(name));
    all
}

/// Combines an instance's tracking with its sync group's tracking. If both track an item, the
/// group's weight wins. The exception is an instance weight of 0, which is kept so that a failure
/// remains a fault.
pub(crate) fn combined(config: &Config, own: &Tracking, group: Option<&Tracking>) -> Tracking {
    type Tracked = BTreeMap<String, Weight>;
    let Some(group) = group else { return own.clone() };
    let of = |own: &Tracked, group: &Tracked, definition: &dyn Fn(&str) -> Weight, default: i16| {
        let mut all = group.clone();
        let stays = own.iter().filter(|(name, entry)| {
            !group.contains_key(*name) || weight(**entry, definition(name), default).0 == 0
        });
        all.extend(stays.map(|(name, entry)| (name.clone(), *entry)));
        all
    };
    let none = |_: &str| Weight::default();
    let script =
        |name: &str| config.scripts.get(name).map(|script| script.weight).unwrap_or_default();
    let process =
        |name: &str| config.processes.get(name).map(|process| process.weight).unwrap_or_default();
    let endpoint =
        |name: &str| config.endpoints.get(name).map(|endpoint| endpoint.weight).unwrap_or_default();
    let file = |name: &str| config.files.get(name).map(|file| file.weight).unwrap_or_default();
    Tracking {
        interfaces: of(&own.interfaces, &group.interfaces, &none, 0),
        scripts: of(&own.scripts, &group.scripts, &script, 0),
        endpoints: of(&own.endpoints, &group.endpoints, &endpoint, 0),
        processes: of(&own.processes, &group.processes, &process, 0),
        files: of(&own.files, &group.files, &file, 1),
    }
}

struct Evaluator<'a> {
    config: &'a Config,
    facts: &'a Facts,
    roles: &'a Tracking,
    instance: &'a Instance,
    director: &'a str,
    owner: bool,
    was_fit: bool,
}

/// The effect of one tracked item: a change of priority, or why the director must not hold the
/// instance.
type Effect = Result<i64, Blocker>;

/// Why the director must not hold the instance. The code is one of [`Code::TRACKING_FAULTS`].
type Blocker = (Code, String);

/// A tracked interface, script or process.
struct Item<'a> {
    kind: &'static str,
    name: &'a str,
    state: ItemState,
    weight: i64,
    reverse: bool,
}

const INTERFACE: &str = "tracked interface";
const SCRIPT: &str = "script";
const ENDPOINT: &str = "endpoint";

impl Evaluator<'_> {
    fn verdict(&self, tracking: &Tracking) -> Verdict {
        let items = self.items(tracking);
        let files = tracking.files.iter().filter_map(|(name, entry)| {
            let file = self.config.files.get(name)?;
            // The address owner's priority is fixed. Its default weight is therefore 0, which makes
            // a failure a fault.
            let default = if self.owner { 0 } else { 1 };
            let number = self.facts.files.get(name).copied();
            Some(self.file(name, number, weight(*entry, file.weight, default)))
        });
        let effects: Vec<Effect> =
            items.iter().map(|item| self.effect(item)).chain(files).collect();
        let sum: i64 = effects.iter().filter_map(|effect| effect.as_ref().ok()).sum();
        let mut blockers: Vec<Blocker> = effects.into_iter().filter_map(Result::err).collect();
        blockers.sort_by_key(|(code, _)| *code == Code::TrackingPending);
        let code = blockers.iter().map(|(code, _)| *code).min();
        let reasons: Vec<String> = blockers.into_iter().map(|(_, why)| why).collect();
        let unusable = items.iter().filter_map(|item| {
            let ItemState::Unusable(why) = &item.state else { return None };
            let severity = if item.weight == 0 { Severity::Ineligible } else { Severity::Impaired };
            Some(Condition::script_cannot_start(item.name, why).with_severity(severity))
        });
        let mut role_checks = items.iter().filter(|item| self.checks_role(item)).peekable();
        let bounded = sum.clamp(i64::from(i16::MIN), i64::from(i16::MAX));
        let remarks = self.remarks(&items, tracking);
        Verdict {
            causes: links::causes(&items, reasons.len(), remarks.len()),
            priority_delta: i16::try_from(bounded).unwrap_or(0),
            fault: code.map(|code| (code, reasons.join("; "))),
            remark: (!remarks.is_empty()).then(|| remarks.join("; ")),
            role_remark: items.iter().filter(|item| self.opposes_role(item)).find_map(Self::remark),
            unusable: unusable.collect(),
            links: self.links(&items),
            claims_role: role_checks.peek().is_some()
                && role_checks.all(|item| self.effect(item).is_ok()),
        }
    }

    fn items<'a>(&'a self, tracking: &'a Tracking) -> Vec<Item<'a>> {
        let item =
            |kind, name, state, (weight, reverse)| Item { kind, name, state, weight, reverse };
        let interfaces = tracking.interfaces.iter().map(|(name, entry)| {
            let name = self.instance.interface_name_at(name, self.director);
            let state = match self.facts.interfaces_up.contains(name) {
                true => ItemState::Healthy,
                false => ItemState::Failed("is down or missing".to_owned()),
            };
            item(INTERFACE, name, state, weight(*entry, Weight::default(), 0))
        });
        let scripts = tracking.scripts.iter().filter_map(|(name, entry)| {
            let script = self.config.scripts.get(name)?;
            let state = match self.facts.scripts.get(name).cloned().unwrap_or_default() {
                ItemState::Unknown if script.init_fail => {
                    ItemState::Failed("has not succeeded yet (init_fail)".to_owned())
                }
                state @ (ItemState::Unknown
                | ItemState::Healthy
                | ItemState::Failed(_)
                | ItemState::Unusable(_)) => state,
            };
            Some(item(SCRIPT, name.as_str(), state, weight(*entry, script.weight, 0)))
        });
        let processes = tracking.processes.iter().filter_map(|(name, entry)| {
            let process = self.config.processes.get(name)?;
            let state = self.facts.processes.get(name).cloned().unwrap_or_default();
            Some(item("process", name.as_str(), state, weight(*entry, process.weight, 0)))
        });
        let endpoints = tracking.endpoints.iter().filter_map(|(name, entry)| {
            let endpoint = self.config.endpoints.get(name)?;
            let state = self.facts.endpoints.get(name).cloned().unwrap_or_default();
            Some(item(ENDPOINT, name.as_str(), state, weight(*entry, endpoint.weight, 0)))
        });
        interfaces.chain(scripts).chain(endpoints).chain(processes).collect()
    }

    fn remark(Item { kind, name, state, weight, reverse }: &Item<'_>) -> Option<String> {
        let ItemState::Failed(why) = state else { return None };
        (*weight != 0 && !reverse).then(|| format!("{kind} {name} {why}"))
    }

    fn remarks(&self, items: &[Item<'_>], tracking: &Tracking) -> Vec<String> {
        let items = items.iter().filter(|item| !self.opposes_role(item));
        let failed = items.filter_map(Self::remark);
        let files = tracking.files.keys().filter_map(|name| {
            Some(format!("tracked file {name}: {}", self.facts.file_warnings.get(name)?))
        });
        let mut all: Vec<String> = failed.chain(files).collect();
        if all.len() > REMARKS_MAX {
            let more = all.drain(REMARKS_MAX..).count();
            all.push(format!("and {more} more in the log"));
        }
        all
    }

    fn effect(&self, item: &Item<'_>) -> Effect {
        let &Item { kind, name, ref state, weight, reverse } = item;
        if weight == 0 {
            let code = match kind {
                ENDPOINT if self.facts.silent_endpoints.contains(name) => Code::TrackingFault,
                _ if self.checks_role(item) || self.opposes_role(item) => Code::RoleStandby,
                SCRIPT => Code::ScriptFailed,
                _ => Code::TrackingFault,
            };
            let fault = |why: &str| Err((code, format!("{kind} {name} {why}")));
            return match (state, reverse) {
                (ItemState::Unknown, _) if self.was_fit && !self.checks_role(item) => Ok(0),
                (ItemState::Unknown, _) => {
                    Err((Code::TrackingPending, format!("{kind} {name} has no result yet")))
                }
                (ItemState::Failed(why), false) => fault(why),
                (ItemState::Unusable(why), _) if self.checks_role(item) => fault(why),
                (ItemState::Healthy, true) if code == Code::RoleStandby => {
                    fault("shows the opposite role")
                }
                // Keep this text: `predict_report` compares it with the faults of other members.
                (ItemState::Healthy, true) => fault("is well, and must not be"),
                (ItemState::Healthy, false)
                | (ItemState::Failed(_), true)
                | (ItemState::Unusable(_), _) => Ok(0),
            };
        }
        let signed = if reverse { -weight } else { weight };
        let counts = match state {
            ItemState::Unknown | ItemState::Unusable(_) => false,
            ItemState::Healthy => weight > 0,
            ItemState::Failed(_) => weight < 0,
        };
        Ok(if counts && !self.owner { signed } else { 0 })
    }

    fn file(&self, name: &str, number: Option<i64>, (weight, reverse): (i64, bool)) -> Effect {
        if self.owner && weight != 0 {
            return Ok(0);
        }
        let fault = |why: String| Err((Code::TrackingFault, format!("file {name} {why}")));
        // Wait for an unread file even if it has a weight: its number could be a fault.
        let number = match number {
            Some(number) => number,
            None if self.was_fit => return Ok(0),
            None => {
                return Err((Code::TrackingPending, format!("file {name} has not been read yet")));
            }
        };
        if weight == 0 {
            return match (number == 0, reverse) {
                (false, false) => fault(format!("contains {number} instead of 0")),
                (true, true) => fault("contains 0 while reverse is set".to_owned()),
                (true, false) | (false, true) => Ok(0),
            };
        }
        let signed = if reverse { -weight } else { weight };
        let sum = number.saturating_mul(signed);
        if sum <= FILE_FAULT {
            return fault(format!("contains {number}, which at weight {signed} gives {sum}"));
        }
        Ok(sum.min(FILE_MAX))
    }
}

/// The effective weight and `reverse`. The weight in the `track_*` entry (`own`) overrides the
/// weight in `definition`. `reverse` applies if either sets it.
pub(crate) fn weight(own: Weight, definition: Weight, default: i16) -> (i64, bool) {
    let weight = own.weight.or(definition.weight).unwrap_or(default);
    (i64::from(weight), own.reverse || definition.reverse)
}
