//! Real servers and a client that keep many connections open. The client counts the broken
//! connections.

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
const CONNECT_TIMEOUT: Duration = Duration::from_secs(70);

/// The client's statistics.
#[derive(Debug, Default)]
pub(crate) struct Stats {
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
    stats: Mutex<Stats>,
    /// For each download, when its last piece arrived.
    last_read: Mutex<Vec<Instant>>,
    /// The start time of each short connection that is in progress.
    opening: Mutex<Vec<Instant>>,
}

/// Stops the load's threads when dropped, so that they also stop if the test fails.
pub(crate) struct StopOnDrop<'a>(pub(crate) &'a Load);

impl Drop for StopOnDrop<'_> {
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

    /// Sends an endless download to each client on port [`LONG`], and one byte to each client on
    /// port [`SHORT`].
    pub(crate) fn serve(&self) {
        let [long, short] = [LONG, SHORT].map(|port| {
            let listener = TcpListener::bind((Ipv4Addr::UNSPECIFIED, port)).expect("a free port");
            listener.set_nonblocking(true).expect("a socket");
            listener
        });
        let (mut downloads, mut sent) = (Vec::new(), Instant::now());
        self.repeat(ACCEPT_EVERY, || {
            for mut stream in short.incoming().map_while(Result::ok) {
                // Errors are ignored here, because the client counts them.
                let _ = stream.write(b"x");
            }
            let new = long.incoming().map_while(Result::ok);
            downloads.extend(new.filter(|stream| stream.set_nonblocking(true).is_ok()));
            if sent.elapsed() >= PIECE_EVERY {
                sent = Instant::now();
                downloads.retain_mut(|stream| !is_broken(&stream.write(&PIECE)));
            }
        });
    }

    /// Reads `count` downloads. A download that breaks is counted and not restarted.
    pub(crate) fn download(&self, vip: Ipv4Addr, count: usize) {
        let open = |_| {
            let stream =
                TcpStream::connect_timeout(&(vip, LONG).into(), CONNECT_TIMEOUT).expect("a server");
            stream.set_nonblocking(true).expect("a socket");
            stream
        };
        let all: Vec<TcpStream> = (0..count).map(open).collect();
        let mut all: Vec<_> = all.into_iter().map(|stream| (stream, Instant::now())).collect();
        let mut buffer = vec![0; 1 << 16];
        self.repeat(READ_EVERY, || {
            all.retain_mut(|(stream, last_read)| {
                let read = stream.read(&mut buffer);
                if is_broken(&read) {
                    self.note(|stats| stats.broken += 1);
                } else if read.is_ok() {
                    self.note(|stats| stats.gap = stats.gap.max(last_read.elapsed()));
                    *last_read = Instant::now();
                }
                !is_broken(&read)
            });
            *self.last_read.lock().expect("no panic") =
                all.iter().map(|(_, last_read)| *last_read).collect();
        });
    }

    /// Opens one short connection per `period`, never two at once.
    pub(crate) fn visit(&self, vip: Ipv4Addr, period: Duration) {
        self.repeat(period, || {
            let begun = Instant::now();
            self.opening.lock().expect("no panic").push(begun);
            let server = SocketAddr::from((vip, SHORT));
            let answer =
                TcpStream::connect_timeout(&server, CONNECT_TIMEOUT).and_then(|mut stream| {
                    stream.set_read_timeout(Some(CONNECT_TIMEOUT))?;
                    stream.read_exact(&mut [0])
                });
            self.note(|stats| {
                stats.opened += 1;
                stats.since.get_or_insert_with(Instant::now);
                stats.failed.extend(answer.err().map(|error| error.to_string()));
                stats.slowest = stats.slowest.max(begun.elapsed());
            });
            self.opening.lock().expect("no panic").retain(|start| *start != begun);
        });
    }

    /// True if every download has received data since `then`, and no short connection from before
    /// `then` is still open.
    pub(crate) fn has_passed(&self, then: Instant) -> bool {
        let (last_read, opening) =
            (self.last_read.lock().expect("no panic"), self.opening.lock().expect("no panic"));
        !last_read.is_empty() && last_read.iter().chain(opening.iter()).all(|time| *time > then)
    }

    /// Returns and resets the statistics.
    pub(crate) fn take(&self) -> Stats {
        std::mem::take(&mut self.stats.lock().expect("no panic"))
    }

    fn note(&self, change: impl FnOnce(&mut Stats)) {
        change(&mut self.stats.lock().expect("no panic"));
    }
}

fn is_broken(result: &std::io::Result<usize>) -> bool {
    match result {
        Ok(bytes) => *bytes == 0,
        Err(error) => !matches!(error.kind(), ErrorKind::WouldBlock | ErrorKind::Interrupted),
    }
}
