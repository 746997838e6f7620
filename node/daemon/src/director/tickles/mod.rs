//! The tickles thread: lists this host's connections, sends the lists to the other directors, and
//! tickles the clients of the former holder and of dead real servers, as [`Tickles`] decides. No
//! takeover waits for it.

pub(crate) mod exchange;
mod saved;

use std::collections::BTreeSet;
use std::net::IpAddr;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use leasehold_dataplane::fence::boot_now;
use leasehold_dataplane::{connections, tickle};
use leasehold_model::NodeId;
use leasehold_node_core::host::tickles::{ByVip, CONNECTIONS_MAX, Scans, Tickles, Version, by_vip};
use leasehold_node_core::lease::member::Desired;
use leasehold_raft::state::State;
use nix::time::{ClockId, clock_gettime};
use tokio::sync::{mpsc, watch};

use crate::director::holding::Holding;
use crate::support::{priority, wake};
use exchange::ListSender;

/// How often a scan may be due, and a list that did not arrive is sent again.
const TICK: Duration = Duration::from_secs(1);

/// The capacity of the queues that bring lists to this thread.
pub(crate) const QUEUED_LISTS: usize = 8;

pub(crate) struct Inputs {
    pub(crate) node: NodeId,
    pub(crate) data_dir: PathBuf,
    pub(crate) state: watch::Receiver<Arc<State>>,
    pub(crate) desired: watch::Receiver<Desired>,
    pub(crate) holding: Holding,
    /// From the kernel thread: the connections of VIPs that have left.
    pub(crate) stranded: mpsc::Receiver<ByVip>,
    /// From the services thread: the connections that it has ended.
    pub(crate) ended: mpsc::Receiver<Vec<tickle::ClientConnection>>,
    /// The lists of other directors.
    pub(crate) received: mpsc::Receiver<(NodeId, ByVip)>,
    pub(crate) sender: ListSender,
}

struct TicklesThread {
    inputs: Inputs,
    tickles: Tickles,
    scans: Scans,
    has_warned: bool,
}

/// Runs until the kernel thread ends.
pub(crate) async fn run(inputs: Inputs) {
    priority::lower_thread();
    let mut tickles = Tickles::new(inputs.node);
    tickles.handle_stranded(saved::take(&inputs.data_dir), boot_now());
    let mut thread = TicklesThread { inputs, tickles, scans: Scans::default(), has_warned: false };
    thread.run().await;
    thread.stop().await;
}

impl TicklesThread {
    async fn run(&mut self) {
        let mut next_tick = boot_now();
        self.update_leases();
        loop {
            tokio::select! {
                biased;
                Ok(()) = self.inputs.holding.taken.changed() => {
                    self.update_leases();
                    self.scans.handle_takeover();
                }
                stranded = self.inputs.stranded.recv() => {
                    let Some(stranded) = stranded else { return };
                    self.update_leases();
                    self.tickles.handle_stranded(stranded, boot_now());
                    self.inputs.sender.send_changes(&self.tickles);
                }
                Some(ended) = self.inputs.ended.recv() => self.tickles.handle_ended(ended, boot_now()),
                Some((owner, lists)) = self.inputs.received.recv() => {
                    self.follow_log();
                    self.tickles.handle_received(owner, lists, boot_now());
                }
                Some(has_arrived) = self.inputs.sender.call_ended() => {
                    if has_arrived {
                        self.inputs.sender.send_changes(&self.tickles);
                    }
                }
                () = wake::at_boot(Some(next_tick)) => {
                    self.handle_tick();
                    next_tick = boot_now().next_multiple_of(TICK);
                }
                () = wake::at_boot(self.tickles.poll_timeout()) => self.tickle_due(),
            }
        }
    }

    /// Leaves the last lists to the other directors, and to this daemon's next start.
    async fn stop(mut self) {
        self.update_leases();
        let open = self.list(&self.tickles.vips());
        self.tickles.handle_stranded(open, boot_now());
        self.inputs.sender.flush(&self.tickles).await;
        saved::save(&self.inputs.data_dir, self.tickles.own_lists(Version::default()));
    }

    fn update_leases(&mut self) {
        // Copy both values, so that their writers never wait for this thread's work.
        let taken = self.inputs.holding.taken.borrow().clone();
        let state = self.inputs.state.borrow_and_update().clone();
        self.tickles.handle_leases(&state, &taken, boot_now());
    }

    fn follow_log(&mut self) {
        if self.inputs.state.has_changed().unwrap_or(false) {
            self.update_leases();
        }
    }

    fn handle_tick(&mut self) {
        self.follow_log();
        self.tickles.handle_tick(boot_now());
        if self.tickles.is_serving() {
            self.scan_if_due();
        }
        self.inputs.sender.send_changes(&self.tickles);
    }

    fn scan_if_due(&mut self) {
        let counts = connections::counts();
        if !self.scans.is_due(counts, boot_now()) {
            return;
        }
        let begun = cpu_time();
        let found = self.list(&self.tickles.served_vips());
        let is_empty = found.is_empty();
        self.tickles.handle_scan(found);
        self.scans.handle_scan(counts, is_empty, cpu_time().saturating_sub(begun), boot_now());
    }

    fn list(&mut self, vips: &BTreeSet<IpAddr>) -> ByVip {
        // With `tickle = false` there are none.
        if vips.is_empty() {
            return ByVip::new();
        }
        let found = connections::with_clients(vips, CONNECTIONS_MAX);
        if let Err(error) = &found
            && !std::mem::replace(&mut self.has_warned, true)
        {
            tracing::warn!(
                %error,
                "can't list this host's connections, so waiting clients won't learn of a failover; \
                 use a kernel with CONFIG_INET_DIAG"
            );
        }
        by_vip(found.unwrap_or_default())
    }

    fn tickle_due(&mut self) {
        for (vip, connections) in self.tickles.take_due(boot_now()) {
            if let Some(interface) = self.interface_if_open(vip)
                && let Err(error) = tickle::send(&interface, &connections)
            {
                // The VIP may just have left. Otherwise the next round tries again.
                tracing::debug!(%vip, %error, "could not tickle clients");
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

fn cpu_time() -> Duration {
    clock_gettime(ClockId::CLOCK_THREAD_CPUTIME_ID).map(Duration::from).unwrap_or_default()
}
