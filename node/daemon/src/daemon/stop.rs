//! Waits for the signal to stop, then stops in order: closes the fence and releases the leases,
//! gives up the vote and the leadership, and ends the threads.

use std::process::Child;
use std::time::Duration;

use anyhow::{Context, anyhow};
use leasehold_model::NodeId;
use leasehold_node_core::placement::timers::CHECKED_WITHIN;
use leasehold_node_lease::holding::Order;
use leasehold_node_lease::{ReportSender, membership, stop};
use leasehold_raft::node::RaftNode;
use sd_notify::NotifyState;
use tokio::signal::unix::{SignalKind, signal};
use tokio::sync::{mpsc, watch};
use tokio::task::JoinHandle;

use super::standbys;
use crate::api::status::view::View;
use crate::director::leftovers;
use crate::member::data_dir::DataDir;
use crate::member::events::Recorder;
use crate::member::outages::OutageRecorder;
use crate::support::paths::pin_dir;
use crate::support::thread::{Thread, die};

/// What systemd must allow a stop, besides the time to give up the vote.
const REST_OF_STOP: Duration = Duration::from_secs(10);

/// How long clients of the control socket get to read their last response.
const LAST_RESPONSE_TIMEOUT: Duration = Duration::from_millis(500);

pub(crate) struct Running {
    pub(super) directory: DataDir,
    pub(super) node: NodeId,
    pub(super) incarnation: u64,
    pub(super) raft: RaftNode,
    pub(super) view: View,
    pub(super) report: ReportSender,
    pub(super) orders: mpsc::Sender<Order>,
    pub(super) guard: Child,
    pub(super) lease: Thread,
    /// The director's threads, in the order in which they exit. Each thread exits when the earlier
    /// threads have dropped their channels.
    pub(super) threads: Vec<(&'static str, Thread)>,
    pub(super) serving: Serving,
    pub(super) http: Option<Thread>,
    pub(super) recorder: Recorder,
    pub(super) outages: OutageRecorder,
}

pub(crate) struct Serving {
    pub(super) peers: JoinHandle<anyhow::Result<()>>,
    pub(super) local: JoinHandle<anyhow::Result<()>>,
    pub(super) stop: watch::Sender<bool>,
    /// Set to true as the first step of a shutdown, so that watching clients switch to another
    /// member.
    pub(super) stopping: watch::Sender<bool>,
}

pub(super) async fn wait_for_signal(mut running: Running) -> anyhow::Result<()> {
    let mut terminate = signal(SignalKind::terminate())?;
    let mut interrupt = signal(SignalKind::interrupt())?;
    let mut child_ended = signal(SignalKind::child())?;
    // The guard may have exited before the SIGCHLD handler was installed.
    check_guard(&mut running.guard)?;
    // Ignore errors: the daemon may be running without systemd.
    let _ = sd_notify::notify(&[NotifyState::Ready]);
    let dir = running.directory.read().path().display().to_string();
    tracing::info!(target: "leasehold::daemon", id = %running.node, %dir, "the daemon is up");
    loop {
        tokio::select! {
            _ = terminate.recv() => break,
            _ = interrupt.recv() => break,
            _ = child_ended.recv() => check_guard(&mut running.guard)?,
            why = running.raft.fatal() => die(&format!("Raft has stopped: {why}")),
            ended = &mut running.serving.peers => return ended.context("the peer service")?,
            ended = &mut running.serving.local => return ended.context("the control service")?,
        }
    }
    tracing::info!("received a stop signal; handing over");
    let limit =
        membership::give_up_vote_within(&running.raft.timing()) + CHECKED_WITHIN + REST_OF_STOP;
    let micros = u32::try_from(limit.as_micros()).unwrap_or(u32::MAX);
    let _ = sd_notify::notify(&[NotifyState::Stopping, NotifyState::ExtendTimeoutUsec(micros)]);
    standbys::wait_until_started(&running.view).await;
    stop(running).await
}

/// Terminates the daemon if its guard has exited. The fence would still close without a guard,
/// although later. A clean restart is safer than running in that degraded state.
fn check_guard(guard: &mut Child) -> anyhow::Result<()> {
    match guard.try_wait().context("checking the guard process")? {
        Some(status) => die(&format!("the guard process exited ({status})")),
        None => Ok(()),
    }
}

async fn stop(running: Running) -> anyhow::Result<()> {
    let Running {
        directory,
        incarnation,
        raft,
        report,
        orders,
        lease,
        threads,
        serving,
        http,
        recorder,
        outages,
        ..
    } = running;
    serving.stopping.send_replace(true);
    let is_director = !threads.is_empty();
    let handed_over = stop::hand_over_all(&raft, incarnation, &report, &orders).await;
    handed_over.context("sending a command to the lease thread")?;
    // The kernel thread ends when the lease thread drops its channels.
    orders.send(Order::Stop).await.context("sending a command to the lease thread")?;
    join(lease, "lease").await?;
    for (name, thread) in threads {
        join(thread, name).await?;
    }
    // All threads that open the fence or bind addresses have exited.
    let pins = pin_dir(&directory.read().identity());
    if is_director && let Err(error) = leftovers::leave_fence_closed(&pins).await {
        tracing::warn!("{error:#}");
    }
    outages.stop().await;
    recorder.record_stop().await;
    serving.stop.send_replace(true);
    raft.shutdown().await;
    serving.peers.abort();
    // Let control clients receive their pending responses and the shutdown error.
    let mut local = serving.local;
    if tokio::time::timeout(LAST_RESPONSE_TIMEOUT, &mut local).await.is_err() {
        local.abort();
    }
    if let Some(http) = http {
        join(http, "http").await?;
    }
    tracing::info!("stopped");
    Ok(())
}

async fn join(thread: Thread, name: &'static str) -> anyhow::Result<()> {
    let joined = tokio::task::spawn_blocking(move || thread.join()).await?;
    joined.map_err(|_| anyhow!("the {name} thread panicked"))
}
