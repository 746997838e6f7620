//! The work of PID 1 in a container. The kernel kills all its processes when PID 1 exits, and makes it
//! the parent of every orphan. So the daemon runs as its child, and the guard can outlive the daemon.

use std::path::Path;
use std::process::{Command, ExitCode};

use anyhow::Context;
use nix::sys::signal::{Signal, kill};
use nix::sys::wait::{WaitPidFlag, WaitStatus, waitpid};
use nix::unistd::Pid;
use tokio::signal::unix::{SignalKind, signal};

use crate::director::guard;
use crate::support::signals;

/// Runs this process's command line as a child. Returns its exit code once its guard has ended too.
pub fn supervise(data_dir: &Path) -> anyhow::Result<ExitCode> {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    let code = runtime.block_on(run_daemon())?;
    // If the lock can't be opened, there was no guard, and the daemon has said why.
    let _ = runtime.block_on(guard::wait_for_predecessor(data_dir));
    runtime.shutdown_background();
    Ok(u8::try_from(code).map_or(ExitCode::FAILURE, ExitCode::from))
}

async fn run_daemon() -> anyhow::Result<i32> {
    let mut terminate = signal(SignalKind::terminate())?;
    let mut interrupt = signal(SignalKind::interrupt())?;
    let mut hangup = signal(SignalKind::hangup())?;
    let mut child_ended = signal(SignalKind::child())?;
    let mut user1 = signal(SignalKind::user_defined1())?;
    let mut user2 = signal(SignalKind::user_defined2())?;
    let mut command = Command::new(std::env::current_exe()?);
    command.args(std::env::args_os().skip(1));
    let child = signals::with_requests_blocked(|| command.spawn());
    let daemon = Pid::from_raw(child.context("starting the daemon")?.id().try_into()?);
    loop {
        tokio::select! {
            _ = terminate.recv() => kill(daemon, Signal::SIGTERM)?,
            _ = interrupt.recv() => kill(daemon, Signal::SIGINT)?,
            _ = hangup.recv() => kill(daemon, Signal::SIGHUP)?,
            _ = user1.recv() => kill(daemon, Signal::SIGUSR1)?,
            _ = user2.recv() => kill(daemon, Signal::SIGUSR2)?,
            _ = child_ended.recv() => if let Some(code) = reap(daemon) {
                return Ok(code);
            },
        }
    }
}

/// Reaps the children that have ended. Returns the daemon's exit code if it is among them.
fn reap(daemon: Pid) -> Option<i32> {
    loop {
        match waitpid(None, Some(WaitPidFlag::WNOHANG)) {
            Ok(WaitStatus::StillAlive) => return None,
            Ok(WaitStatus::Exited(pid, code)) if pid == daemon => return Some(code),
            Ok(WaitStatus::Signaled(pid, signal, _)) if pid == daemon => {
                return Some(128 + signal as i32);
            }
            // A child was reaped whose signal has no name. If it was the daemon, it is gone now.
            Err(_) if kill(daemon, None).is_err() => return Some(1),
            Ok(_) | Err(_) => {}
        }
    }
}
