//! Decides whether the quorum and every VIP survive the clean stop of one member.
//!
//! The input is the status document, because every version writes it. So the answer is available in
//! the middle of an upgrade, whichever version leads.

use std::collections::BTreeSet;

use leasehold_model::{CopyState, Role, Severity, Tag};

use crate::observability::cluster_health::{CONDITIONS_MAX, ListedCondition};
use crate::observability::margin::{Loss, Takeover, missed_voter};
use crate::observability::status::{Instance, Member, Priority, Status};

impl Instance {
    fn successor(&self) -> Option<&String> {
        self.next.as_ref().or(self.next_if_stopped.as_ref())
    }

    /// What tracking is known to subtract from the director's priority.
    fn penalty(&self, director: &str) -> u8 {
        let of = |priority: &Priority| priority.configured.checked_sub(priority.effective?);
        self.priorities.get(director).and_then(of).unwrap_or(0)
    }
}

/// A reason not to stop the member.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Objection {
    pub reason: String,
    /// The cluster is changing, so the answer may differ in a moment.
    pub is_transient: bool,
}

impl Objection {
    #[must_use]
    pub fn firm(reason: impl Into<String>) -> Self {
        Self { reason: reason.into(), is_transient: false }
    }

    fn transient(reason: impl Into<String>) -> Self {
        Self { reason: reason.into(), is_transient: true }
    }

    fn with_consequence(self, consequence: &str) -> Self {
        Self { reason: format!("{consequence}: {}", self.reason), ..self }
    }
}

impl Status {
    /// The member that wrote the status.
    #[must_use]
    pub fn own_name(&self) -> &str {
        &self.node.name
    }

    #[must_use]
    pub fn member_names(&self) -> Vec<&str> {
        self.nodes.iter().map(|member| member.name.as_str()).collect()
    }

    /// Why this status is no basis for a decision, if it is not.
    #[must_use]
    pub fn uncertainty(&self) -> Option<Objection> {
        let name = self.own_name();
        let reason = match self.member_fault(name, Tag::Uninformed) {
            Some(condition) => condition.line(),
            None if self.node.started && self.health.is_some() => return None,
            None => format!("{name} has not caught up with the log yet"),
        };
        Some(Objection::transient(reason))
    }

    /// The reasons not to stop `node`. What is unknown counts as a reason.
    #[must_use]
    pub fn objections(&self, node: &str) -> Vec<Objection> {
        if let Some(uncertainty) = self.uncertainty() {
            return vec![uncertainty];
        }
        let conditions = self.conditions();
        // An outage that only this member causes ends when another director takes over.
        let is_own = |found: &ListedCondition| found.members.iter().eq([node]);
        let outages = conditions.iter().filter(|found| {
            found.is_contested_fork() || (found.severity == Severity::Down && !is_own(found))
        });
        let mut all = Vec::from_iter(self.quorum_without(node));
        all.extend(
            self.instances.iter().filter_map(|instance| self.instance_without(instance, node)),
        );
        all.extend(outages.map(|found| Objection::firm(found.line())));
        if conditions.len() >= CONDITIONS_MAX {
            all.push(Objection::firm("there are too many faults to tell; see `leasehold health`"));
        }
        if !self.cluster.voters_settled || self.cluster.moving == Some(true) {
            all.push(Objection::transient("an instance or a vote is still moving"));
        }
        all
    }

    /// The unproven successors of `node`, each on one line. They are no reason not to stop it.
    #[must_use]
    pub fn warnings_for_stop(&self, node: &str) -> Vec<String> {
        let held = self.instances.iter().filter(|own| own.holder.as_deref() == Some(node));
        let of_successors =
            held.filter_map(|own| Some(self.conditions_for(own.successor()?, &own.name)));
        let unproven =
            of_successors.flatten().filter(|found| after_clean_stop(found) == Takeover::Unproven);
        let lines = unproven.map(ListedCondition::line).chain(self.missing_copy(node));
        BTreeSet::from_iter(lines).into_iter().collect()
    }

    /// Names a successor of `node` that is still getting its copy of the connections. That is worth
    /// a short wait, but no reason not to stop.
    #[must_use]
    pub fn missing_copy(&self, node: &str) -> Option<String> {
        let mut held = self.instances.iter().filter(|own| own.holder.as_deref() == Some(node));
        held.find_map(|own| {
            let next = own.successor()?;
            (own.copies.get(next)? == CopyState::Behind.name())
                .then(|| format!("{next} has no current copy of the connections of {}", own.name))
        })
    }

    fn quorum_without(&self, node: &str) -> Option<Objection> {
        let others = || self.nodes.iter().filter(|member| member.voter && member.name != node);
        let fault = |member: &Member| self.member_fault(&member.name, Tag::NotVoting);
        let working: Vec<_> = others().filter(|member| fault(member).is_none()).collect();
        let votes = self.nodes.iter().filter(|member| member.has_vote).count();
        let left = || working.iter().filter(|member| member.has_vote);
        if left().count() > votes / 2 {
            let left = Vec::from_iter(left().map(|voter| &voter.name));
            return working.iter().find_map(|Member { name, unreached_voters, .. }| {
                let missed = missed_voter(&left, votes, unreached_voters.as_ref()?)?;
                let reason = format!("the quorum would be lost: {name} does not reach {missed}");
                Some(Objection::transient(reason))
            });
        }
        // With a dynamic quorum, the stop waits until another director has the vote. An armed pair
        // gives up its spare vote in that time, so it needs no arbiter.
        if self.cluster.quorum == "dynamic"
            && working.iter().any(|member| member.role == Some(Role::Director))
        {
            return None;
        }
        let reason = match others().find_map(fault) {
            Some(fault) => fault.line(),
            None => {
                format!("{} of {votes} votes would be left; add a member first", left().count())
            }
        };
        Some(Objection::firm(reason).with_consequence("the quorum would be lost"))
    }

    fn instance_without(&self, instance: &Instance, node: &str) -> Option<Objection> {
        let Instance { name, holder, holders, no_next, .. } = instance;
        if holders.iter().flatten().chain(holder).all(|holder| holder != node) {
            return None;
        }
        let next = instance.successor();
        let successors = self.nodes.iter().filter(|member| match holders {
            _ if member.name == node || member.role != Some(Role::Director) => false,
            Some(holders) => holders.contains(&member.name),
            None => next == Some(&member.name),
        });
        let faults: Vec<_> =
            successors.map(|member| self.successor_fault(member, instance, node)).collect();
        let objection = if faults.is_empty() {
            let why = no_next.as_deref().filter(|why| !why.is_empty());
            Objection::firm(why.unwrap_or("no other director would serve it"))
        } else if holders.is_some() && faults.contains(&None) {
            return None;
        } else {
            faults.into_iter().flatten().next()?
        };
        Some(objection.with_consequence(&format!("{name} would go down")))
    }

    /// Why `successor` might serve `instance` worse than `holder` does.
    fn successor_fault(
        &self,
        successor: &Member,
        instance: &Instance,
        holder: &str,
    ) -> Option<Objection> {
        let is_on_holder_too = |found: &ListedCondition| {
            let mut own = self.conditions_for(holder, &instance.name);
            own.any(|own| {
                (own.code, own.severity, &own.reason) == (found.code, found.severity, &found.reason)
            })
        };
        let counts = |found: &&ListedCondition| {
            let is_doubtful = after_clean_stop(found) == Takeover::MayFail;
            found.severity >= Severity::Ineligible || (is_doubtful && !is_on_holder_too(found))
        };
        let name = &successor.name;
        let conditions = || self.conditions_for(name, &instance.name);
        if let Some(fault) = conditions().find(counts) {
            return Some(Objection::firm(format!("{name}: {}; {}", fault.reason, fault.remedy)));
        }
        // A tracked file, or a check with `reverse`, lowers the priority without a condition.
        if instance.penalty(name) > instance.penalty(holder) {
            return Some(Objection::firm(format!("a tracked item lowers the priority of {name}")));
        }
        let is_checking = successor.checking == Some(true)
            || conditions().any(|found| found.code.has(Tag::Pending));
        is_checking.then(|| Objection::transient(format!("{name} has not finished its checks")))
    }

    /// The member's first condition with `tag`. A member on probation has caught up again.
    fn member_fault(&self, member: &str, tag: Tag) -> Option<&ListedCondition> {
        self.conditions_of(member)
            .find(|found| found.code.has(tag) && found.severity != Severity::Probation)
    }

    pub(crate) fn conditions_for(
        &self,
        member: &str,
        instance: &str,
    ) -> impl Iterator<Item = &ListedCondition> {
        self.conditions_of(member)
            .filter(move |found| found.instances.is_empty() || found.instances.contains(instance))
    }

    fn conditions_of(&self, member: &str) -> impl Iterator<Item = &ListedCondition> {
        self.conditions().iter().filter(move |found| found.members.contains(member))
    }
}

fn after_clean_stop(found: &ListedCondition) -> Takeover {
    Takeover::after(Loss::CleanStop, found.code, found.severity)
}

#[cfg(test)]
mod tests;
