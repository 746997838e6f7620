//! Shows the groups that are [left to keepalived](crate::lease::first_takeover) as new groups that
//! yield. The fence, the addresses and the services then need no rules of their own for them.

use std::collections::BTreeSet;
use std::sync::Arc;

use leasehold_model::{Config, ForeignMaster, GroupId, MemberReport};
use leasehold_raft_core::state::{Lease, State};

use super::Settings;

#[derive(Debug, Default)]
pub(super) struct LeftGroups {
    /// The state behind the last view, if that left any group.
    source: Option<Arc<State>>,
    /// The groups that this daemon was granted. They are fenced, however late its report follows.
    granted: BTreeSet<GroupId>,
    /// The names of the left instances, and the configuration in which they yield. It is kept, since
    /// readers notice a change of the configuration by its pointer.
    names: Vec<String>,
    config: Arc<Config>,
}

impl LeftGroups {
    pub(super) fn source(&self) -> Option<Arc<State>> {
        self.source.clone()
    }

    pub(super) fn view(
        &mut self,
        state: Arc<State>,
        own: &Settings,
        report: &MemberReport,
    ) -> Arc<State> {
        let before = self.source.take();
        if report.taken_from_keepalived.is_none() {
            return state;
        }
        if state.has_start(own.node, own.incarnation) {
            self.granted.extend(state.held_by(own.node).iter().map(|held| held.group));
        }
        let mut view = State::clone(&state);
        let mut names = Vec::new();
        for (name, group, instance, _) in state.instances() {
            if report.yields_to_keepalived(instance) && !self.granted.contains(&group) {
                view.leases.insert(group, Lease::default());
                names.push(name.to_owned());
            }
        }
        if names.is_empty() {
            return state;
        }
        if names != self.names
            || before.is_none_or(|before| !Arc::ptr_eq(&before.config, &state.config))
        {
            let mut config = Config::clone(&state.config);
            for name in &names {
                let Some(instance) = config.instances.get_mut(name) else { continue };
                instance.adverts.foreign_master = ForeignMaster::Yield;
            }
            (self.names, self.config) = (names, Arc::new(config));
        }
        (view.config, self.source) = (self.config.clone(), Some(state));
        Arc::new(view)
    }
}
