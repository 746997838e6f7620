//! Memory pressure within a cgroup, so that the rest of the machine is not affected.

use std::fs::{self, File};
use std::path::{Path, PathBuf};
use std::time::Duration;

use leasehold_lab::{Process, Program, Result, Scratch};

use super::{failed, number_after, require, wait_out};

const LIMIT_MIB: u64 = 96;
/// The readers' buffers take two thirds of the limit, and their page cache competes for the rest.
const READERS: usize = 4;
const READER: &str = r#"echo $$ >"$1/cgroup.procs" && exec dd if="$2" of=/dev/null bs=16M"#;

/// A memory cgroup. Dropping it moves its processes to its parent, and removes it.
struct Cgroup {
    path: PathBuf,
    /// The label in `memory.stat` of the pages that were taken from the group.
    reclaimed: &'static str,
}

impl Cgroup {
    fn new() -> Result<Self> {
        let own = fs::read_to_string("/proc/self/cgroup").map_err(failed("reading the cgroups"))?;
        let (parent, limit, reclaimed) =
            match own.lines().find_map(|line| line.split_once(":memory:")) {
                Some((_, path)) => {
                    (format!("/sys/fs/cgroup/memory{path}"), "memory.limit_in_bytes", "pgpgout ")
                }
                // In version 2, only the root may have both processes and children with limits.
                None => ("/sys/fs/cgroup".to_owned(), "memory.max", "pgsteal "),
            };
        let path = Path::new(&parent).join(format!("leasehold-bench-{}", std::process::id()));
        fs::create_dir(&path).map_err(failed("creating a memory cgroup"))?;
        let cgroup = Self { path, reclaimed };
        cgroup.write(limit, &format!("{LIMIT_MIB}M")).map(|()| cgroup)
    }

    fn read(&self, file: &str) -> Result<String> {
        fs::read_to_string(self.path.join(file)).map_err(failed(file))
    }

    fn write(&self, file: &str, text: &str) -> Result<()> {
        fs::write(self.path.join(file), text).map_err(failed(file))
    }
}

impl Drop for Cgroup {
    fn drop(&mut self) {
        for pid in self.read("cgroup.procs").unwrap_or_default().lines() {
            // The process may have exited.
            let _ = self.write("../cgroup.procs", pid);
        }
        let _ = fs::remove_dir(&self.path);
    }
}

/// Keeps `daemons` in a cgroup at its limit for `span`, so that their allocations must reclaim
/// memory first. Returns a description of the load.
pub(super) fn exhaust(daemons: [&Process; 2], span: Duration) -> Result<String> {
    let (cgroup, directory) = (Cgroup::new()?, Scratch::new()?);
    for pid in daemons.into_iter().flat_map(Process::tree) {
        cgroup.write("cgroup.procs", &pid.to_string())?;
    }
    let start_reader = |nth: usize| {
        let path = directory.join(nth.to_string());
        File::create(&path)
            .and_then(|file| file.set_len(1 << 42))
            .map_err(failed("creating a sparse file"))?;
        let program = Program::new("reader", "/bin/sh").args(["-c", READER, "sh"]);
        program.arg(&cgroup.path).arg(path).start(daemons[0].host())
    };
    let readers = (0..READERS).map(start_reader).collect::<Result<Vec<_>>>()?;
    wait_out(span)?;
    let rate = number_after(&cgroup.read("memory.stat")?, cgroup.reclaimed)? / span.as_secs();
    let has_lasted = readers.iter().all(|reader| reader.ended().is_none());
    readers.iter().try_for_each(Process::kill_tree)?;
    let applied =
        format!("memory at its limit of {LIMIT_MIB} MiB: {rate} pages reclaimed a second");
    require(has_lasted && rate >= 1000, applied)
}
