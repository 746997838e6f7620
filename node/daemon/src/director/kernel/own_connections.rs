//! Resets this machine's own connections from a VIP that has left, which would hang otherwise.
//!
//! Listing and resetting run on another thread, so no pass waits for them. In between, this thread
//! confirms that the VIP is unbound. A connection that is made after its return is thus never reset.

use std::collections::BTreeSet;
use std::io;
use std::net::IpAddr;

use leasehold_dataplane::connections::{self, Connection};
use leasehold_dataplane::fence::boot_now;
use leasehold_dataplane::plan::in_any_zone;
use leasehold_model::Zoned;
use leasehold_node_core::host::departures::Departures;
use leasehold_node_core::host::serving::AfterPass;
use leasehold_node_core::host::tickles::{CONNECTIONS_MAX, by_vip};
use tokio::task::JoinSet;

use super::KernelThread;

#[derive(Default)]
pub(super) struct OwnConnections {
    departures: Departures,
    /// At most one job, which returns the connections that remain to be reset.
    job: JoinSet<io::Result<Vec<Connection>>>,
    knows_vips: bool,
    has_warned: bool,
}

impl OwnConnections {
    pub(super) fn handle_pass(&mut self, after: &AfterPass, owned: &BTreeSet<Zoned>) {
        // An earlier run of the daemon may have died with any of the VIPs.
        let inherited = (!self.knows_vips).then_some(owned).into_iter().flatten();
        self.knows_vips |= !owned.is_empty();
        let now = boot_now();
        for vip in inherited.chain(&after.unbound) {
            self.departures.handle_unbound(vip.address, now);
        }
        for binding in &after.announce {
            self.departures.handle_bound(binding.address);
        }
    }

    /// Whether a change of the replicated state could start a job.
    pub(super) fn awaits_holders(&self) -> bool {
        self.job.is_empty() && !self.departures.is_empty()
    }

    /// Resolves when the job ends. `None` if there is no job.
    pub(super) async fn job_ended(&mut self) -> Option<Vec<Connection>> {
        let outcome = self.job.join_next().await?.ok()?;
        if let Err(error) = &outcome
            && !std::mem::replace(&mut self.has_warned, true)
        {
            tracing::warn!(
                %error,
                "can't reset this host's connections from a VIP that has left, so they last until \
                 they time out; use a kernel with CONFIG_INET_DIAG_DESTROY, or set timeouts in the \
                 programs"
            );
        }
        Some(outcome.unwrap_or_default())
    }
}

impl KernelThread {
    /// Starts to list the connections of the VIPs that have left.
    pub(super) fn find_stranded_connections(&mut self) {
        if !self.connections.awaits_holders() {
            return;
        }
        let state = self.inputs.state.borrow_and_update().clone();
        let left = self.connections.departures.take_left(&state, self.inputs.node, boot_now());
        if !left.is_empty() {
            let stranded = self.inputs.stranded.clone();
            self.connections.job.spawn_blocking(move || {
                let found = connections::list(&left)?;
                let clients = found.iter().filter_map(Connection::with_client);
                // If the queue is full, the next holder still has the list of the last scan.
                let _ = stranded.try_send(by_vip(clients.take(CONNECTIONS_MAX)));
                Ok(found)
            });
        }
    }

    pub(super) fn reset_connections(&mut self, mut found: Vec<Connection>) {
        let is_fenced = found.iter().any(|connection| connection.local.is_ipv6())
            && self
                .kernel
                .fence
                .as_ref()
                .is_some_and(|fence| fence.unguarded().is_ok_and(|gaps| gaps.is_empty()));
        found.retain(|connection| self.may_reset(connection.local, is_fenced));
        if found.is_empty() {
            return self.find_stranded_connections();
        }
        self.connections.job.spawn_blocking(move || {
            connections::reset(&found)?;
            tracing::info!(
                connections = found.len(),
                "reset this host's connections from VIPs that have left"
            );
            Ok(Vec::new())
        });
    }

    /// Called when the daemon stops, after the handover.
    pub(super) async fn finish_resets(&mut self) {
        self.find_stranded_connections();
        while let Some(found) = self.connections.job_ended().await {
            self.reset_connections(found);
        }
    }

    /// IPv6 sends the reset even from an address that is gone. So if another machine may serve the
    /// VIP, the fence must be on every interface to drop it.
    fn may_reset(&self, vip: IpAddr, is_fenced: bool) -> bool {
        let is_owned = self.serving.desired().owned.range(in_any_zone(vip)).next().is_some();
        let is_safe = vip.is_ipv4() || (is_fenced && (is_owned || !self.serving.may_yield()));
        is_safe && !self.kernel.has_address(vip)
    }
}
