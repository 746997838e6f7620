//! The two threads that list connections, send the lists to the other directors, and tickle clients,
//! as [`Tickles`] decides. No takeover waits for them.
//!
//! [`local`] handles the connections that end on this host, and [`balanced`] those that it forwards.
//! This module has what they share.

pub(crate) mod balanced;
pub(crate) mod exchange;
pub(crate) mod local;
pub(crate) mod saved;

use std::net::IpAddr;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use leasehold_dataplane::connections::tickle;
use leasehold_dataplane::fence::boot_now;
use leasehold_model::{BootNanos, NodeId};
use leasehold_node_core::host::tickles::{ByVip, ConnectionKind, Tickles, Version};
use leasehold_node_core::lease::member::Desired;
use leasehold_raft::network::Channels;
use leasehold_raft::node::RaftNode;
use leasehold_raft::state::State;
use tokio::sync::{mpsc, watch};

use crate::director::holding::Holding;
use crate::support::{priority, wake};
use exchange::ListSender;

/// How often a scan may be due, and a list that did not arrive is sent again.
const TICK: Duration = Duration::from_secs(1);

/// The capacity of the queues that bring lists to these threads.
pub(crate) const QUEUED_LISTS: usize = 8;

pub(crate) struct Inputs {
    pub(crate) raft: RaftNode,
    pub(crate) dialer: Arc<dyn Channels>,
    pub(crate) data_dir: PathBuf,
    pub(crate) desired: watch::Receiver<Desired>,
    pub(crate) holding: Holding,
    /// The lists of other directors.
    pub(crate) received: mpsc::Receiver<(NodeId, ByVip)>,
}

/// What [`Tickler::handle_next`] has handled.
enum Handled {
    /// This director has bound or unbound VIPs.
    Leases,
    Tick,
    Other,
}

/// Does all but the scans, for one kind of connection.
struct Tickler {
    kind: ConnectionKind,
    inputs: Inputs,
    state: watch::Receiver<Arc<State>>,
    sender: ListSender,
    tickles: Tickles,
    next_tick: BootNanos,
}

impl Tickler {
    fn start(kind: ConnectionKind, inputs: Inputs) -> Self {
        priority::lower_thread();
        let mut tickles = Tickles::new(kind, inputs.raft.node());
        tickles.handle_stranded(saved::take(kind, &inputs.data_dir), boot_now());
        let mut tickler = Self {
            kind,
            state: inputs.raft.state(),
            sender: ListSender::new(kind, inputs.raft.clone(), inputs.dialer.clone()),
            inputs,
            tickles,
            next_tick: boot_now(),
        };
        tickler.update_leases();
        tickler
    }

    /// Waits for an event, and handles it. Cancelling this loses nothing.
    async fn handle_next(&mut self, may_tickle: bool) -> Handled {
        let awaits_release = !self.tickles.departed().is_empty();
        tokio::select! {
            biased;
            Ok(()) = self.inputs.holding.taken.changed() => {
                self.update_leases();
                return Handled::Leases;
            }
            Some((owner, lists)) = self.inputs.received.recv() => {
                self.follow_log();
                self.tickles.handle_received(owner, lists, boot_now());
            }
            Some(has_arrived) = self.sender.call_ended() => {
                if has_arrived {
                    self.send_changes();
                }
            }
            () = wake::at_boot(Some(self.next_tick)) => {
                self.next_tick = boot_now().next_multiple_of(TICK);
                self.follow_log();
                self.tickles.handle_tick(boot_now());
                return Handled::Tick;
            }
            () = wake::at_boot(self.tickles.poll_timeout()), if may_tickle => self.tickle_due(),
            Ok(()) = self.state.changed(), if awaits_release => self.update_leases(),
        }
        Handled::Other
    }

    /// Leaves the last lists to the other directors, and to this daemon's next start.
    async fn stop(mut self, open: ByVip) {
        self.tickles.handle_stranded(open, boot_now());
        self.sender.flush(&self.tickles).await;
        saved::save(self.kind, &self.inputs.data_dir, self.tickles.own_lists(Version::default()));
    }

    fn send_changes(&mut self) {
        self.sender.send_changes(&self.tickles);
    }

    fn update_leases(&mut self) {
        // Copy both values, so that their writers never wait for this thread's work.
        let taken = self.inputs.holding.taken.borrow().clone();
        let state = self.state.borrow_and_update().clone();
        self.tickles.handle_leases(&state, &taken, boot_now());
    }

    fn follow_log(&mut self) {
        if self.state.has_changed().unwrap_or(false) {
            self.update_leases();
        }
    }

    fn tickle_due(&mut self) {
        let are_balanced = self.kind == ConnectionKind::Balanced;
        for (vip, connections) in self.tickles.take_due(boot_now()) {
            if let Some(interface) = self.interface_if_open(vip)
                && let Err(error) = tickle::send(&interface, &connections, are_balanced)
            {
                // The VIP may just have left. Otherwise the next round tries again.
                tracing::debug!(%vip, %error, "could not reset waiting clients");
            }
        }
    }

    /// The VIP's interface, if its lease is open at this moment.
    fn interface_if_open(&self, vip: IpAddr) -> Option<String> {
        let group = self.tickles.group_of(vip)?;
        self.inputs.holding.epoch(group)?;
        let plans = self.inputs.desired.borrow().open.clone();
        let binding = plans.get(&group)?.bindings.iter().find(|binding| binding.address == vip)?;
        Some(binding.interface.clone())
    }
}
