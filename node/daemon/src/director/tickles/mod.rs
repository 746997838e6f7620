//! The tickles thread: lists the connections that end on this host, sends the lists to the other
//! directors, and tickles a former holder's clients, as [`Tickles`] decides. No takeover waits for it.

pub(crate) mod exchange;
mod saved;
mod scanner;

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use leasehold_dataplane::connections::tickle;
use leasehold_dataplane::fence::boot_now;
use leasehold_node_core::host::tickles::{ByVip, Tickles, Version};
use leasehold_node_core::lease::member::Desired;
use leasehold_raft::network::Channels;
use leasehold_raft::node::RaftNode;
use leasehold_raft::state::State;
use tokio::sync::{mpsc, watch};

use crate::director::holding::Holding;
use crate::support::timer::Ticker;
use crate::support::{priority, wake};
use exchange::{ListSender, ReceivedLists};
use scanner::Scanner;

/// How often a scan may be due, and a list that did not arrive is sent again.
const TICK: Duration = Duration::from_secs(1);

/// The capacity of the queues that bring lists to this thread.
pub(crate) const QUEUED_LISTS: usize = 8;

pub(crate) struct Inputs {
    pub(crate) raft: RaftNode,
    pub(crate) dialer: Arc<dyn Channels>,
    pub(crate) data_dir: PathBuf,
    pub(crate) desired: watch::Receiver<Desired>,
    pub(crate) holding: Holding,
    /// The lists of other directors.
    pub(crate) received: ReceivedLists,
    /// From the kernel thread: the connections of VIPs that have left, before it resets them.
    pub(crate) stranded: mpsc::Receiver<ByVip>,
}

/// Runs until the kernel thread ends.
pub(crate) async fn run(inputs: Inputs) {
    priority::lower_thread();
    let mut tickles = Tickles::new(inputs.raft.node());
    tickles.handle_stranded(saved::take(&inputs.data_dir), boot_now());
    let mut tickler = Tickler {
        state: inputs.raft.state(),
        sender: ListSender::new(inputs.raft.clone(), inputs.dialer.clone()),
        scanner: Scanner::default(),
        inputs,
        tickles,
    };
    tickler.update_leases();
    tickler.run().await;
    tickler.stop().await;
}

struct Tickler {
    inputs: Inputs,
    state: watch::Receiver<Arc<State>>,
    sender: ListSender,
    scanner: Scanner,
    tickles: Tickles,
}

impl Tickler {
    async fn run(&mut self) {
        let mut ticks = Ticker::new(TICK);
        loop {
            tokio::select! {
                biased;
                stranded = self.inputs.stranded.recv() => {
                    self.update_leases();
                    let Some(stranded) = stranded else { return };
                    self.tickles.handle_stranded(stranded, boot_now());
                    self.send_changes();
                }
                Ok(()) = self.inputs.holding.taken.changed() => {
                    self.update_leases();
                    self.scanner.scans.handle_takeover();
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
                () = ticks.tick() => {
                    self.follow_log();
                    self.tickles.handle_tick(boot_now());
                    self.scanner.scan_if_due(&mut self.tickles);
                    self.send_changes();
                }
                () = wake::at_boot(self.tickles.poll_timeout()) => self.tickle_due(),
            }
        }
    }

    /// Leaves the last lists to the other directors, and to this daemon's next start.
    async fn stop(mut self) {
        let open = self.scanner.list(&self.tickles.vips());
        self.tickles.handle_stranded(open, boot_now());
        self.sender.flush(&self.tickles).await;
        saved::save(&self.inputs.data_dir, self.tickles.own_lists(Version::default()));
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
        for (vip, connections) in self.tickles.take_due(boot_now()) {
            if let Some(group) = self.tickles.group_of(vip)
                && let Some(interface) =
                    self.inputs.holding.interface(&self.inputs.desired, group, vip)
                && let Err(error) = tickle::send(&interface, &connections, false)
            {
                // The VIP may just have left. Otherwise the next round tries again.
                tracing::debug!(%vip, %error, "could not reset waiting clients");
            }
        }
    }
}
