//! A virtual machine that runs Debian's 6.1 kernel.
//!
//! Tests use the VM for features that the host's kernel lacks (IPVS, tunnels, netem), and to run on
//! an older kernel. Its root file system is the host's, read-only under a temporary overlay, so the
//! host's programs run unchanged. The VM has one CPU. System calls and process creation take about
//! ten times longer, and timeouts must allow for that.

mod kernel;
mod machine;

use std::fs::{self, Permissions};
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::time::Duration;

use crate::owner::{Owner, next_number};
use crate::wait::INSIDE;
use crate::{LabError, Result};

pub use kernel::{Kernel, qemu_arguments};

/// A program to run in the VM, with its memory and time limits.
#[derive(Clone, Debug)]
pub struct Job {
    pub argv: Vec<String>,
    /// Variables to set in addition to this process's environment.
    pub env: Vec<(String, String)>,
    pub kernel: Kernel,
    pub memory_mib: u32,
    /// The time limit for the job, counted from the end of the boot.
    pub limit: Duration,
}

/// The result of a job in the VM.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Ended {
    /// The exit status, or 128 plus the signal number.
    pub status: i32,
    /// The last lines of the program's output.
    pub output: String,
}

impl Job {
    /// A job with 3 GiB of memory and a limit of 30 minutes.
    #[must_use]
    pub fn new(argv: impl IntoIterator<Item = impl Into<String>>) -> Job {
        Job {
            argv: argv.into_iter().map(Into::into).collect(),
            env: Vec::new(),
            kernel: Kernel::UserMode,
            memory_mib: 3072,
            limit: Duration::from_secs(1800),
        }
    }

    /// Boots the VM, runs the program in the current directory, and powers the VM off. The
    /// program's output is copied to this process's stdout.
    pub fn run(&self) -> Result<Ended> {
        let shared = Shared::new()?;
        shared.write("init", INIT)?;
        shared.write("job", &self.script()?)?;
        let said = machine::boot(kernel::command(self, &shared)?, self, &shared.0)?;
        let status = fs::read_to_string(shared.0.join("status")).unwrap_or_default();
        match status.trim().parse() {
            Ok(status) => Ok(Ended { status, output: said }),
            Err(_) => Err(LabError::Argument(format!(
                "the VM stopped before the program finished; it may have run out of memory\n\
                 last program output:\n{said}\nlast kernel output:\n{}",
                machine::tail(&shared.0)
            ))),
        }
    }

    fn script(&self) -> Result<String> {
        let directory =
            std::env::current_dir().map_err(LabError::system("getting the working directory"))?;
        let mut text = format!("cd {} || exit 126\n", quoted(&directory.display().to_string()));
        let own = std::env::vars().filter(|(name, _)| name != crate::owner::COOKIE);
        let inside = (INSIDE.to_owned(), "1".to_owned());
        for (name, value) in own.chain(self.env.iter().cloned()).chain([inside]) {
            let plain = |c: char| c.is_ascii_alphanumeric() || c == '_';
            if name.chars().all(plain) && name != "PATH" {
                text.push_str(&format!("export {name}={}\n", quoted(&value)));
            }
        }
        let words: Vec<String> = self.argv.iter().map(|word| quoted(word)).collect();
        // The status file exists only if the program finished before the VM powered off.
        text.push_str(&format!("{}\necho $? >/run/vm/status\n", words.join(" ")));
        Ok(text)
    }
}

/// Runs `body` if this kernel has `module`; otherwise runs the calling test again in the virtual
/// machine.
pub fn with_module(module: &str, body: impl FnOnce() -> Result<()>) -> Result<()> {
    with_module_in(Kernel::UserMode, module, body)
}

/// Like [`with_module`], with a choice of the virtual machine's kernel.
pub fn with_module_in(
    kernel: Kernel,
    module: &str,
    body: impl FnOnce() -> Result<()>,
) -> Result<()> {
    if has_module(module) {
        return body();
    }
    if std::env::var_os(INSIDE).is_some() {
        return Err(LabError::Argument(format!(
            "neither the host nor the VM has the module {module}"
        )));
    }
    let program = std::env::current_exe().map_err(LabError::system("locating the test binary"))?;
    let program = program.display().to_string();
    let test = crate::test_name();
    // Daemons that start with a nice value keep it. With the priority that they would take otherwise,
    // they leave the test almost nothing of an emulated CPU.
    let nice = if kernel == Kernel::Emulated { "1" } else { "0" };
    let argv = ["nice", "-n", nice, program.as_str(), "--exact", &test, "--nocapture"];
    let ended = Job { kernel, ..Job::new(argv) }.run()?;
    // Check the count, because a name that matches no test also exits with 0.
    if ended.status == 0 && ended.output.contains(" 1 passed;") {
        return Ok(());
    }
    let Ended { status, output: said } = ended;
    Err(LabError::Argument(format!("{test} exited with {status} in the VM; its output:\n{said}")))
}

/// Whether this kernel has `module`. Tries to load the module if necessary.
#[must_use]
pub fn has_module(module: &str) -> bool {
    Path::new("/sys/module").join(module).exists()
        || crate::netns::run("modprobe", &["--quiet", module]).is_ok()
}

/// Whether this process runs inside the lab's VM.
#[must_use]
pub fn inside() -> bool {
    std::env::var_os(INSIDE).is_some()
}

fn quoted(word: &str) -> String {
    format!("'{}'", word.replace('\'', "'\\''"))
}

/// A directory shared between the VM and this process, removed on drop.
struct Shared(PathBuf);

impl Shared {
    fn new() -> Result<Shared> {
        let name = format!("leasehold-vm-{}-{}", Owner::this().tag(), next_number());
        let path = std::env::temp_dir().join(name);
        fs::create_dir_all(path.join("memory"))
            .map_err(LabError::system(path.display().to_string()))?;
        Ok(Shared(path))
    }

    fn write(&self, name: &str, text: &str) -> Result<()> {
        let path = self.0.join(name);
        fs::write(&path, text)
            .and_then(|()| fs::set_permissions(&path, Permissions::from_mode(0o755)))
            .map_err(LabError::system(path.display().to_string()))
    }
}

impl Drop for Shared {
    fn drop(&mut self) {
        // Ignore errors: a leftover temporary directory is harmless.
        let _ = fs::remove_dir_all(&self.0);
    }
}

/// The VM's second program, which runs inside the overlay.
const INIT: &str = r#"
export PATH=/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin HOME=/root
mount -t proc proc /proc
mount -t sysfs sysfs /sys
mount -t devtmpfs dev /dev
mkdir -p /dev/pts /dev/shm
mount -t devpts devpts /dev/pts
mount -t tmpfs tmpfs /dev/shm
mount -t bpf bpf /sys/fs/bpf
mount -t cgroup2 cgroup2 /sys/fs/cgroup
mkdir -p /run/netns /run/lock
hostname vm
modprobe ipv6
ip link set lo up
echo up >/run/vm/up
out=${OUTPUT:-/dev/tty0}; stty -F $out raw -echo
sh /run/vm/job >"$out" 2>&1 </dev/null
sync
/bin/busybox poweroff -f
"#;
