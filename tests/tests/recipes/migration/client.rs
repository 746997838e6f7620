//! A client that begins requests at a steady rate, however long earlier requests take.

use std::net::IpAddr;
use std::sync::Mutex;
use std::sync::mpsc::{RecvTimeoutError, sync_channel};
use std::time::Duration;

use leasehold_lab::cluster::SOON;
use leasehold_lab::peers::web;
use leasehold_lab::{Host, Result, until};

const INTERVAL: Duration = Duration::from_millis(50);
/// Ends before the kernel repeats a SYN, which would hide the loss of the first.
const CONNECT_TIMEOUT: Duration = Duration::from_millis(900);
/// A server may be slow on a busy machine.
const READ_TIMEOUT: Duration = Duration::from_secs(5);
/// The client goes on for two lease times after the work, to see its late effects.
const ROUNDS_AFTERWARDS: u32 = 40;

/// In each round, the client calls every target once.
#[derive(Clone, Debug, Default)]
pub(super) struct Rounds {
    pub begun: u32,
    pub failed: Vec<u32>,
}

impl Rounds {
    /// The time from the first failed round to the end of the last, without the client's own stalls.
    pub(super) fn outage(&self) -> Duration {
        let ends = self.failed.iter().min().zip(self.failed.iter().max());
        ends.map_or(Duration::ZERO, |(first, last)| INTERVAL * (last - first + 1))
    }
}

pub(super) fn is_served(client: &Host, targets: &[IpAddr]) -> bool {
    let get = |target: &IpAddr| {
        let stream = web::send((*target, 80).into(), "GET / HTTP/1.0\r\n\r\n", CONNECT_TIMEOUT)?;
        stream.set_read_timeout(Some(READ_TIMEOUT))?;
        web::response(stream)
    };
    let get_all = || targets.iter().all(|target| matches!(get(target), Ok((200, _))));
    client.enter(get_all).expect("the client's host")
}

pub(super) fn during(
    client: &Host,
    targets: &[IpAddr],
    work: impl FnOnce() -> Result<()>,
) -> Result<Rounds> {
    let rounds = Mutex::new(Rounds::default());
    let lock = || rounds.lock().expect("no request panics");
    std::thread::scope(|scope| {
        // Dropping the sender stops the client, also if `work` panics.
        let (_running, stopped) = sync_channel::<()>(0);
        scope.spawn(move || {
            while stopped.recv_timeout(INTERVAL) == Err(RecvTimeoutError::Timeout) {
                let round = lock().begun;
                lock().begun += 1;
                scope.spawn(move || {
                    if !is_served(client, targets) {
                        lock().failed.push(round);
                    }
                });
            }
        });
        work()?;
        let end = lock().begun + ROUNDS_AFTERWARDS;
        until("more requests", SOON, || (lock().begun >= end).then_some(()))
    })?;
    Ok(lock().clone())
}
