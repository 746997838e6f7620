//! The record of a run, as written by its clients, its nemesis and its observer.
//!
//! A history is a list of [`Op`]s in time order. All hosts of a run are namespaces of one kernel,
//! so they share CLOCK_BOOTTIME.
//!
//! An operation is an `invoke` and at most one completion by the same process. `ok` means that it
//! happened, and `fail` that it certainly did not. `info` means that it may have happened, or may
//! still happen, so it is always a safe choice. After an `info` the process is retired, and its
//! client continues under [a new number](Recorder::fresh_process).
//!
//! A run also records the observed packets and the members' lease reports ([`Observations`]), the
//! test setup ([`Setup`]), and the final state ([`Final`]).

mod edn;
mod fault;
mod folder;
mod lines;
mod observations;
mod real_servers;
mod recorder;
mod setup;
mod streams;
#[cfg(test)]
mod tests;
mod way_out;

use std::fmt;
use std::net::IpAddr;

use serde::{Deserialize, Serialize};

pub use edn::to_edn;
pub use fault::{Direction, Effect, Fault, Fork, Outcome};
pub use folder::{Folder, FolderError};
pub use lines::{LineError, from_lines, to_lines};
pub use observations::{Fact, LeaseEvent, LeaseReport, Observations, Source, StateReport};
pub use real_servers::{Fate, RealServerFault, RealServerTrial, Requests, UdpReply};
pub use recorder::{HistoryFull, Recorder};
pub use setup::{
    Config, Director, FenceEntry, Final, Kernel, Limits, Member, Planned, Precision,
    RecordedOutage, Setup,
};
pub use streams::{StreamCase, StreamTrial};
pub use way_out::{Remedy, WayOut};

/// Nanoseconds of CLOCK_BOOTTIME, as returned by `leasehold_lab::now_ns`.
pub type Nanos = u64;

/// The index of the log entry that activated a configuration.
pub type Revision = u64;

/// One line of a history.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Op {
    /// The position in the history, counted from 0 without gaps.
    pub index: u64,
    pub time_ns: Nanos,
    pub process: Process,
    pub kind: Kind,
    #[serde(flatten)]
    pub f: F,
    /// Why the operation failed, or is in doubt.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub error: Option<String>,
}

/// A sequential actor in the history.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(into = "ProcessText", try_from = "ProcessText")]
pub enum Process {
    /// A client's process number. The number is retired after an operation in doubt.
    Client(u64),
    /// The fault injector. Its faults may overlap; each is identified by its number.
    Nemesis,
}

/// Whether an entry is an invocation or a completion, and with what result.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Kind {
    /// The operation began.
    Invoke,
    /// The operation took effect between its invocation and now.
    Ok,
    /// The operation certainly did not take effect, and never will.
    Fail,
    /// The operation may have taken effect, or may still do so. For the nemesis, `Info` means that
    /// the operation has finished; the result is in `Fault::outcome`.
    Info,
}

/// An operation and its arguments (`:f` in Jepsen). The invocation holds the request. The
/// completion repeats it, and adds the reply.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(tag = "f", content = "value", rename_all = "kebab-case")]
pub enum F {
    /// `export --json`.
    Read(Read),
    /// An unconditional `apply`.
    Write(Write),
    /// `apply --if-revision`.
    Cas(Cas),
    /// The wait of a change for its confirmation; the change itself is a `Cas`. `ok` means that it
    /// was confirmed, and `fail` that nobody tried to confirm it.
    Provisional(Provisional),
    /// One request through a VIP.
    Get(Get),
    /// An operator command other than a read or write: `move`, `drain`, `member promote`.
    Command(Command),
    /// A fault begins.
    Start(Fault),
    /// A fault is healed. The id is the same as in the fault's `Start`.
    Stop(Fault),
    /// The set of voters, recorded at the start of a run, and before and after each membership
    /// change.
    Voters(Voters),
}

/// A version of the configuration. The workload writes a number into each document to identify the
/// content. The number is 0 before the first write.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Version {
    pub revision: Revision,
    pub value: u64,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Read {
    /// For a `--local` read, the member that was read. That member's applied state may be behind.
    /// `None` for a read of the cluster's current configuration.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub local: Option<String>,
    /// The version that the read returned.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub found: Option<Version>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Write {
    pub value: u64,
    /// The reply: the revision that has this document. Writing the current document again creates
    /// no new revision.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub revision: Option<Revision>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Cas {
    pub if_revision: Revision,
    pub value: u64,
    /// The reply: for `ok` the new revision, for `fail` the revision that was current instead.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub revision: Option<Revision>,
}

/// A change that is made with `apply --confirm-within`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Provisional {
    /// The version that the change replaces.
    pub earlier: Version,
    pub value: u64,
    pub within_ns: Nanos,
    /// In the completion: the version that directly follows the change, if that was seen.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub successor: Option<Version>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Get {
    pub vip: IpAddr,
    /// The reply: the name of the server that handled the request, or a digest.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub by: Option<String>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Command {
    pub words: Vec<String>,
    /// The member that the command was sent to.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub node: Option<String>,
}

/// A change of voters. `invoke` is recorded before the request, and `ok` once the change is known
/// to have taken effect.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Voters {
    pub voters: Vec<String>,
}

impl F {
    /// The operation's name in Jepsen's format.
    #[must_use]
    pub fn name(&self) -> &'static str {
        match self {
            F::Read(_) => "read",
            F::Write(_) => "write",
            F::Cas(_) => "cas",
            F::Provisional(_) => "provisional",
            F::Get(_) => "get",
            F::Command(_) => "command",
            F::Start(_) => "start",
            F::Stop(_) => "stop",
            F::Voters(_) => "voters",
        }
    }
}

impl fmt::Display for Process {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Process::Client(number) => write!(f, "{number}"),
            Process::Nemesis => f.write_str("nemesis"),
        }
    }
}

impl Kind {
    /// The type's name in Jepsen's format.
    #[must_use]
    pub fn name(self) -> &'static str {
        match self {
            Kind::Invoke => "invoke",
            Kind::Ok => "ok",
            Kind::Fail => "fail",
            Kind::Info => "info",
        }
    }
}

/// The JSON form of a process: a number or a string, as in Jepsen.
#[derive(Serialize, Deserialize)]
#[serde(untagged)]
enum ProcessText {
    Number(u64),
    Word(String),
}

impl From<Process> for ProcessText {
    fn from(process: Process) -> ProcessText {
        match process {
            Process::Client(number) => ProcessText::Number(number),
            Process::Nemesis => ProcessText::Word(process.to_string()),
        }
    }
}

impl TryFrom<ProcessText> for Process {
    type Error = String;

    fn try_from(text: ProcessText) -> Result<Process, String> {
        match text {
            ProcessText::Number(number) => Ok(Process::Client(number)),
            ProcessText::Word(word) if word == "nemesis" => Ok(Process::Nemesis),
            ProcessText::Word(word) => {
                Err(format!("`{word}` is not a valid process; expected a number or `nemesis`"))
            }
        }
    }
}
