//! Keeps routine work out of the mail about real servers. Scripts, FIFOs and webhooks get every change.

use std::collections::BTreeSet;

use leasehold_dataplane::checker::{Cause, Event, RealServerState, Subject};
use leasehold_model::RealName;
use leasehold_node_core::observability::real_servers::is_expected_down;
use leasehold_raft::state::State;

/// The real servers that went down without a mail, so that their return gets none either.
#[derive(Default)]
pub(super) struct Unmailed(BTreeSet<RealName>);

impl Unmailed {
    /// Returns whether the event is part of routine work.
    pub(super) fn handle(&mut self, event: &Event, state: &State) -> bool {
        let (Subject::RealServer(address), Cause::State(_)) = (event.subject, event.cause) else {
            return false;
        };
        let (service, protocol) = event.server.clone();
        let name = RealName { service, protocol, address };
        if event.up {
            return self.0.remove(&name);
        }
        // `rs disable` takes a server down by itself, which is mailed as any change of its state.
        let is_disabled = event.cause == Cause::State(RealServerState::Disabled);
        let is_expected = !is_disabled && is_expected_down(state, &name);
        self.0.extend(is_expected.then_some(name));
        is_expected
    }

    pub(super) fn forget_removed(&mut self, state: &State) {
        self.0.retain(|name| state.config.real_server(name).is_some());
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use super::*;
    use crate::director::notify::tests::server::change;

    #[test]
    fn a_return_is_mailed_only_if_the_failure_was() {
        let (mut unmailed, ordinary, mut building) =
            (Unmailed::default(), State::default(), State::default());
        let [down, up] = [false, true].map(|up| change(1, up).event);
        Arc::make_mut(&mut building.unfinished).new_servers.insert(down.server.clone());
        let steps = [(&down, &building), (&up, &ordinary), (&down, &ordinary), (&up, &building)];
        assert_eq!(
            steps.map(|(event, state)| unmailed.handle(event, state)),
            [true, true, false, false]
        );
    }
}
