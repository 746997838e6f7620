//! Counts the running processes that match each tracked process name, from /proc.
//!
//! Counts always come from a full scan of /proc. A relevant process event (`events`) triggers a
//! scan. A scan also runs every second, in case events are missed or not available.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::io::Read;
use std::sync::Arc;
use std::time::Duration;

use leasehold_dataplane::connections::usage::lacks_descriptors;
use leasehold_node_core::host::tracking::ProcessName;
use tokio::sync::mpsc;
use tokio::time::{Instant, sleep_until};

use super::Observed;
use super::events::{Event, Events};

const RESCAN: Duration = Duration::from_secs(1);

/// The minimum time between two scans, however many events there are.
const SCAN_AFTER: Duration = Duration::from_millis(20);

/// The most bytes to read of a command line.
const COMMAND_MAX: u64 = 64 * 1024;

pub(super) type Names = BTreeMap<String, ProcessName>;
type Counts = BTreeMap<String, u32>;

/// Sends the process counts, at once and on every change.
pub(super) async fn watch(task: u64, names: Names, sender: mpsc::Sender<Observed>) {
    let names = Arc::new(names);
    let mut events = Events::open();
    let mut known: Option<Counts> = None;
    // Pids for the next scan to skip: an exit event arrives before /proc shows the exit.
    let mut ended = BTreeSet::new();
    loop {
        let begun = Instant::now();
        let all = names.clone();
        let without = std::mem::take(&mut ended);
        // Reading the command line of a process that hangs in the kernel may hang too.
        let scanned = tokio::task::spawn_blocking(move || scan(&all, &without)).await;
        let Ok((counts, pids)) = scanned else { return };
        // Without descriptors, a scan misses processes.
        if known.as_ref() != Some(&counts) && !lacks_descriptors() {
            known = Some(counts.clone());
            if sender.send(Observed::Processes { task, counts }).await.is_err() {
                return;
            }
        }
        let concerns = async {
            loop {
                let event = events.next().await;
                let concerns = match event {
                    Event::Forked { parent } => pids.contains(&parent),
                    Event::Ended { pid } => pids.contains(&pid) && ended.insert(pid),
                    Event::Renamed { pid } => pids.contains(&pid) || matches_any(pid, &names),
                    Event::Lost => true,
                };
                if concerns {
                    return;
                }
            }
        };
        if tokio::time::timeout_at(begun + RESCAN, concerns).await.is_ok() {
            sleep_until(begun + SCAN_AFTER).await;
        }
    }
}

/// The count for each tracked name, and the pids that matched.
pub(super) fn scan(names: &Names, without: &BTreeSet<u32>) -> (Counts, BTreeSet<u32>) {
    let mut counts: Counts = names.keys().map(|name| (name.clone(), 0)).collect();
    let mut pids = BTreeSet::new();
    let full = names.values().any(ProcessName::is_full);
    for pid in all_pids().filter(|pid| !without.contains(pid)) {
        let Some((comm, command)) = read_process(pid, full) else { continue };
        for (name, wanted) in names {
            if wanted.matches(&comm, &command) {
                *counts.entry(name.clone()).or_default() += 1;
                pids.insert(pid);
            }
        }
    }
    (counts, pids)
}

/// The running processes with this name in this network namespace.
pub fn processes_named(name: &str) -> impl Iterator<Item = u32> {
    let own = fs::read_link("/proc/self/ns/net").ok();
    let named = all_pids().filter(|pid| is_named(*pid, name));
    named.filter(move |pid| fs::read_link(format!("/proc/{pid}/ns/net")).ok() == own)
}

/// Whether a keepalived runs in this network namespace.
pub(crate) fn keepalived_runs() -> bool {
    processes_named("keepalived").next().is_some()
}

pub(crate) fn is_named(pid: u32, name: &str) -> bool {
    read_process(pid, false).is_some_and(|(comm, _)| comm == name.as_bytes())
}

pub(crate) fn all_pids() -> impl Iterator<Item = u32> {
    let entries = fs::read_dir("/proc").into_iter().flatten().flatten();
    entries.filter_map(|entry| entry.file_name().to_str()?.parse().ok())
}

fn matches_any(pid: u32, names: &Names) -> bool {
    // Reading a command line may block. So if any tracked name is matched against the command line,
    // request a scan instead of reading it here.
    if names.values().any(ProcessName::is_full) {
        return true;
    }
    read_process(pid, false)
        .is_some_and(|(comm, _)| names.values().any(|name| name.matches(&comm, &[])))
}

/// A process's name (comm), and its command line if `full`. `None` if it is gone or a zombie.
fn read_process(pid: u32, full: bool) -> Option<(Vec<u8>, Vec<u8>)> {
    let stat = fs::read(format!("/proc/{pid}/stat")).ok()?;
    let (comm, state) = parse(&stat)?;
    if matches!(state, b'Z' | b'X') {
        return None;
    }
    let mut command = Vec::new();
    if full {
        let file = fs::File::open(format!("/proc/{pid}/cmdline")).ok()?;
        file.take(COMMAND_MAX).read_to_end(&mut command).ok()?;
    }
    Some((comm.to_vec(), command))
}

/// Parses the name and state from `PID (NAME) STATE ...`. The name may contain spaces and
/// parentheses.
fn parse(stat: &[u8]) -> Option<(&[u8], u8)> {
    let open = stat.iter().position(|byte| *byte == b'(')?;
    let close = stat.iter().rposition(|byte| *byte == b')')?;
    Some((stat.get(open + 1..close)?, *stat.get(close + 2)?))
}
