//! The ends of many TCP connections. They are processes, since one process may open only so many.

use std::fmt;
use std::net::SocketAddr;

use crate::cluster::SOON;
use crate::{Host, Process, Program, Result, Signal};

/// The most connections with which one client process of a site begins.
pub const COUNT_MAX: usize = 10_000;

/// The kinds of connection: one waits for a reply, one downloads, and one is idle and then sends.
const KINDS: &str = "wdi";

fn start(host: &Host, role: &str, arguments: &[&dyn fmt::Display]) -> Result<Process> {
    let program = Program::new(role, "/usr/bin/python3");
    let program = program.args(["-ISc", include_str!("ends.py"), role]);
    program.args(arguments.iter().map(ToString::to_string)).start(host)
}

#[derive(Debug)]
pub struct Server(Process);

impl Server {
    /// Listens on every address of `host`. The servers of one service differ in `number`, from 0 to 9.
    pub fn start(host: &Host, number: usize, port: u16) -> Result<Server> {
        let process = start(host, "serve", &[&number, &port])?;
        process.wait_for_line("ready", SOON).map(|_| Server(process))
    }

    /// Sends what the waiting and the downloading clients wait for.
    pub(super) fn reply(&self) -> Result<()> {
        self.0.kill(Signal::SIGUSR1)
    }

    pub(super) fn close_all(&self) -> Result<()> {
        self.0.kill(Signal::SIGUSR2)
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

    /// A third of each kind.
    pub fn mixed(count: usize) -> Load {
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

    /// Makes the idle clients send. The others do so when they have the server's reply.
    pub(super) fn send(&self) -> Result<()> {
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
    /// Of those that wait, that download, and that are idle.
    pub by_kind: [Counts; 3],
    /// When connections got an error, within 20 ms.
    pub errors_ns: Vec<u64>,
    /// When the last connection was opened.
    pub newest_ns: u64,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Counts {
    pub opened: usize,
    /// Those that have had an exchange with their first server after the fault.
    pub lived: usize,
    /// Those that have had an error, or the end of the stream.
    pub told: usize,
}

impl Fates {
    fn add(&mut self, line: &str) -> Option<()> {
        let [event, kind, count, at_ns] = *Vec::from_iter(line.split(' ')) else { return None };
        let counts = &mut self.by_kind[KINDS.find(kind)?];
        let count: usize = count.parse().ok()?;
        match event {
            "opened" => {
                counts.opened += count;
                self.newest_ns = at_ns.parse().ok()?;
            }
            "lived" => counts.lived += count,
            "told" => {
                counts.told += count;
                self.errors_ns.push(at_ns.parse().ok()?);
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
        }
    }
}

impl Counts {
    pub fn hung(self) -> usize {
        self.opened - self.lived - self.told
    }
}

impl fmt::Display for Counts {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} / {} / {}", self.lived, self.told, self.hung())
    }
}

/// Sends `count` bare ACKs that belong to no connection, from consecutive ports, by IPv4.
pub(super) fn send_acks(host: &Host, to: SocketAddr, first_port: u16, count: u16) -> Result<()> {
    let process = start(host, "send_acks", &[&to.ip(), &to.port(), &first_port, &count])?;
    process.wait_for_line("ready", SOON).map(drop)
}
