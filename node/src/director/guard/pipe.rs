//! The daemon's end of the pipe to its guard.

use std::collections::BTreeSet;
use std::os::fd::{AsRawFd, OwnedFd};
use std::process::{Child, Command, Stdio};
use std::sync::Arc;
use std::time::Duration;

use anyhow::Context;
use leasehold_model::{BootNanos, NodeId, Zoned};
use leasehold_raft::Peer;
use leasehold_raft::lease::Timing;
use leasehold_raft::state::{Member, State};
use nix::fcntl::{FcntlArg, OFlag, fcntl};

use super::Settings;
use super::message::{Leases, Line};
use crate::director::adverts::Farewell;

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
    leases: Leases,
    /// The log index that `leases` reflects.
    applied: u64,
    farewells: Arc<Vec<Farewell>>,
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
        farewells: Arc<Vec<Farewell>>,
    ) {
        // Send the VIPs first: the guard must not release a lease without unbinding its addresses.
        if !Arc::ptr_eq(&self.sent.vips, vips) {
            self.sent.vips = vips.clone();
            self.write(&Line::Vips(vips.iter().map(|vip| vip.address).collect()));
        }
        if (self.sent.applied, self.sent.leases.leading) != (state.applied, leading) {
            self.sent.applied = state.applied;
            let mine = state.leases.iter().filter(|(_, lease)| lease.holder == Some(self.node));
            let held = mine.map(|(group, lease)| (*group, lease.epoch)).collect();
            let others = state.members.iter().filter(|(id, _)| **id != self.node);
            let peer = |member: &Member| Peer {
                name: member.name.clone(),
                address: member.address.clone(),
            };
            let peers = others.map(|(id, member)| (*id, peer(member))).collect();
            let leases = Leases { held, leading, peers };
            if leases != self.sent.leases {
                self.sent.leases = leases.clone();
                self.write(&Line::Leases(leases));
            }
        }
        if !Arc::ptr_eq(&self.sent.farewells, &farewells) {
            self.sent.farewells = farewells.clone();
            self.write(&Line::Farewells(farewells));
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

impl std::fmt::Debug for GuardPipe {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("GuardPipe").field("pipe", &self.pipe.as_raw_fd()).finish_non_exhaustive()
    }
}
