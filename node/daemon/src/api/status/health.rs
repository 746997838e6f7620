//! Gathers what the cluster's health is computed from on this member.

use std::time::SystemTime;

use leasehold_node_core::observability::cluster_health::{ClusterHealth, MemberView};
use leasehold_node_core::observability::events::NoQuorum;
use leasehold_node_core::observability::presence::Presence;
use leasehold_node_core::placement::FailoverPreview;
use leasehold_node_lease::view;
use leasehold_raft::clock::unix_ms;

use super::view::View;
use crate::support::utc::utc;

impl View {
    pub(crate) fn presence(&self) -> Presence {
        let liveness = self.liveness.borrow().clone();
        view::presence(&self.raft, &self.governor, self.no_quorum(), liveness)
    }

    pub(crate) fn no_quorum(&self) -> Option<NoQuorum> {
        view::no_quorum(&self.raft, &self.no_quorum)
    }

    pub(crate) fn cluster_health(
        &self,
        presence: &Presence,
        preview: Option<&FailoverPreview>,
    ) -> ClusterHealth {
        let expiry = self.identity.expiry();
        let now = SystemTime::now();
        let leadership = self.raft.leadership().borrow().clone();
        let address = self.address.listening.borrow().first().map(ToString::to_string);
        let is_removed = *self.raft.removed().borrow();
        let member = MemberView {
            name: &self.name,
            incarnation: self.incarnation,
            presence,
            own_report: &|| self.own_report.borrow().clone(),
            address: address.unwrap_or_default(),
            is_removed,
            is_unreached: self.is_unreached(&leadership),
            has_arbiter: self.arbiter.as_ref().is_some_and(|setting| setting.borrow().is_some()),
            is_ca_expired: expiry.ca < now,
            is_expired_witness: !self.is_director && expiry.node < now,
            ttl: presence.state.timing(self.raft.timing()).ttl,
            unix_ms: unix_ms(),
            utc,
        };
        member.health(preview)
    }
}
