//! A thread that collects a host's incoming frames, with kernel timestamps, until it is stopped.

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, mpsc};
use std::thread::JoinHandle;
use std::time::Duration;

use super::prober::{request_realtime_priority, sleep_until};
use super::timestamped::TimestampedSocket;
use crate::{Host, LabError, Result, now_ns};

/// How often the sockets are read; this does not affect the frames' timestamps.
pub(super) const COLLECT_EVERY: Duration = Duration::from_millis(10);

/// Parses a frame. The arguments are the socket's index, the frame's bytes and the arrival time.
pub(super) type Parse<T> = fn(usize, &[u8], u64) -> Option<T>;

#[derive(Debug)]
pub(super) struct Collected<T> {
    pub(super) all: Vec<T>,
    /// Frames that the kernel dropped because they were read too late, plus frames over the limit.
    pub(super) frames_lost: u64,
}

/// A running listener thread, stopped on drop.
#[derive(Debug)]
pub(super) struct Listener<T> {
    shared: Arc<Shared<T>>,
    thread: Option<JoinHandle<Result<()>>>,
    _host: Host,
}

#[derive(Debug)]
struct Shared<T> {
    collected: Mutex<Collected<T>>,
    stopping: AtomicBool,
}

impl<T: Send + 'static> Listener<T> {
    /// Calls `open` in `host` and listens on the resulting sockets. Returns once they are open.
    /// Frames beyond the first `most` are counted as lost.
    pub(super) fn start(
        host: &Host,
        open: impl FnOnce() -> Result<Vec<TimestampedSocket>> + Send + 'static,
        parse: Parse<T>,
        most: usize,
    ) -> Result<Self> {
        let nothing = Collected { all: Vec::new(), frames_lost: 0 };
        let stopping = AtomicBool::new(false);
        let shared = Arc::new(Shared { collected: Mutex::new(nothing), stopping });
        let (ready, started) = mpsc::sync_channel(1);
        let (inside, thread_host) = (Arc::clone(&shared), host.clone());
        let thread = std::thread::spawn(move || {
            // A socket belongs to the namespace of the thread that opens it.
            match thread_host.move_this_thread().and_then(|()| open()) {
                Err(error) => {
                    let _ = ready.send(Err(error));
                    Ok(())
                }
                Ok(sockets) => {
                    request_realtime_priority();
                    let _ = ready.send(Ok(()));
                    listen(sockets, parse, most, &inside)
                }
            }
        });
        started.recv().map_err(|_| {
            LabError::Argument("the listener thread exited during startup".to_owned())
        })??;
        Ok(Self { shared, thread: Some(thread), _host: host.clone() })
    }

    /// Stops listening and returns all collected frames.
    pub(super) fn stop(mut self) -> Result<Collected<T>> {
        self.end()?;
        let mut collected = self.collected();
        let all = std::mem::take(&mut collected.all);
        Ok(Collected { all, frames_lost: collected.frames_lost })
    }
}

impl<T> Listener<T> {
    /// The frames collected so far.
    pub(super) fn collected(&self) -> MutexGuard<'_, Collected<T>> {
        self.shared.collected()
    }

    fn end(&mut self) -> Result<()> {
        self.shared.stopping.store(true, Ordering::Relaxed);
        let Some(thread) = self.thread.take() else { return Ok(()) };
        thread.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic))
    }
}

impl<T> Drop for Listener<T> {
    fn drop(&mut self) {
        // A caller that wants the result calls `stop` instead.
        let _ = self.end();
    }
}

impl<T> Shared<T> {
    fn collected(&self) -> MutexGuard<'_, Collected<T>> {
        self.collected.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

fn listen<T>(
    mut sockets: Vec<TimestampedSocket>,
    parse: Parse<T>,
    most: usize,
    shared: &Shared<T>,
) -> Result<()> {
    let mut tick_ns = now_ns();
    loop {
        // Read the flag before collecting, so that no frame received before the stop is missed.
        let last = shared.stopping.load(Ordering::Relaxed);
        let mut fresh = Vec::new();
        for (number, socket) in sockets.iter_mut().enumerate() {
            socket.drain(|arrival| {
                fresh.extend(parse(number, arrival.packet, arrival.received_ns));
            })?;
        }
        let dropped: u64 = sockets.iter().map(|socket| socket.frames_lost).sum();
        let mut collected = shared.collected();
        let remaining = most - collected.all.len();
        let over = fresh.len().saturating_sub(remaining) as u64;
        collected.all.extend(fresh.into_iter().take(remaining));
        collected.frames_lost = dropped.max(collected.frames_lost) + over;
        drop(collected);
        if last {
            return Ok(());
        }
        tick_ns = (tick_ns + COLLECT_EVERY.as_nanos() as u64).max(now_ns());
        sleep_until(tick_ns);
    }
}
