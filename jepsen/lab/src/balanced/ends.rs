//! The ends of many connections, which check every byte. They are processes, since one process may open
//! only so many.

use std::fmt;
use std::net::SocketAddr;
use std::time::Duration;

use crate::cluster::SOON;
use crate::{Host, Process, Program, Result, Signal, nanos, now_ns, until};

/// The most connections with which one client process of a site begins.
pub const COUNT_MAX: usize = 10_000;

/// The kinds of connection: one is idle and then sends, one talks, one downloads, and one waits for a
/// reply. The last is a UDP flow that talks.
const KINDS: &str = "itdwu";

/// The remaining connections hang if none has had an exchange or an error for this long.
const HANGS_AFTER: Duration = Duration::from_secs(10);

fn start(host: &Host, role: &str, arguments: &[&dyn fmt::Display]) -> Result<Process> {
    let program = Program::new(role, "/usr/bin/python3");
    let program = program.args(["-ISc", include_str!("ends.py"), role]);
    program.args(arguments.iter().map(ToString::to_string)).start(host)
}

#[derive(Debug)]
pub struct Server(Process);

impl Server {
    /// Listens on every address of `host`, by TCP and UDP. The servers of one service differ in
    /// `number`, from 0 to 9.
    pub fn start(host: &Host, number: usize, port: u16) -> Result<Server> {
        let process = start(host, "serve", &[&number, &port])?;
        process.wait_for_line("ready", SOON).map(|_| Server(process))
    }

    /// Sends what the waiting and the downloading clients wait for.
    fn reply(&self) -> Result<()> {
        self.0.kill(Signal::SIGUSR1)
    }

    pub fn close_all(&self) -> Result<()> {
        let count = || self.0.output().len();
        let before = count();
        self.0.kill(Signal::SIGUSR2)?;
        until("a server to close its connections", SOON, || (count() > before).then_some(()))
    }
}

/// The connections to one service.
#[derive(Clone, Copy, Debug)]
pub struct Load {
    count: usize,
    kinds: &'static str,
    per_second: u32,
}

impl Load {
    pub fn idle(count: usize) -> Load {
        Load { count, kinds: "i", per_second: 0 }
    }

    /// A quarter of each kind of TCP connection.
    pub fn mixed(count: usize) -> Load {
        Load { count, kinds: &KINDS[..4], per_second: 0 }
    }

    /// A fifth of each kind.
    pub fn with_udp(count: usize) -> Load {
        Load { count, kinds: KINDS, per_second: 0 }
    }

    /// Goes on to open up to 2,000 more connections, until the fault.
    pub fn growing(self, per_second: u32) -> Load {
        Load { per_second, ..self }
    }
}

#[derive(Debug)]
pub struct Clients(Process);

impl Clients {
    /// Begins to open connections, from consecutive ports.
    pub fn start(host: &Host, to: SocketAddr, first_port: u16, load: Load) -> Result<Clients> {
        let Load { count, kinds, per_second } = load;
        let arguments: [&dyn fmt::Display; 6] =
            [&to.ip(), &to.port(), &first_port, &count, &kinds, &per_second];
        start(host, "connect", &arguments).map(Clients)
    }

    pub fn wait_until_open(&self) -> Result<()> {
        self.0.wait_for_line("ready", 6 * SOON).map(drop)
    }

    pub(super) fn stop_opening(&self) -> Result<()> {
        self.0.kill(Signal::SIGUSR2)
    }

    /// Makes the idle and the talking clients send. The others do so when they have the server's reply.
    fn send(&self) -> Result<()> {
        self.0.kill(Signal::SIGUSR1)
    }

    pub fn fates(&self) -> Fates {
        let mut fates = Fates::default();
        for line in self.0.output() {
            fates.add(&line);
        }
        fates
    }
}

/// What has become of a client's connections so far.
#[derive(Clone, Debug, Default)]
pub struct Fates {
    /// In the order of [`Fates::KINDS`].
    pub by_kind: [Counts; 5],
    /// When connections got an error, within 20 ms.
    pub errors_ns: Vec<u64>,
    /// When the oldest connection was opened that has not lived.
    pub oldest_lost_ns: Option<u64>,
    /// That connection's own port, or 0.
    pub oldest_lost_port: u16,
    /// The longest that an answer, or a piece of a download, has taken by TCP.
    pub stall_ns: u64,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Counts {
    pub opened: usize,
    /// Those that have had an exchange with their first server after the fault.
    pub lived: usize,
    /// Those that have had an error or the end of the stream, and UDP flows that have changed servers.
    pub told: usize,
    /// Those that have had a wrong byte.
    pub wrong: usize,
}

impl Fates {
    pub const KINDS: [&str; 5] = ["idle", "talking", "downloading", "waiting", "UDP"];

    fn add(&mut self, line: &str) -> Option<()> {
        match *Vec::from_iter(line.split(' ')) {
            ["oldest", at_ns] => self.oldest_lost_ns = at_ns.parse().ok().filter(|it| *it > 0),
            ["port", port] => self.oldest_lost_port = port.parse().ok()?,
            ["stall", span_ns] => self.stall_ns = span_ns.parse().ok()?,
            [event, kind, count, at_ns] => {
                let counts = &mut self.by_kind[KINDS.find(kind)?];
                let count: usize = count.parse().ok()?;
                match event {
                    "opened" => counts.opened += count,
                    "lived" => counts.lived += count,
                    "wrong" => counts.wrong += count,
                    "told" => {
                        counts.told += count;
                        self.errors_ns.push(at_ns.parse().ok()?);
                    }
                    _ => return None,
                }
            }
            _ => return None,
        }
        Some(())
    }

    pub fn total(&self) -> Counts {
        let sum = |field: fn(&Counts) -> usize| self.by_kind.iter().map(field).sum();
        Counts {
            opened: sum(|counts| counts.opened),
            lived: sum(|counts| counts.lived),
            told: sum(|counts| counts.told),
            wrong: sum(|counts| counts.wrong),
        }
    }
}

impl Counts {
    pub fn all_live(count: usize) -> Counts {
        Counts { opened: count, lived: count, ..Counts::default() }
    }

    pub fn hung(self) -> usize {
        self.opened - self.lived - self.told - self.wrong
    }
}

/// The servers reply, and every client sends. Returns each set's fates.
pub fn exchange(servers: &[Server], clients: &[Clients]) -> Result<Vec<Fates>> {
    clients.iter().try_for_each(Clients::send)?;
    servers.iter().try_for_each(Server::reply)?;
    Ok(watch(clients, HANGS_AFTER))
}

/// Each set's fates, as soon as no connection hangs, or when none has changed for `limit`.
pub fn watch(clients: &[Clients], limit: Duration) -> Vec<Fates> {
    let mut hung_before = 0;
    let mut end_ns = 0;
    loop {
        let all = Vec::from_iter(clients.iter().map(Clients::fates));
        let hung: usize = all.iter().map(|fates| fates.total().hung()).sum();
        if std::mem::replace(&mut hung_before, hung) != hung {
            end_ns = now_ns() + nanos(limit);
        }
        if hung == 0 || now_ns() >= end_ns {
            return all;
        }
        std::thread::sleep(Duration::from_millis(500));
    }
}
