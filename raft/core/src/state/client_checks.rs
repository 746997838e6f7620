//! Remembers the directors that lost a group because its client check failed.
//!
//! Only a holder can be checked, so nothing shows that such a director is repaired. It would take
//! the group back by its priority, and fail the clients again.

use leasehold_model::{Config, GroupId, NodeId};

use super::State;

impl State {
    /// The directors on which the group's client check has failed. A director is listed until it
    /// gets the group again, its daemon restarts, or the check changes.
    pub fn client_check_failures_of(&self, group: GroupId) -> impl Iterator<Item = NodeId> {
        let all = self.client_check_failures.range((group, NodeId(0))..=(group, NodeId(u64::MAX)));
        all.map(|(_, node)| *node)
    }

    /// Forgets the failures of the checks that `next` changes, renames or removes.
    pub(super) fn forget_failures_of_changed(&mut self, next: &Config) {
        if self.client_check_failures.is_empty() {
            return;
        }
        for (name, group) in self.groups.iter() {
            let endpoint = |config: &Config| config.instances.get(name)?.client_endpoint();
            if endpoint(&self.config) != endpoint(next) {
                self.client_check_failures.retain(|(failed, _)| failed != group);
            }
        }
    }
}
