//! Real servers and a client that keep many connections open and count those that break.

use std::io::{ErrorKind, Read, Write};
use std::net::{Ipv4Addr, SocketAddr, TcpListener, TcpStream};
use std::sync::Mutex;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

pub(crate) const LONG: u16 = 80;
pub(crate) const SHORT: u16 = 81;

/// The interval between two pieces of a download.
const PIECE_EVERY: Duration = Duration::from_millis(200);
const PIECE: [u8; 1000] = [b'x'; 1000];
const READ_EVERY: Duration = Duration::from_millis(100);
const ACCEPT_EVERY: Duration = Duration::from_millis(25);

/// A new connection that takes longer than this counts as failed.
const PATIENCE: Duration = Duration::from_secs(70);

/// The client's statistics.
#[derive(Debug, Default)]
pub(crate) struct Seen {
    pub(crate) broken: usize,
    /// The longest time between two pieces of one download.
    pub(crate) gap: Duration,
    pub(crate) opened: usize,
    /// When the first of the `opened` connections ended.
    pub(crate) since: Option<Instant>,
    /// The errors of the new connections that failed.
    pub(crate) failed: Vec<String>,
    pub(crate) slowest: Duration,
}

#[derive(Default)]
pub(crate) struct Load {
    is_over: AtomicBool,
    seen: Mutex<Seen>,
    /// For each download, when its last piece arrived.
    heard: Mutex<Vec<Instant>>,
    /// The start time of each short connection that is in progress.
    opening: Mutex<Vec<Instant>>,
}

/// Stops the load's threads when dropped, so that they also stop if the test fails.
pub(crate) struct Ending<'a>(pub(crate) &'a Load);

impl Drop for Ending<'_> {
    fn drop(&mut self) {
        self.0.is_over.store(true, Ordering::Relaxed);
    }
}

impl Load {
    /// Runs `step` once per `period`, or less often if the machine is too slow.
    fn repeat(&self, period: Duration, mut step: impl FnMut()) {
        while !self.is_over.load(Ordering::Relaxed) {
            let begun = Instant::now();
            step();
            // Sleeps to keep the rate.
            std::thread::sleep(period.saturating_sub(begun.elapsed()));
        }
    }

    /// Sends an endless download to each client of [`LONG`], and a byte to each of [`SHORT`].
    pub(crate) fn serve(&self) {
        let [long, short] = [LONG, SHORT].map(|port| {
            let listener = TcpListener::bind((Ipv4Addr::UNSPECIFIED, port)).expect("a free port");
            listener.set_nonblocking(true).expect("a socket");
            listener
        });
        let (mut downloads, mut sent) = (Vec::new(), Instant::now());
        self.repeat(ACCEPT_EVERY, || {
            for mut one in short.incoming().map_while(Result::ok) {
                // Errors are ignored here, because the client counts them.
                let _ = one.write(b"x");
            }
            let new = long.incoming().map_while(Result::ok);
            downloads.extend(new.filter(|one| one.set_nonblocking(true).is_ok()));
            if sent.elapsed() >= PIECE_EVERY {
                sent = Instant::now();
                downloads.retain_mut(|one| !is_broken(&one.write(&PIECE)));
            }
        });
    }

    /// Reads `count` downloads. A download that breaks is counted and not restarted.
    pub(crate) fn download(&self, vip: Ipv4Addr, count: usize) {
        let open = |_| {
            let one = TcpStream::connect_timeout(&(vip, LONG).into(), PATIENCE).expect("a server");
            one.set_nonblocking(true).expect("a socket");
            one
        };
        let all: Vec<TcpStream> = (0..count).map(open).collect();
        let mut all: Vec<_> = all.into_iter().map(|one| (one, Instant::now())).collect();
        let mut buffer = vec![0; 1 << 16];
        self.repeat(READ_EVERY, || {
            all.retain_mut(|(one, heard)| {
                let read = one.read(&mut buffer);
                if is_broken(&read) {
                    self.note(|seen| seen.broken += 1);
                } else if read.is_ok() {
                    self.note(|seen| seen.gap = seen.gap.max(heard.elapsed()));
                    *heard = Instant::now();
                }
                !is_broken(&read)
            });
            *self.heard.lock().expect("no panic") = all.iter().map(|(_, heard)| *heard).collect();
        });
    }

    /// Opens one short connection per `period`, never two at once.
    pub(crate) fn visit(&self, vip: Ipv4Addr, period: Duration) {
        self.repeat(period, || {
            let begun = Instant::now();
            self.opening.lock().expect("no panic").push(begun);
            let server = SocketAddr::from((vip, SHORT));
            let answer = TcpStream::connect_timeout(&server, PATIENCE).and_then(|mut one| {
                one.set_read_timeout(Some(PATIENCE))?;
                one.read_exact(&mut [0])
            });
            self.note(|seen| {
                seen.opened += 1;
                seen.since.get_or_insert_with(Instant::now);
                seen.failed.extend(answer.err().map(|error| error.to_string()));
                seen.slowest = seen.slowest.max(begun.elapsed());
            });
            self.opening.lock().expect("no panic").retain(|one| *one != begun);
        });
    }

    /// Whether every download has received data since `then`, and every short connection that began
    /// before `then` has ended.
    pub(crate) fn has_passed(&self, then: Instant) -> bool {
        let (heard, opening) =
            (self.heard.lock().expect("no panic"), self.opening.lock().expect("no panic"));
        !heard.is_empty() && heard.iter().chain(opening.iter()).all(|one| *one > then)
    }

    /// Returns and resets the statistics.
    pub(crate) fn take(&self) -> Seen {
        std::mem::take(&mut self.seen.lock().expect("no panic"))
    }

    fn note(&self, change: impl FnOnce(&mut Seen)) {
        change(&mut self.seen.lock().expect("no panic"));
    }
}

fn is_broken(result: &std::io::Result<usize>) -> bool {
    match result {
        Ok(bytes) => *bytes == 0,
        Err(error) => !matches!(error.kind(), ErrorKind::WouldBlock | ErrorKind::Interrupted),
    }
}
