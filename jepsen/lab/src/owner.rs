//! Identifies the test process that owns a resource, so that a later run can check whether that
//! process is alive.
//!
//! A pid can be reused, so the owner's tag combines the pid with the process's start time. The tag
//! is part of every namespace's name. The tag is also in an environment variable, the cookie. Every
//! started program and its children inherit the cookie, so orphaned processes can be found too.

use std::fs;
use std::path::PathBuf;
use std::sync::OnceLock;
use std::sync::atomic::{AtomicU32, Ordering};

/// The environment variable that marks a process as started by the lab.
pub(crate) const COOKIE: &str = "LEASEHOLD_LAB";

/// The directory where each test process records its BPF pins.
pub(crate) const PIN_RECORDS: &str = "/run/leasehold-lab";

/// A test process.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Owner {
    pid: u32,
    started: u64,
}

impl Owner {
    /// The current process.
    pub(crate) fn this() -> Owner {
        static THIS: OnceLock<Owner> = OnceLock::new();
        *THIS.get_or_init(|| {
            let pid = std::process::id();
            let started = start_time(pid).expect("/proc/self/stat is readable on any Linux");
            Owner { pid, started }
        })
    }

    pub(crate) fn tag(self) -> String {
        format!("{}-{}", self.pid, self.started)
    }

    /// Parses the tag at the start of `text`, and also returns the rest of the text.
    pub(crate) fn parse(text: &str) -> Option<(Owner, &str)> {
        let (pid, rest) = text.split_once('-')?;
        let end = rest.find(|c: char| !c.is_ascii_digit()).unwrap_or(rest.len());
        let (started, rest) = rest.split_at(end);
        Some((Owner { pid: pid.parse().ok()?, started: started.parse().ok()? }, rest))
    }

    pub(crate) fn is_alive(self) -> bool {
        start_time(self.pid) == Some(self.started)
    }

    pub(crate) fn pin_record_path(self) -> PathBuf {
        PathBuf::from(PIN_RECORDS).join(format!("{}.pins", self.tag()))
    }
}

/// A number that is unique within this process.
pub(crate) fn next_number() -> u32 {
    static NEXT: AtomicU32 = AtomicU32::new(1);
    NEXT.fetch_add(1, Ordering::Relaxed)
}

/// A process and its state, from `/proc/PID/stat`.
#[derive(Clone, Debug)]
pub(crate) struct ProcessState {
    pub(crate) pid: i32,
    /// The kernel's one-letter state: `T` is stopped, `Z` is a zombie.
    pub(crate) state: char,
}

/// Every live process whose cookie starts with `prefix`.
pub(crate) fn marked(prefix: &str) -> Vec<ProcessState> {
    let Ok(entries) = fs::read_dir("/proc") else { return Vec::new() };
    entries
        .flatten()
        .filter_map(|entry| entry.file_name().to_str()?.parse().ok())
        .filter(|pid| cookie(*pid).is_some_and(|cookie| cookie.starts_with(prefix)))
        .filter_map(alive)
        .filter(|process| process.state != 'Z')
        .collect()
}

/// The value of [`COOKIE`] in a process's environment.
pub(crate) fn cookie(pid: i32) -> Option<String> {
    let environment = fs::read(format!("/proc/{pid}/environ")).ok()?;
    environment.split(|byte| *byte == 0).find_map(|entry| {
        let value = std::str::from_utf8(entry).ok()?.strip_prefix(COOKIE)?;
        value.strip_prefix('=').map(str::to_owned)
    })
}

pub(crate) fn alive(pid: i32) -> Option<ProcessState> {
    let fields = stat_fields(pid.try_into().ok()?)?;
    let state = fields.trim_start().chars().next()?;
    Some(ProcessState { pid, state })
}

/// Whether every thread of the process has exited, so that its files are closed. A process is shown as
/// a zombie as soon as its first thread has exited.
pub(crate) fn has_ended(pid: i32) -> bool {
    let Some(fields) = pid.try_into().ok().and_then(stat_fields) else { return true };
    let field = |nth| fields.split_ascii_whitespace().nth(nth);
    let (state, threads) = (field(0), field(17));
    state == Some("Z") && threads == Some("1")
}

fn start_time(pid: u32) -> Option<u64> {
    stat_fields(pid)?.split_ascii_whitespace().nth(19)?.parse().ok()
}

/// The fields of `/proc/PID/stat` after the program's name. The name may contain spaces and
/// brackets.
fn stat_fields(pid: u32) -> Option<String> {
    let stat = fs::read_to_string(format!("/proc/{pid}/stat")).ok()?;
    Some(stat.rsplit_once(')')?.1.to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_tag_is_read_back() {
        let owner = Owner::this();
        let name = format!("{}-3-ds1", owner.tag());
        assert_eq!(Owner::parse(&name), Some((owner, "-3-ds1")));
        assert!(owner.is_alive());
    }

    #[test]
    fn a_pid_that_was_reused_is_not_its_former_owner() {
        let owner = Owner { started: Owner::this().started + 1, ..Owner::this() };
        assert!(!owner.is_alive());
    }
}
