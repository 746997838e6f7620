//! A pair's arbiter, on a host of its own.
//!
//! Each store has a script in the source tree, in `jepsen/lab/arbiters`. Its arguments are a step, the
//! arbiter's address, and a directory that all hosts see.
//!
//! | step | host | work |
//! | --- | --- | --- |
//! | `install` | arbiter | prepares the server |
//! | `serve` | arbiter | runs it |
//! | `check` | arbiter | succeeds once it serves |
//! | `connect` | director | installs the credentials, and prints the `[cluster.arbiter]` |
//! | `admit` | arbiter | lets that director in |
//! | `list` | arbiter | prints a line for each record |
//! | `calls` | arbiter | prints the verb of each call so far; only for ssh |
//! | `wipe` | arbiter | deletes the records |

use std::net::Ipv4Addr;
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use nix::sys::signal::kill;

use crate::{Host, LabError, Lan, Process, Program, Result, Scratch, Signal, until};

/// The arbiter's host number in the subnet.
const NTH: u16 = 40;

const START_LIMIT: Duration = Duration::from_secs(90);
const END_LIMIT: Duration = Duration::from_secs(10);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Store {
    /// Debian's OpenSSH with the packaged script, set up by the commands of `docs/reference/arbiter.md`.
    Ssh,
    /// SeaweedFS, which `.ci/setup/programs seaweedfs` installs. It refuses a request without a valid signature.
    S3,
}

impl Store {
    pub fn name(self) -> &'static str {
        match self {
            Store::Ssh => "ssh",
            Store::S3 => "s3",
        }
    }
}

impl std::str::FromStr for Store {
    type Err = LabError;

    fn from_str(text: &str) -> Result<Store> {
        let found = [Store::Ssh, Store::S3].into_iter().find(|store| store.name() == text);
        found.ok_or_else(|| LabError::Argument("the stores are `ssh` and `s3`".to_owned()))
    }
}

/// Dropping it stops the server and removes its files.
#[derive(Debug)]
pub struct Arbiter {
    pub host: Host,
    pub address: Ipv4Addr,
    store: Store,
    server: Mutex<Option<Process>>,
    directory: Scratch,
}

impl Arbiter {
    /// Starts the store on a new host in `lan`, and waits until it serves.
    pub fn start(lan: &Lan, store: Store) -> Result<Arbiter> {
        let host = Host::new("arbiter")?;
        let none = || LabError::Argument("the arbiter has no IPv4 address".to_owned());
        let address = lan.attach(&host, "eth0", NTH)?.v4.ok_or_else(none)?;
        let arbiter =
            Arbiter { host, address, store, server: Mutex::default(), directory: Scratch::new()? };
        arbiter.run(&arbiter.host, "install")?;
        arbiter.start_again().map(|()| arbiter)
    }

    /// Gives a director access, and returns the `[cluster.arbiter]` for its cluster file.
    pub fn connect(&self, director: &Host) -> Result<String> {
        let setting = self.run(director, "connect")?;
        self.run(&self.host, "admit").map(|_| setting)
    }

    /// Kills the server and its sessions. The host then refuses connections.
    pub fn stop(&self) -> Result<()> {
        until("the arbiter to exit", END_LIMIT, || {
            (self.signal(Signal::SIGKILL) == 0).then_some(())
        })?;
        *self.server() = None;
        Ok(())
    }

    /// Starts the stopped server with the records that it had, and waits until it serves.
    pub fn start_again(&self) -> Result<()> {
        let server =
            Program::new("arbiter", "sh").args(self.arguments("serve")).start(&self.host)?;
        let is_serving = until("the arbiter to serve", START_LIMIT, || match server.ended() {
            Some(_) => Some(false),
            None => self.is_serving().then_some(true),
        });
        if !is_serving.unwrap_or(false) {
            let output = server.output().join("\n  ");
            return Err(LabError::Argument(format!("the arbiter does not serve:\n  {output}")));
        }
        *self.server() = Some(server);
        Ok(())
    }

    /// Whether the server answers on its own host.
    pub fn is_serving(&self) -> bool {
        self.run(&self.host, "check").is_ok()
    }

    /// Signals the server and its sessions, and returns their number. Calls that arrive between SIGSTOP
    /// and SIGCONT take effect late.
    pub fn signal(&self, signal: Signal) -> usize {
        // OpenSSH overwrites its environment, by which `Process` would find it.
        self.host.processes().into_iter().filter(|pid| kill(*pid, signal).is_ok()).count()
    }

    /// The names of the records. The server must run.
    pub fn records(&self) -> Result<Vec<String>> {
        Ok(self.run(&self.host, "list")?.lines().map(str::to_owned).collect())
    }

    /// The verb of each call so far. Only [`Store::Ssh`] notes them.
    pub fn calls(&self) -> Result<Vec<String>> {
        Ok(self.run(&self.host, "calls")?.lines().map(str::to_owned).collect())
    }

    /// Deletes all records. The server must run.
    pub fn wipe(&self) -> Result<()> {
        self.run(&self.host, "wipe").map(drop)
    }

    fn run(&self, host: &Host, step: &str) -> Result<String> {
        host.run("sh", &self.arguments(step).each_ref().map(String::as_str))
    }

    fn arguments(&self, step: &str) -> [String; 4] {
        let script = format!("{}/arbiters/{}.sh", env!("CARGO_MANIFEST_DIR"), self.store.name());
        [script, step.to_owned(), self.address.to_string(), self.directory.display().to_string()]
    }

    fn server(&self) -> MutexGuard<'_, Option<Process>> {
        self.server.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Drop for Arbiter {
    fn drop(&mut self) {
        // What survives is killed with the host.
        let _ = self.stop();
    }
}
