//! `leasehold guard`: a small process that cleans up when its daemon dies or hangs.
//!
//! The guard reads heartbeats from a pipe. When the pipe closes or the heartbeats stop, the guard
//! first kills the daemon and waits for it to exit. Otherwise a hung daemon could wake later and
//! reopen the fence while another director holds the lease.
//!
//! The guard then closes the fence, notifies the peers that the leases are released, and unbinds
//! the addresses. This way a failover need not wait for the ttl. If the guard is killed too, the
//! fence still closes at its deadlines.

mod lists;
mod lock;
mod message;
pub(crate) mod pipe;
pub mod presence;
mod report;
pub mod watchdog;

use std::io::Read;
use std::os::fd::AsFd;
use std::path::{Path, PathBuf};
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use anyhow::{Context, bail};
use leasehold_dataplane::fence::{Gate, boot_now};
use leasehold_dataplane::link::vrrp::Transmitter;
use leasehold_raft::identity::Identity;
use leasehold_raft::lease::Timing;
use nix::poll::{PollFd, PollFlags, PollTimeout, poll};
use rustix::process::{Pid, PidfdFlags, Signal, getpid, getppid, pidfd_open, pidfd_send_signal};

pub use lock::wait_for_predecessor;

use crate::member::saved_outages;
use crate::support::paths::services_journal;
use lists::LastLists;
use message::{Cleanup, Line};
use watchdog::Watchdog;

/// Fails if a guard could not watch its daemon on this kernel.
pub fn require_pidfd() -> anyhow::Result<()> {
    let Err(error) = pidfd_open(getpid(), PidfdFlags::empty()) else { return Ok(()) };
    bail!(
        "a director needs pidfd_open, which fails here: {error}; use Linux 5.10 or later, and allow \
         that call in any seccomp profile"
    )
}

pub struct Settings {
    pub data_dir: PathBuf,
    pub daemon: i32,
    /// Where the BPF fence is pinned, if this node has one.
    pub pin_dir: Option<PathBuf>,
    /// The watchdog device to feed.
    pub watchdog: Option<PathBuf>,
    /// The daemon counts as hung after this long without a heartbeat. Time during which the guard
    /// itself is paused does not count.
    pub hung_after: Duration,
}

/// The heartbeat timeout: the ttl, but at least one second. Waiting longer than the ttl is safe,
/// because the lease expires by itself. The extra time lets the daemon recover.
pub(crate) fn hung_after(timing: &Timing) -> Duration {
    timing.ttl.max(Duration::from_secs(1))
}

/// The longest pause between two heartbeats. It is shorter than one of the guard's poll timeouts, so
/// only heartbeats wake the guard.
pub(crate) fn heartbeat_interval(timing: &Timing) -> Duration {
    hung_after(timing) / (MAX_POLL_TIMEOUTS + 1)
}

pub fn run(settings: &Settings) -> anyhow::Result<()> {
    // Signals from the terminal or the service manager are meant for the daemon, not its guard.
    nix::unistd::setsid().context("guard: setsid")?;
    lock::take(&settings.data_dir)?;
    let _in_use = settings.pin_dir.as_deref().and_then(presence::mark_in_use);
    // Read everything that the cleanup needs up front: a failure of the disk or of the BPF pins may
    // be what kills the daemon.
    let (node, identity) = Identity::read(&settings.data_dir)?;
    crate::support::log::name_node(&node.name);
    let services = services_journal(&identity);
    let mut gate = settings.pin_dir.as_deref().map(Gate::adopt).transpose()?;
    let daemon = Pid::from_raw(settings.daemon).context("guard: --daemon must be a process id")?;
    let handle = pidfd_open(daemon, PidfdFlags::empty());
    let mut watchdog = None;
    let cleanup = if getppid() == Some(daemon) {
        let handle = handle.context("guard: opening a pidfd for the daemon")?;
        let armed = settings.watchdog.as_deref().map(Watchdog::arm).transpose();
        watchdog = armed.context("guard: arming the watchdog")?;
        match watch(settings.hung_after, &mut watchdog)? {
            End::Stopped => {
                disarm(watchdog);
                return Ok(());
            }
            End::DeadOrHung(cleanup) => {
                // The daemon may be dead already.
                let _ = pidfd_send_signal(&handle, Signal::KILL);
                wait_until_gone(handle.as_fd())?;
                cleanup
            }
        }
    } else {
        // The daemon died before the guard started, so it held no leases. Send no signal: its pid
        // may have been reused.
        Cleanup::default()
    };
    // All open leases have the same deadline.
    let deadline = cleanup.held.keys().find_map(|group| gate.as_ref()?.deadline(*group).ok()?);
    let closed = deadline.map(|deadline| deadline.min(boot_now()));
    let lists = LastLists::new(&cleanup);
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    runtime.block_on(finish(gate.as_mut(), identity, &cleanup, &lists, &services, watchdog))?;
    saved_outages::save_fence_closed(&settings.data_dir, node.incarnation, closed);
    Ok(())
}

fn disarm(watchdog: Option<Watchdog>) {
    watchdog.into_iter().for_each(Watchdog::disarm);
}

/// The daemon counts as hung after this many poll timeouts in a row.
///
/// Timeouts are counted because elapsed time is misleading after a pause of the whole machine, such
/// as a VM migration. Such a pause costs only one timeout, so the daemon has time to send another
/// heartbeat.
const MAX_POLL_TIMEOUTS: u32 = 3;

enum End {
    /// The daemon stopped normally.
    Stopped,
    DeadOrHung(Cleanup),
}

/// Reads the daemon's messages and feeds the watchdog. Returns on a goodbye, at the end of the
/// pipe, or when the heartbeats stop.
fn watch(hung_after: Duration, watchdog: &mut Option<Watchdog>) -> anyhow::Result<End> {
    let mut stdin = std::io::stdin().lock();
    let mut buffer: Vec<u8> = Vec::new();
    let mut chunk = vec![0_u8; 64 * 1024];
    let mut cleanup = Cleanup { hung_after, ..Cleanup::default() };
    let mut timeout = poll_timeout(hung_after)?;
    let mut timeouts = 0;
    loop {
        watchdog.iter_mut().for_each(Watchdog::feed);
        let mut fds = [PollFd::new(stdin.as_fd(), PollFlags::POLLIN)];
        match poll(&mut fds, timeout) {
            Ok(0) => {
                timeouts += 1;
                if timeouts == MAX_POLL_TIMEOUTS {
                    return Ok(End::DeadOrHung(cleanup));
                }
                continue;
            }
            Ok(_) => timeouts = 0,
            Err(nix::errno::Errno::EINTR) => continue,
            Err(error) => bail!("guard: poll: {error}"),
        }
        let read = stdin.read(&mut chunk).context("guard: reading the daemon's heartbeats")?;
        if read == 0 {
            return Ok(End::DeadOrHung(cleanup));
        }
        buffer.extend_from_slice(&chunk[..read]);
        while let Some(end) = buffer.iter().position(|byte| *byte == b'\n') {
            let line: Vec<u8> = buffer.drain(..=end).collect();
            match serde_json::from_slice(&line)
                .context("guard: parsing a message from the daemon")?
            {
                Line::Beat => {}
                Line::HungAfter(limit) => {
                    (timeout, cleanup.hung_after) = (poll_timeout(limit)?, limit)
                }
                Line::Vips(vips) => cleanup.vips = vips,
                Line::Cluster(cluster) => cleanup.cluster = cluster,
                Line::Held(changes) => message::apply(&mut cleanup.held, changes),
                Line::Farewells(changes) => message::apply(&mut cleanup.farewells, changes),
                Line::Goodbye => return Ok(End::Stopped),
            }
        }
    }
}

fn poll_timeout(hung_after: Duration) -> anyhow::Result<PollTimeout> {
    let millis = hung_after.as_micros().div_ceil(u128::from(MAX_POLL_TIMEOUTS) * 1000);
    PollTimeout::try_from(millis).context("guard: --hung-after is too long")
}

fn wait_until_gone(handle: std::os::fd::BorrowedFd<'_>) -> anyhow::Result<()> {
    let mut fds = [PollFd::new(handle, PollFlags::POLLIN)];
    loop {
        match poll(&mut fds, PollTimeout::NONE) {
            Ok(_) => return Ok(()),
            Err(nix::errno::Errno::EINTR) => {}
            Err(error) => bail!("guard: waiting for the daemon to exit: {error}"),
        }
    }
}

/// Cleans up after the dead daemon. Logs only at the end, because writing to the log may block.
///
/// The watchdog stays armed until this machine can't send traffic from any VIP.
async fn finish(
    gate: Option<&mut Gate>,
    identity: Identity,
    cleanup: &Cleanup,
    lists: &LastLists,
    services: &Path,
    watchdog: Option<Watchdog>,
) -> anyhow::Result<()> {
    let results = match gate {
        // A witness has no addresses and no leases.
        None if cleanup.vips.is_empty() && cleanup.held.is_empty() => {
            disarm(watchdog);
            report::notify_peers(identity, cleanup, lists).await
        }
        None => {
            unbind(None, cleanup).await?;
            disarm(watchdog);
            clear(services)?;
            send_farewells(cleanup);
            report::notify_peers(identity, cleanup, lists).await
        }
        Some(gate) => {
            gate.close_all().context("guard: closing the fence")?;
            disarm(watchdog);
            send_farewells(cleanup);
            // The fence is closed, so it is safe to release the leases before unbinding, which
            // may be slow.
            let results = report::notify_peers(identity, cleanup, lists).await;
            unbind(Some(gate), cleanup).await?;
            clear(services)?;
            results
        }
    };
    tracing::warn!(
        leases = cleanup.held.len(),
        "the daemon died or hung, and the guard has cleaned up after it"
    );
    for (peer, outcome) in results {
        match outcome {
            Ok(()) => tracing::info!(
                member = %peer,
                "notified another member that this member's daemon is dead"
            ),
            Err(error) => {
                tracing::warn!(
                    member = %peer,
                    %error,
                    "could not notify another member that this member's daemon is dead"
                );
            }
        }
    }
    Ok(())
}

/// Sends adverts of priority 0, so that plain VRRP routers need not wait for their timeout.
fn send_farewells(cleanup: &Cleanup) {
    let unix = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
    // If the socket can't be opened, the VRRP routers fall back on their timeout.
    let Ok(mut transmitter) = Transmitter::open() else { return };
    for farewell in cleanup.farewells.values().flatten() {
        let advert = farewell.advert(unix);
        let _ = transmitter.send(
            &farewell.interface,
            farewell.source,
            &farewell.to,
            &advert,
            farewell.send_options(),
        );
    }
}

async fn unbind(gate: Option<&mut Gate>, cleanup: &Cleanup) -> anyhow::Result<()> {
    leasehold_dataplane::strip(gate, &cleanup.vips).await.context("guard: unbinding addresses")?;
    Ok(())
}

/// Removes the virtual servers. This step comes last, because it needs the disk, which may hang.
/// Clients can't reach the virtual servers by now anyway.
fn clear(services: &Path) -> anyhow::Result<()> {
    leasehold_dataplane::clear(services).context("guard: removing virtual servers")
}
