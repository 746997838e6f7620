//! The clients of a [server](super::server): steady requests, open connections and a UDP flow. Each
//! runs on a thread of its own, which ends when its handle is dropped.

use std::collections::VecDeque;
use std::io::{self, Read, Write};
use std::net::{Ipv4Addr, Ipv6Addr, SocketAddr, TcpStream, UdpSocket};
use std::sync::mpsc::{self, Receiver, RecvTimeoutError, SyncSender, TryRecvError};
use std::thread::{self, JoinHandle};
use std::time::{Duration, Instant};

use leasehold_lab::{Host, Result, now_ns};

use super::server::{DOWNLOAD, HOLD, PROBE, REQUEST};
use super::{TICK, failed, is_timeout};
use crate::history::{Fate, Nanos, Requests};

/// How long a client waits for a request, and for the reply to a probe.
const PATIENCE: Duration = Duration::from_secs(10);

/// A thread in a host's namespace.
#[derive(Debug)]
pub(crate) struct Client<T> {
    end: SyncSender<()>,
    thread: JoinHandle<T>,
}

impl<T: Send + 'static> Client<T> {
    fn start(host: &Host, work: impl FnOnce(Receiver<()>) -> T + Send + 'static) -> Result<Self> {
        let (end, ended) = mpsc::sync_channel(1);
        Ok(Client { end, thread: host.enter(|| thread::spawn(|| work(ended)))? })
    }

    /// Tells the client to finish, without waiting for it.
    pub(crate) fn end(&self) {
        let _ended_already = self.end.send(());
    }

    pub(crate) fn finish(self) -> T {
        self.end();
        self.thread.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic))
    }
}

#[derive(Clone, Copy, Debug)]
pub(crate) struct Request {
    pub(super) begun_ns: Nanos,
    pub(super) ended_ns: Nanos,
    /// `None` if the request failed.
    pub(super) server: Option<u8>,
}

/// Begins `rate` requests a second, each on a new connection, however slow the earlier ones are.
pub(crate) fn requests(host: &Host, to: SocketAddr, rate: u32) -> Result<Client<Vec<Request>>> {
    Client::start(host, move |ended| {
        let mut all = Vec::new();
        let mut running = VecDeque::new();
        let result = |thread: JoinHandle<Request>| thread.join().expect("a request does not panic");
        let mut due = Instant::now();
        while ended.recv_timeout(due.saturating_duration_since(Instant::now()))
            == Err(RecvTimeoutError::Timeout)
        {
            due += Duration::from_secs(1) / rate;
            running.push_back(thread::spawn(move || {
                let begun_ns = now_ns();
                let server = connect(to, REQUEST, PATIENCE).ok().map(|(_, name)| name);
                Request { begun_ns, ended_ns: now_ns(), server }
            }));
            while let Some(thread) = running.pop_front_if(|thread| thread.is_finished()) {
                all.push(result(thread));
            }
        }
        all.extend(running.into_iter().map(result));
        all
    })
}

/// Sums up the requests that began at `from_ns` or later.
pub(crate) fn tally(all: &[Request], from_ns: Nanos) -> Requests {
    let counted = || all.iter().filter(|request| request.begun_ns >= from_ns);
    let failed = || counted().filter(|request| request.server.is_none());
    let waits = counted().map(|request| request.ended_ns - request.begun_ns);
    Requests {
        count: counted().count(),
        failed: failed().count(),
        last_failed_ns: failed().map(|request| request.begun_ns).max(),
        longest_wait_ns: waits.max().unwrap_or(0),
    }
}

/// Whether a request from `host` is answered within a second.
pub(crate) fn is_answered(host: &Host, to: SocketAddr) -> Result<bool> {
    host.enter(|| connect(to, REQUEST, Duration::from_secs(1)).is_ok())
}

/// Returns the connection and its server's name.
fn connect(to: SocketAddr, wish: u8, patience: Duration) -> io::Result<(TcpStream, u8)> {
    let begun = Instant::now();
    let mut stream = TcpStream::connect_timeout(&to, patience)?;
    // A timeout of zero is an error, as it should be here.
    stream.set_read_timeout(Some(patience.saturating_sub(begun.elapsed())))?;
    stream.write_all(&[wish])?;
    let mut name = [0];
    stream.read_exact(&mut name)?;
    Ok((stream, name[0]))
}

/// What a client does on an open connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Activity {
    Waiting,
    Sending,
    Downloading,
}

impl Activity {
    pub(crate) const ALL: [Activity; 3] = [Self::Waiting, Self::Sending, Self::Downloading];
}

/// Opens a connection and keeps it. Returns its server's name too.
pub(crate) fn connection(
    host: &Host,
    to: SocketAddr,
    activity: Activity,
) -> Result<(u8, Client<Fate>)> {
    let wish = if activity == Activity::Downloading { DOWNLOAD } else { HOLD };
    let opened = host.enter(|| connect(to, wish, PATIENCE))?;
    let (stream, name) = opened.map_err(failed(&format!("connecting to {to}")))?;
    let watch = move |ended| match keep(&stream, activity, &ended) {
        Err(_) => Fate::Ended(now_ns()),
        Ok(()) if probe(&stream).is_ok() => Fate::Lived,
        Ok(()) => Fate::Hung,
    };
    Ok((name, Client::start(host, watch)?))
}

fn keep(mut stream: &TcpStream, activity: Activity, ended: &Receiver<()>) -> io::Result<()> {
    stream.set_read_timeout(Some(TICK))?;
    while ended.try_recv() == Err(TryRecvError::Empty) {
        receive(stream)?;
        if activity == Activity::Sending {
            stream.write_all(&[0; 100])?;
        }
    }
    Ok(())
}

fn probe(mut stream: &TcpStream) -> io::Result<()> {
    stream.write_all(&[PROBE])?;
    let begun = Instant::now();
    while begun.elapsed() < PATIENCE {
        if receive(stream)? {
            return Ok(());
        }
    }
    Err(io::ErrorKind::TimedOut.into())
}

/// Reads for up to a tick. Returns whether a probe's echo came.
fn receive(mut stream: &TcpStream) -> io::Result<bool> {
    let mut buffer = [0; 2048];
    match stream.read(&mut buffer) {
        Ok(0) => Err(io::ErrorKind::UnexpectedEof.into()),
        Ok(length) => Ok(buffer[..length].contains(&PROBE)),
        Err(error) if is_timeout(&error) => Ok(false),
        Err(error) => Err(error),
    }
}

/// Sends a datagram at each tick, always from the same port. Returns the first reply's server too.
pub(super) fn udp_flow(host: &Host, to: SocketAddr) -> Result<(u8, Client<Vec<Request>>)> {
    let open = || -> io::Result<_> {
        let socket = match to {
            SocketAddr::V4(_) => UdpSocket::bind((Ipv4Addr::UNSPECIFIED, 0))?,
            SocketAddr::V6(_) => UdpSocket::bind((Ipv6Addr::UNSPECIFIED, 0))?,
        };
        socket.connect(to)?;
        socket.set_read_timeout(Some(TICK))?;
        let first = (0..50).find_map(|_| exchange(&socket)?.server);
        Ok((socket, first.ok_or(io::ErrorKind::TimedOut)?))
    };
    let (socket, name) = host.enter(open)?.map_err(failed(&format!("a UDP flow to {to}")))?;
    let flow = Client::start(host, move |ended| {
        let mut replies = Vec::new();
        let mut pause = TICK;
        while ended.recv_timeout(pause) == Err(RecvTimeoutError::Timeout) {
            let begun = Instant::now();
            replies.extend(exchange(&socket));
            pause = TICK.saturating_sub(begun.elapsed());
        }
        replies
    })?;
    Ok((name, flow))
}

fn exchange(socket: &UdpSocket) -> Option<Request> {
    socket.send(&now_ns().to_be_bytes()).ok()?;
    let mut reply = [0; 9];
    socket.recv(&mut reply).ok()?;
    let [sent @ .., name] = reply;
    Some(Request { begun_ns: u64::from_be_bytes(sent), ended_ns: now_ns(), server: Some(name) })
}
