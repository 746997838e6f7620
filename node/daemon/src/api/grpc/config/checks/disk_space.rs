//! Checks that every member has disk space for another revision.

use leasehold_model::{MemberReport, NodeId};
use leasehold_raft::state::State;

/// Refuses a change if a member reports a full disk: a member exits if its log can't grow.
pub(crate) fn refuse<'a>(
    state: &State,
    report: impl Fn(NodeId) -> Option<&'a MemberReport>,
) -> Option<String> {
    state.members.iter().find_map(|(node, member)| {
        let why = report(*node)?.full_disk()?;
        Some(format!("the disk of {} is too full for a configuration change: {why}", member.name))
    })
}

#[cfg(test)]
mod tests {
    use leasehold_model::{Code, Condition};

    use super::*;
    use crate::api::grpc::config::checks::addresses::tests::state;

    #[test]
    fn a_member_with_a_full_disk_is_named() {
        let mut report = MemberReport::default();
        let state = state("192.0.2.12:7400");
        assert_eq!(refuse(&state, |_| Some(&report)), None);
        let full = Condition::new(Code::DiskFull, "free 3 MiB at /var/lib/leasehold");
        report.conditions.insert(None, full);
        let why = "the disk of ds2 is too full for a configuration change: free 3 MiB at \
             /var/lib/leasehold";
        assert_eq!(refuse(&state, |_| Some(&report)).as_deref(), Some(why));
        assert_eq!(refuse(&state, |_| None), None);
    }
}
