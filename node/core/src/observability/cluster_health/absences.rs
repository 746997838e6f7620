//! Says why the leader has no report from a member: it is joining, was stopped, or is unreachable.

use std::time::Duration;

use leasehold_model::{Code, Condition};
use leasehold_raft_core::state::{EventKind, OperatorAction, State};

use super::{Collector, LeaderFindings};
use crate::placement::timers::JOINS_WITHIN;

/// Whether a member without a report has only just been admitted.
#[must_use]
pub fn is_joining(state: &State, name: &str, unix_ms: u64) -> bool {
    let has_vote = |(node, _)| state.voters.iter().any(|voters| voters.contains(&node));
    let is_join = |what: &EventKind| matches!(what, EventKind::Asked { act: OperatorAction::Join { node }, .. } if node == name);
    let mut joins = state.journal.events().filter(|event| is_join(&event.what));
    !state.journal.absent.contains_key(name)
        && !state.node_named(name).is_some_and(has_vote)
        && joins
            .any(|event| Duration::from_millis(event.at_unix_ms.abs_diff(unix_ms)) < JOINS_WITHIN)
}

impl LeaderFindings {
    /// Gives each member without a report its own reason and remedy.
    #[must_use]
    pub fn with_absences(mut self, state: &State, unix_ms: u64) -> Self {
        let unheard = self.conditions.extract_if(.., |found| found.code == Code::MemberUnreachable);
        let names: Vec<String> = unheard.flat_map(|found| found.members).collect();
        let mut found = Collector::default();
        for name in &names {
            let absence = state.journal.absent.get(name);
            let condition = if is_joining(state, name, unix_ms) {
                Condition::new(Code::MemberJoining, "joining")
            } else if absence.is_some_and(|absence| absence.stopped) {
                Condition::new(Code::MemberUnreachable, "stopped")
                    .with_remedy(Code::Stopping.remedy())
            } else {
                let at =
                    state.node_named(name).map(|(_, member)| format!(" at {}", member.address));
                Condition::new(
                    Code::MemberUnreachable,
                    format!("unreachable{}", at.unwrap_or_default()),
                )
            };
            found.add_since(Some(name), [], condition, absence.map(|since| since.since_unix_ms));
        }
        self.conditions.extend(found.into_list());
        self
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use leasehold_model::Role;
    use leasehold_raft_core::state::{Absence, Command, Entry};

    use super::*;

    #[test]
    fn only_a_member_that_should_answer_gets_advice_on_its_firewall() {
        let (mut state, mut found) = (State::default(), Collector::default());
        for (name, at_unix_ms) in [("lost", 0), ("new", 1), ("off", 1)] {
            found.add(Some(name), [], Condition::new(Code::MemberUnreachable, ""));
            let (name, address) = (name.to_owned(), format!("{name}:7400"));
            let command = Command::Enrol { name, address, role: Role::Director, replaces: None };
            state.apply(state.applied + 1, &Entry { at_unix_ms, command });
        }
        let stop = Absence { since_unix_ms: 2, stopped: true };
        Arc::make_mut(&mut state.journal).absent.insert("off".to_owned(), stop);
        let findings = LeaderFindings { conditions: found.into_list(), ..Default::default() };
        let listed = findings.with_absences(&state, 30_000).conditions;
        let shown =
            listed.iter().map(|own| (own.code, &*own.reason, own.remedy.contains("firewall")));
        let expected = [
            (Code::MemberUnreachable, "stopped", false),
            (Code::MemberUnreachable, "unreachable at lost:7400", true),
            (Code::MemberJoining, "joining", false),
        ];
        assert_eq!(Vec::from_iter(shown), expected);
    }
}
