//! Runs this program again in namespaces of its own, so that its lab leaves nothing behind.
//!
//! The second run is PID 1 of a PID namespace, and has its own network, `/run` and BPF file system.
//! When it ends, for whatever reason, the kernel kills the other processes and frees the rest. With
//! a user namespace around them, the lab needs no root, but cannot load BPF.

mod refusal;
mod supervisor;

use std::path::{Path, PathBuf};
use std::{env, fs, io};

use nix::sched::{CloneFlags, unshare};
use nix::sys::signal::{SigSet, Signal};
use nix::unistd::{Pid, setpgid, setsid};

use crate::files::{create_directory, mount_kind};
use crate::privileges::is_in_user_namespace;
use crate::sweep::BPFFS;
use crate::{LabError, Result};
use refusal::refused;

pub use supervisor::{run_again, unshare_user};

/// The environment variable with the pid of the supervisor, which is the first run.
const SUPERVISOR: &str = "LEASEHOLD_SANDBOX";

/// The sandbox's temporary directory. All its hosts share it.
const TEMPORARY: &str = "/run/tmp";

/// Where `ip` and `nft` are. An ordinary user's PATH lacks these directories.
pub const SYSTEM_PATH: &str = "/usr/local/sbin:/usr/sbin:/sbin";

/// The sandbox, as its first process sees it.
#[derive(Clone, Copy, Debug)]
pub struct Sandbox {
    supervisor: u32,
}

impl Sandbox {
    /// `None` unless [`run_again`] has started this process.
    pub fn current() -> Option<Sandbox> {
        let supervisor = env::var(SUPERVISOR).ok()?.parse().ok()?;
        (std::process::id() == 1).then_some(Sandbox { supervisor })
    }

    /// Mounts the file systems and leaves the machine's network; open sockets stay in that network.
    /// Call this before any thread starts. Returns a copy of this program that every host can run.
    pub fn set_up(self) -> Result<PathBuf> {
        self.leave_foreground().map_err(LabError::errno("making a process group"))?;
        unshare(CloneFlags::CLONE_NEWNET).map_err(refused("make a network namespace"))?;
        mount_kind("proc", "/proc").map_err(refused("mount /proc in a namespace"))?;
        mount_kind("tmpfs", "/run").map_err(refused("mount /run in a namespace"))?;
        if self.is_privileged() {
            mount_kind("bpf", BPFFS).map_err(refused("mount a BPF file system"))?;
        }
        std::thread::spawn(|| {
            // Standard input is a pipe from the supervisor, so it ends even if that is killed.
            let _ = io::copy(&mut io::stdin(), &mut io::sink());
            std::process::exit(1);
        });
        // The original may be hidden below /run now, or be replaced by a build.
        let copy = Path::new(TEMPORARY).join("leasehold");
        create_directory(Path::new(TEMPORARY))?;
        fs::copy("/proc/self/exe", &copy).map_err(LabError::system("copying this program"))?;
        Ok(copy)
    }

    /// Ctrl-C must reach only the supervisor, or a killed `ip` would be reported as a failure.
    ///
    /// `setsid` also makes a scheduler autogroup, with its own share of the processors. That helps
    /// daemons that cannot raise their priority, but cancels the priority of those that can.
    fn leave_foreground(self) -> nix::Result<()> {
        if !self.is_privileged() {
            return setsid().map(drop);
        }
        // Allows printing from the background, even after `stty tostop`.
        SigSet::from(Signal::SIGTTOU).thread_block()?;
        setpgid(Pid::this(), Pid::this())
    }

    /// False if the sandbox has a user namespace.
    pub fn is_privileged(self) -> bool {
        !is_in_user_namespace()
    }

    /// Where root and the sandbox's owner find the absolute `path` from outside.
    pub fn outside(self, path: &Path) -> String {
        format!("/proc/{}/root{}", self.supervisor, path.display())
    }

    /// Where they find the user namespace, if the sandbox has one.
    pub fn user_namespace(self) -> Option<String> {
        (!self.is_privileged()).then(|| format!("/proc/{}/ns/user", self.supervisor))
    }
}
