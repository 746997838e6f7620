//! Whether the BPF file system outlives this process.
//!
//! A file system and its pins are destroyed with its last mount. If the file system was mounted
//! inside a container, killing the daemon would destroy the fence, but the VIPs would stay bound on
//! the host's network. A container cannot see the host's mounts, so this module uses the file
//! system's age as evidence. Losing the fence does no harm if the network namespace is destroyed
//! together with the container.

use std::fs::{self, Metadata};
use std::os::unix::fs::MetadataExt;
use std::path::Path;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use nix::sys::stat::{major, minor};

use crate::clock::boot_now_ns;

/// `PROC_PID_INIT_INO`: the inode of the host's PID namespace.
const INITIAL_PID_NAMESPACE: u64 = 0xefff_fffc;

/// The unit of a process's start time, `USER_HZ`. File times are no coarser.
const TICK: Duration = Duration::from_millis(10);

/// Limits the walk up the process tree.
const MAX_ANCESTORS: usize = 64;

/// Whether the BPF file system of `directory` outlives this process. True if `/proc` gives no
/// evidence.
pub(crate) fn outlives_this_process(directory: &Path) -> bool {
    let Ok(device) = fs::metadata(directory).map(|entry| entry.dev()) else { return true };
    let signs = [lasts_as_long_as_the_network(device), is_older_than_init(directory, device)];
    signs.into_iter().any(|sign| sign.unwrap_or(true)) || is_mounted_by_outer_ancestor(device)
}

/// Whether PID 1 has mounted the file system, and the network namespace ends with PID 1.
fn lasts_as_long_as_the_network(device: u64) -> Option<bool> {
    let is_machine = namespace("self", "pid")? == INITIAL_PID_NAMESPACE
        || fs::read_to_string("/proc/1/comm").ok()? == "systemd\n";
    Some(has_mounted("1", device)? && (is_machine || !is_network_passed_in()?))
}

/// Whether this container runs in the host's network namespace, or in another namespace that
/// existed before the container.
fn is_network_passed_in() -> Option<bool> {
    // Only the host's network namespace has this sysctl. For any other namespace, use the age of
    // the namespace file, which is as old as the mount that keeps the namespace alive.
    let is_the_hosts = Path::new("/proc/sys/net/core/netdev_max_backlog").exists();
    let kept_since = oldest_time(&fs::metadata("/proc/self/ns/net").ok()?);
    let life = LifeOfInit::read()?;
    Some(is_the_hosts || kept_since + TICK < life.start || kept_since > life.now + TICK)
}

/// Whether the file system is older than PID 1. If so, it was passed into this container.
fn is_older_than_init(directory: &Path, device: u64) -> Option<bool> {
    // Some kernels create `progs.debug` in a new BPF file system, and nothing modifies it later.
    let paths = directory.ancestors().flat_map(|path| [path.to_owned(), path.join("progs.debug")]);
    let entries = paths.filter_map(|path| fs::metadata(path).ok());
    let entries: Vec<_> = entries.filter(|entry| entry.dev() == device).collect();
    let life = LifeOfInit::read()?;
    let mut times = entries.iter().flat_map(|entry| [entry.accessed(), entry.modified()]).flatten();
    Some(times.any(|time| life.excludes(time)))
}

/// What the wall clock may have shown since PID 1 started. It can be set at any moment.
struct LifeOfInit {
    /// By the clock as it is set now.
    start: SystemTime,
    /// By the clock as it was set then. A container mounts `/proc` first.
    proc_mounted: SystemTime,
    now: SystemTime,
}

impl LifeOfInit {
    fn read() -> Option<Self> {
        let proc_mounted = fs::metadata("/proc").ok()?.modified().ok()?;
        Some(Self { start: start_of_init()?, proc_mounted, now: SystemTime::now() })
    }

    /// Whether a file with this time is older than PID 1. Its time is in the future if the clock
    /// was set back since, which proves its age only if that happened before PID 1 started.
    fn excludes(&self, time: SystemTime) -> bool {
        let set_back_at_most = (self.proc_mounted + 2 * TICK).duration_since(self.start);
        time + TICK < self.start.min(self.proc_mounted)
            || set_back_at_most.is_ok_and(|step| time > self.now + step)
    }
}

/// Whether an ancestor process in another network namespace has mounted the file system, as in the
/// demo.
fn is_mounted_by_outer_ancestor(device: u64) -> bool {
    let network = namespace("self", "net");
    let is_outside = |pid: &String| namespace(pid, "net").is_some_and(|id| Some(id) != network);
    let ancestors = std::iter::successors(parent("self"), |pid| parent(pid)).take(MAX_ANCESTORS);
    let mut outside = ancestors.chain(["1".to_owned()]).filter(is_outside);
    outside.any(|pid| has_mounted(&pid, device) == Some(true))
}

fn namespace(pid: &str, kind: &str) -> Option<u64> {
    fs::metadata(format!("/proc/{pid}/ns/{kind}")).ok().map(|link| link.ino())
}

fn has_mounted(pid: &str, device: u64) -> Option<bool> {
    let mounts = fs::read(format!("/proc/{pid}/mountinfo")).ok()?;
    let device = format!("{}:{}", major(device), minor(device));
    let is_listed = String::from_utf8_lossy(&mounts)
        .lines()
        .any(|line| line.split(' ').nth(2) == Some(&device));
    // A process does not list the mounts outside its root directory.
    let shares_mounts =
        namespace(pid, "mnt").is_some_and(|id| namespace("self", "mnt") == Some(id));
    Some(is_listed || shares_mounts)
}

fn parent(pid: &str) -> Option<String> {
    stat_field(pid, 4).filter(|parent| parent != "0")
}

/// The start time of PID 1 by the wall clock, to compare with file times.
fn start_of_init() -> Option<SystemTime> {
    let ticks: u64 = stat_field("1", 22)?.parse().ok()?;
    let after_boot = Duration::from_millis(ticks * u64::from(TICK.subsec_millis()));
    SystemTime::now().checked_sub(Duration::from_nanos(boot_now_ns()).saturating_sub(after_boot))
}

/// A field after the command's name, numbered as in proc_pid_stat(5).
fn stat_field(pid: &str, number: usize) -> Option<String> {
    let stat = fs::read_to_string(format!("/proc/{pid}/stat")).ok()?;
    stat.rsplit_once(") ")?.1.split(' ').nth(number - 3).map(str::to_owned)
}

/// An entry's oldest timestamp. The file system records no creation time, but the entry is at least
/// this old.
fn oldest_time(entry: &Metadata) -> SystemTime {
    [entry.accessed(), entry.modified()].into_iter().flatten().min().unwrap_or(UNIX_EPOCH)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn setting_the_clock_does_not_make_a_containers_own_file_look_older() {
        let at = |seconds| UNIX_EPOCH + Duration::from_secs(seconds);
        let life = |proc_mounted| LifeOfInit { start: at(500), proc_mounted, now: at(510) };
        for mounted in [100, 501, 900] {
            assert!(!life(at(mounted)).excludes(at(mounted + 5)), "{mounted}");
            assert!(!life(at(mounted)).excludes(at(505)), "{mounted}");
        }
        assert!(life(at(501)).excludes(at(490)) && life(at(501)).excludes(at(900)));
    }
}
