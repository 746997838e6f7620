//! The daemon's end of the pipe to its guard.

use std::collections::BTreeSet;
use std::os::fd::OwnedFd;
use std::process::{Child, Command, Stdio};
use std::sync::Arc;
use std::time::Duration;

use anyhow::Context;
use leasehold_model::{BootNanos, GroupId, NodeId, SharedMap, Zoned};
use leasehold_node_core::host::tickles::recipients;
use leasehold_raft::Peer;
use leasehold_raft::lease::Timing;
use leasehold_raft::state::{Lease, Member, State};
use nix::fcntl::{FcntlArg, OFlag, fcntl};

use super::Settings;
use super::message::{Cluster, Line};
use crate::director::adverts::Farewells;

/// The pipe's capacity: enough for the leases of all groups, so a write need not wait for the
/// guard.
const PIPE_BYTES: i32 = 1 << 20;

pub(crate) struct GuardPipe {
    node: NodeId,
    pipe: OwnedFd,
    sent: SentState,
    /// When the last heartbeat was written.
    last_beat: BootNanos,
    /// Bytes that did not fit into the pipe yet.
    pending: Vec<u8>,
}

/// The state that was last sent to the guard.
#[derive(Default)]
struct SentState {
    hung_after: Duration,
    vips: Arc<BTreeSet<Zoned>>,
    leases: SharedMap<GroupId, Lease>,
    cluster: Cluster,
    /// The log index that `leases` and `cluster` reflect.
    applied: u64,
    farewells: Farewells,
}

/// Starts the guard. Returns the pipe, for the lease thread, and the child process to wait for.
pub(crate) fn spawn(node: NodeId, settings: &Settings) -> anyhow::Result<(GuardPipe, Child)> {
    let (read, write) =
        nix::unistd::pipe2(OFlag::O_CLOEXEC).context("guard: creating the heartbeat pipe")?;
    fcntl(&write, FcntlArg::F_SETFL(OFlag::O_NONBLOCK))
        .context("guard: making the heartbeat pipe non-blocking")?;
    // If the system limits pipes to a smaller size, long lines are written over several heartbeats.
    let _ = fcntl(&write, FcntlArg::F_SETPIPE_SZ(PIPE_BYTES));
    let program =
        std::env::current_exe().context("guard: finding the path of the leasehold binary")?;
    let mut command = Command::new(program);
    command.arg("guard").arg("--data-dir").arg(&settings.data_dir);
    command.arg("--daemon").arg(std::process::id().to_string());
    command.arg("--hung-after-ms").arg(settings.hung_after.as_millis().to_string());
    if let Some(pin_dir) = &settings.pin_dir {
        command.arg("--pin-dir").arg(pin_dir);
    }
    if let Some(watchdog) = &settings.watchdog {
        command.arg("--watchdog").arg(watchdog);
    }
    command.args(crate::support::priority::is_real_time().then_some("--real-time"));
    command.envs(crate::support::log::environment());
    command.stdin(Stdio::from(read)).stdout(Stdio::null());
    let child = crate::support::signals::with_requests_blocked(|| command.spawn());
    let child = child.context("starting the guard")?;
    let sent = SentState { hung_after: settings.hung_after, ..SentState::default() };
    let last_beat = BootNanos::default();
    Ok((GuardPipe { node, pipe: write, sent, last_beat, pending: Vec::new() }, child))
}

impl GuardPipe {
    /// Sends the guard the parts of its cleanup data that have changed.
    pub(crate) fn update_cleanup(
        &mut self,
        state: &State,
        vips: &Arc<BTreeSet<Zoned>>,
        leading: bool,
    ) {
        // Send the VIPs first: the guard must not release a lease without unbinding its addresses.
        if !Arc::ptr_eq(&self.sent.vips, vips) {
            self.sent.vips = vips.clone();
            self.write(&Line::Vips(vips.iter().map(|vip| vip.address).collect()));
        }
        if (self.sent.applied, self.sent.cluster.leading) != (state.applied, leading) {
            self.sent.applied = state.applied;
            let others = state.members.iter().filter(|(id, _)| **id != self.node);
            let peer = |member: &Member| Peer {
                name: member.name.clone(),
                address: member.address.clone(),
            };
            let peers = others.map(|(id, member)| (*id, peer(member))).collect();
            let list_recipients = recipients(state, self.node).map(|(node, _)| node).collect();
            let cluster = Cluster { leading, peers, list_recipients };
            if cluster != self.sent.cluster {
                self.sent.cluster = cluster.clone();
                self.write(&Line::Cluster(cluster));
            }
            let own = |lease: &Lease| (lease.holder == Some(self.node)).then_some(lease.epoch);
            if let Some(changes) = changes(&mut self.sent.leases, state.leases.clone(), own) {
                self.write(&Line::Held(changes));
            }
        }
    }

    pub(crate) fn update_farewells(&mut self, farewells: Farewells) {
        if let Some(changes) = changes(&mut self.sent.farewells, farewells, |all| Some(all.clone()))
        {
            self.write(&Line::Farewells(changes));
        }
    }

    /// Sends the guard a new heartbeat timeout, if `timing` changes it.
    pub(crate) fn handle_timing(&mut self, timing: &Timing) {
        let hung_after = super::hung_after(timing);
        if std::mem::replace(&mut self.sent.hung_after, hung_after) != hung_after {
            self.write(&Line::HungAfter(hung_after));
        }
    }

    /// When the last heartbeat was written.
    pub(crate) fn last_beat(&self) -> BootNanos {
        self.last_beat
    }

    /// Sends a heartbeat, unless less than `apart` has passed since the previous heartbeat.
    pub(crate) fn beat(&mut self, now: BootNanos, apart: Duration) {
        if now >= self.last_beat.after(apart) {
            self.write(&Line::Beat);
            self.last_beat = now;
        }
    }

    /// Notifies the guard that the daemon has cleaned up and is stopping normally.
    pub(crate) fn goodbye(&mut self) {
        self.write(&Line::Goodbye);
    }

    fn write(&mut self, line: &Line) {
        if self.pending.is_empty() || *line != Line::Beat {
            // Encoding can't fail: a line contains only strings and numbers.
            self.pending.extend(serde_json::to_vec(line).unwrap_or_default());
            self.pending.push(b'\n');
        }
        while !self.pending.is_empty() {
            match nix::unistd::write(&self.pipe, &self.pending) {
                Ok(written) => drop(self.pending.drain(..written)),
                Err(nix::errno::Errno::EINTR) => {}
                // If the pipe is full, the next write retries. If the guard has exited, the daemon
                // is about to exit too.
                Err(_) => return,
            }
        }
    }
}

/// Replaces `sent`, and returns the groups whose `part` differs, if there are any.
fn changes<V: Clone + Eq, T: PartialEq>(
    sent: &mut SharedMap<GroupId, V>,
    new: SharedMap<GroupId, V>,
    part: impl Fn(&V) -> Option<T>,
) -> Option<Vec<(GroupId, Option<T>)>> {
    let before = std::mem::replace(sent, new);
    let changes = sent.since(&before).filter_map(|(group, was, is)| {
        let is = is.and_then(&part);
        (was.and_then(&part) != is).then_some((*group, is))
    });
    Some(Vec::from_iter(changes)).filter(|changes| !changes.is_empty())
}
