//! What the operator is told of a witness whose certificate has expired. It can't renew that, because
//! it would have to ask a director, which refuses its connections.

use leasehold_model::{Code, Condition, Role};
use leasehold_raft_core::state::State;

use super::cluster_health::ListedCondition;

pub const REMEDY: &str = "check the members' clocks; if they are right, stop the witness, wipe its \
    data directory and let it join again, because it cannot renew an expired certificate";

/// What that witness shows in place of `isolation`, whose remedy would not help.
#[must_use]
pub fn own_condition(isolation: Option<Condition>) -> Condition {
    let why = "its certificate has expired, so the other members refuse new connections";
    match isolation {
        Some(found) if found.code == Code::Removed => found,
        Some(found) if found.code == Code::NoQuorum => {
            let reason = format!("{why}; {}", found.reason);
            Condition { reason, omits_recovery: true, ..found }.with_remedy(REMEDY)
        }
        Some(_) | None => Condition::new(Code::NotReached, why).with_remedy(REMEDY),
    }
}

/// Adds the advice for each unreachable witness. Call this once the CA's certificate has expired:
/// other members do not know a witness's date, but it is no earlier than the CA's.
pub fn add_advice(conditions: &mut [ListedCondition], state: &State) {
    let is_witness = |name: &&String| {
        state.node_named(name).is_some_and(|(_, member)| member.role == Role::Witness)
    };
    for found in conditions.iter_mut().filter(|found| found.code == Code::MemberUnreachable) {
        if let Some(name) = found.members.iter().find(is_witness) {
            found.remedy = format!(
                "if `leasehold doctor` on {name} finds its certificate expired, wipe that witness \
                 and let it join again; otherwise {}",
                found.remedy
            );
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_witness_is_never_told_to_recover_or_to_open_its_firewall() {
        for code in [None, Some(Code::NoQuorum), Some(Code::NotReached), Some(Code::LeaderSilent)] {
            let shown = own_condition(code.map(|code| Condition::new(code, "")));
            assert_eq!(shown.remedy.as_deref(), Some(REMEDY));
            assert_eq!(shown.omits_recovery, shown.code == Code::NoQuorum);
            assert_eq!(shown.code == Code::NoQuorum, code == Some(Code::NoQuorum));
        }
    }
}
