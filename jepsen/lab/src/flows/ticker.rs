//! A thread in a host that does its work at every tick, until it is dropped.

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
    /// Sockets that `work` opens belong to `host`.
    pub(super) fn start(host: &Host, mut work: impl FnMut() + Send + 'static) -> Result<Ticker> {
        let (stop, stopped) = mpsc::sync_channel(1);
        // A thread begins in the network namespace of the thread that starts it.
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
    /// Returns when the sockets of its work are closed.
    fn drop(&mut self) {
        // Both fail only if the thread has panicked, which it has reported.
        let _ = self.stop.send(());
        let _ = self.thread.take().map(JoinHandle::join);
    }
}
