//! A thread that runs a closure periodically in a host's network namespace, until it is dropped.

use std::sync::mpsc::{self, RecvTimeoutError, SyncSender};
use std::thread::JoinHandle;
use std::time::Duration;

use crate::{Host, LabError, Result};

const TICK: Duration = Duration::from_millis(25);

#[derive(Debug)]
pub(super) struct Ticker {
    stop: SyncSender<()>,
    thread: Option<JoinHandle<()>>,
}

impl Ticker {
    /// Starts the thread. Sockets that `work` opens belong to the namespace of `host`.
    pub(super) fn start(host: &Host, mut work: impl FnMut() + Send + 'static) -> Result<Ticker> {
        let (stop, stopped) = mpsc::sync_channel(1);
        // A new thread inherits the network namespace of the thread that spawns it.
        let thread = host.enter(|| {
            std::thread::Builder::new().spawn(move || {
                while stopped.recv_timeout(TICK) == Err(RecvTimeoutError::Timeout) {
                    work();
                }
            })
        })?;
        Ok(Ticker { stop, thread: Some(thread.map_err(LabError::system("starting a thread"))?) })
    }
}

impl Drop for Ticker {
    /// Joins the thread, so that its sockets are closed when this returns.
    fn drop(&mut self) {
        // Both calls fail only if the thread has panicked, and that panic was already printed.
        let _ = self.stop.send(());
        let _ = self.thread.take().map(JoinHandle::join);
    }
}
