//! Reads the CPU and memory use of processes from /proc.

use std::collections::BTreeMap;

use leasehold_lab::{LabError, Process, Result, now_ns};

/// The kernel's unit of CPU time in /proc, on every architecture that Linux has today.
const TICKS_PER_SECOND: f64 = 100.0;

/// The CPU time that a program and its descendants have used, up to an instant.
#[derive(Clone, Debug)]
pub(super) struct Meter {
    at_ns: u64,
    ticks: BTreeMap<i32, u64>,
}

impl Meter {
    pub(super) fn start(process: &Process) -> Meter {
        // Take the time after listing the processes, which is slower than reading their counters.
        let (tree, at_ns) = (process.tree(), now_ns());
        // If a process exits meanwhile, the kernel adds its CPU time to the parent's counters.
        let read_ticks = |pid| Some((pid, ticks_with_ended(pid).ok()?));
        Meter { at_ns, ticks: tree.into_iter().filter_map(read_ticks).collect() }
    }

    /// Percent of one CPU used since the start, including scripts that have exited.
    pub(super) fn cpu_percent(&self, process: &Process) -> f64 {
        let now = Meter::start(process);
        100.0 * self.seconds_until(&now) / ((now.at_ns - self.at_ns) as f64 / 1e9)
    }

    /// Seconds of CPU time since the start, including children that have exited.
    pub(super) fn cpu_seconds(&self, process: &Process) -> f64 {
        self.seconds_until(&Meter::start(process))
    }

    fn seconds_until(&self, now: &Meter) -> f64 {
        let used = |(pid, ticks): (&i32, &u64)| {
            ticks.saturating_sub(self.ticks.get(pid).copied().unwrap_or(0))
        };
        now.ticks.iter().map(used).sum::<u64>() as f64 / TICKS_PER_SECOND
    }
}

/// How often the threads of a program and its descendants have gone to sleep.
pub(super) fn tree_wake_ups(process: &Process) -> u64 {
    let threads = |pid| std::fs::read_dir(format!("/proc/{pid}/task")).into_iter().flatten();
    let count = |thread: std::fs::DirEntry| {
        let status = std::fs::read_to_string(thread.path().join("status")).ok()?;
        let line = status.lines().find_map(|line| line.strip_prefix("voluntary_ctxt_switches:"));
        line?.trim().parse::<u64>().ok()
    };
    process.tree().into_iter().flat_map(threads).flatten().filter_map(count).sum()
}

/// The CPU time of those threads of a process whose names begin with `prefix`.
pub(super) fn thread_cpu_ns(pid: i32, prefix: &str) -> u64 {
    let used = |thread: std::fs::DirEntry| {
        let read = |file| std::fs::read_to_string(thread.path().join(file)).ok();
        read("comm").filter(|name| name.starts_with(prefix))?;
        read("schedstat")?.split(' ').next()?.parse::<u64>().ok()
    };
    let threads = std::fs::read_dir(format!("/proc/{pid}/task")).into_iter().flatten();
    threads.flatten().filter_map(used).sum()
}

/// The resident memory of a program and its descendants.
pub(super) fn tree_rss_mib(process: &Process) -> f64 {
    process.tree().into_iter().filter_map(|pid| rss_mib(pid).ok()).sum()
}

/// The open descriptors of a program and its descendants.
pub(super) fn tree_descriptors(process: &Process) -> usize {
    let of = |pid: i32| std::fs::read_dir(format!("/proc/{pid}/fd")).map_or(0, Iterator::count);
    process.tree().into_iter().map(of).sum()
}

/// User and system time of a process, in ticks of 10 ms (proc(5), fields 14 and 15).
pub(super) fn ticks(pid: i32) -> Result<u64> {
    Ok(times(pid)?[..2].iter().sum())
}

/// Like [`ticks`], plus the time of the children that have exited (fields 16 and 17).
fn ticks_with_ended(pid: i32) -> Result<u64> {
    Ok(times(pid)?.iter().sum())
}

fn times(pid: i32) -> Result<[u64; 4]> {
    let path = format!("/proc/{pid}/stat");
    let text = std::fs::read_to_string(&path)
        .map_err(|error| LabError::Argument(format!("{path}: {error}")))?;
    let after_name = text.rsplit(')').next().unwrap_or_default();
    let fields: Vec<&str> = after_name.split_whitespace().collect();
    let field = |nth: usize| fields.get(nth).and_then(|word| word.parse::<u64>().ok()).unwrap_or(0);
    Ok([field(11), field(12), field(13), field(14)])
}

pub(super) fn rss_mib(pid: i32) -> Result<f64> {
    memory_mib(pid, "VmRSS:")
}

pub(super) fn anonymous_mib(pid: i32) -> Result<f64> {
    memory_mib(pid, "RssAnon:")
}

/// The peak resident memory of a process.
pub(super) fn peak_mib(pid: i32) -> Result<f64> {
    memory_mib(pid, "VmHWM:")
}

fn memory_mib(pid: i32, field: &str) -> Result<f64> {
    let path = format!("/proc/{pid}/status");
    let text = std::fs::read_to_string(&path)
        .map_err(|error| LabError::Argument(format!("{path}: {error}")))?;
    let line = text.lines().find_map(|line| line.strip_prefix(field));
    let kib =
        line.and_then(|rest| rest.split_whitespace().next()).and_then(|n| n.parse::<f64>().ok());
    kib.map(|kib| kib / 1024.0)
        .ok_or_else(|| LabError::Argument(format!("{path} has no `{field}` line")))
}
