//! What this member knows from its own checks. A state that is only assumed counts as unknown.

use std::collections::BTreeSet;
use std::sync::Arc;

use futures::future::OptionFuture;
use leasehold_dataplane::checker::{Health, suspended};
use leasehold_model::{RealServer, ServerKey, VirtualServer};
use leasehold_node_config::document::check_type;
use leasehold_node_core::observability::status;
use leasehold_raft::state::State;

use super::view::View;
use crate::director::health::CheckResults;
use crate::director::tracking::TrackedResults;

/// The verdicts of this member's checks of real servers.
pub(crate) struct OwnChecks {
    pub(crate) health: Health,
    is_director: bool,
    /// The virtual servers that `never_holds` or `ha_suspend` leaves to other directors.
    left_to_others: BTreeSet<ServerKey>,
}

/// The last run of each check.
#[derive(Default)]
pub(crate) struct LastResults {
    real_servers: Arc<CheckResults>,
    tracked: Arc<TrackedResults>,
}

impl View {
    pub(crate) fn own_checks(&self, state: &State) -> OwnChecks {
        let open = self.open.borrow().keys().copied().collect();
        let mut left_to_others = suspended(&state.config, &state.groups_at(self.node), &open);
        left_to_others.extend(state.config.never_served_by(&self.name));
        let health = self.health.borrow().clone();
        OwnChecks { health, is_director: self.is_director, left_to_others }
    }

    pub(crate) async fn last_results(&self) -> LastResults {
        let real_servers = OptionFuture::from(self.runs_checks().then(|| self.check_results.get()));
        let (real_servers, of_tracked) = tokio::join!(real_servers, self.last_results_of_tracked());
        LastResults { real_servers: real_servers.flatten().unwrap_or_default(), ..of_tracked }
    }

    /// Without those of the real servers, which may be many.
    pub(crate) async fn last_results_of_tracked(&self) -> LastResults {
        let tracked = OptionFuture::from(self.runs_checks().then(|| self.tracked_results.get()));
        LastResults {
            tracked: tracked.await.flatten().unwrap_or_default(),
            ..LastResults::default()
        }
    }

    fn runs_checks(&self) -> bool {
        self.is_director && !self.own_report.borrow().stopping
    }
}

impl OwnChecks {
    pub(super) fn cover(&self, server: &VirtualServer) -> bool {
        self.is_director && !self.left_to_others.contains(&server.key())
    }

    /// A real server that waits for its first result is known to get no traffic.
    pub(crate) fn know_state(&self, server: &VirtualServer, real: &RealServer) -> bool {
        let is_assumed =
            || !self.health.has_verdict(server, real) && self.health.is_up(server, real);
        !server.is_checked(real) || (self.cover(server) && !is_assumed())
    }

    /// Whether enough real servers are up. `None` if none is known to be.
    pub(crate) fn quorum(&self, server: &VirtualServer) -> Option<bool> {
        let has_quorum = self.health.has_quorum(server);
        let is_up = |real| self.know_state(server, real) && self.health.is_up(server, real);
        let is_known = self.cover(server) && (!has_quorum || server.real_servers.iter().any(is_up));
        is_known.then_some(has_quorum)
    }
}

impl LastResults {
    pub(super) fn of_tracked(&self) -> Vec<status::Check> {
        self.tracked.iter().map(|((kind, name), last)| last.status(kind, Some(name))).collect()
    }

    pub(super) fn of_real_server(
        &self,
        server: &VirtualServer,
        real: &RealServer,
    ) -> Vec<status::Check> {
        let all = server.checks_of(real).enumerate().map(|(index, check)| {
            let last = self.real_servers.get(&(server.key(), real.address, index));
            last.unwrap_or(&Default::default()).status(check_type(&check.kind), None)
        });
        all.collect()
    }
}
