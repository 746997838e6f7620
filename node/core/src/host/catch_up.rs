//! Decides when a director sends all its connections again.
//!
//! The kernel syncs a connection only when a packet arrives. So a director lacks the idle
//! connections that were opened while it did not listen.

use std::collections::BTreeMap;
use std::time::Duration;

use leasehold_dataplane_core::service::Copies;
use leasehold_model::{BootNanos, NodeId, Role, SyncDaemon};
use leasehold_raft_core::state::State;

use crate::placement::timers::services_within;

const RETRY_AFTER: Duration = Duration::from_secs(1);

#[derive(Debug, Default)]
pub struct CatchUp {
    /// The settings of the sync, and each director's incarnation.
    listeners: Option<(SyncDaemon, BTreeMap<NodeId, u64>)>,
    due: Option<BootNanos>,
    has_failed: bool,
}

impl CatchUp {
    /// Schedules a catch-up if a director has started, or if the sync's settings have changed. It
    /// waits until the directors have their services, and so listen.
    pub fn handle_applied(&mut self, state: &State, ttl: Duration, now: BootNanos) {
        let directors = state.members.iter().filter(|(_, member)| member.role == Role::Director);
        let starts = || directors.map(|(node, member)| (*node, member.incarnation)).collect();
        let listeners = state.config.global.lvs_sync_daemon.clone().map(|sync| (sync, starts()));
        if listeners != self.listeners {
            self.due = listeners.is_some().then(|| now.after(services_within(ttl)));
            self.listeners = listeners;
        }
    }

    /// When to send the connections. Call [`handle_sent`](Self::handle_sent) afterwards.
    #[must_use]
    pub fn due(&self) -> Option<BootNanos> {
        self.due
    }

    pub fn handle_sent(&mut self) {
        (self.due, self.has_failed) = (None, false);
    }

    /// A failed catch-up is not repeated, because it may have taken minutes of a processor.
    pub fn handle_failed(&mut self) {
        (self.due, self.has_failed) = (None, true);
    }

    /// Schedules another attempt, after a lease has ended or a handover had to come first.
    pub fn handle_interrupted(&mut self, now: BootNanos) {
        self.due = Some(now.after(RETRY_AFTER));
    }

    #[must_use]
    pub fn copies(&self) -> Copies {
        if self.due.is_some() || self.has_failed { Copies::Incomplete } else { Copies::Complete }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use leasehold_node_config::document::parse_toml;
    use leasehold_raft_core::state::{Command, Entry};

    use super::*;

    const TTL: Duration = Duration::from_secs(1);
    const NOW: BootNanos = BootNanos(7);

    /// A cluster of one director, with these global settings.
    fn cluster(global: &str) -> State {
        let (cluster, name) = ("c".to_owned(), "ds1".to_owned());
        let command = Command::Found { cluster, name, address: String::new() };
        let mut state = State::default();
        state.apply(1, &Entry { at_unix_ms: 0, command });
        state.config = Arc::new(parse_toml("a.toml", &format!("[global]\n{global}")).0.unwrap());
        state
    }

    #[test]
    fn a_directors_start_makes_the_copies_incomplete_until_they_are_sent() {
        let mut state = cluster("lvs_sync_daemon = { interface = \"eth0\" }");
        let mut catch_up = CatchUp::default();
        for incarnation in [1, 2] {
            state.members.get_mut(&NodeId(1)).unwrap().incarnation = incarnation;
            catch_up.handle_applied(&state, TTL, NOW);
            catch_up.handle_applied(&state, TTL, NOW.after(TTL));
            assert_eq!(catch_up.due(), Some(NOW.after(services_within(TTL))));
            catch_up.handle_interrupted(NOW);
            assert_eq!(catch_up.copies(), Copies::Incomplete);
            catch_up.handle_failed();
            assert_eq!((catch_up.due(), catch_up.copies()), (None, Copies::Incomplete));
            catch_up.handle_sent();
            catch_up.handle_applied(&state, TTL, NOW);
            assert_eq!((catch_up.due(), catch_up.copies()), (None, Copies::Complete));
        }
    }

    #[test]
    fn connections_are_sent_when_sync_is_switched_on_but_not_when_it_is_switched_off() {
        let mut catch_up = CatchUp::default();
        let due = ["", "lvs_sync_daemon = { interface = \"eth0\" }", ""].map(|global| {
            catch_up.handle_applied(&cluster(global), TTL, NOW);
            catch_up.due().is_some()
        });
        assert_eq!(due, [false, true, false]);
    }
}
