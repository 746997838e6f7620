//! The process that makes the sandbox, waits for it, and ends it on Ctrl-C.

use std::os::unix::process::CommandExt;
use std::process::{Child, Command, ExitCode, Stdio};
use std::time::Duration;
use std::{env, fs, io};

use nix::sched::{CloneFlags, unshare};
use nix::sys::signal::{SigSet, Signal, raise};
use nix::unistd::{getegid, geteuid};

use super::refusal::{refused, root_not_mapped};
use super::{SUPERVISOR, SYSTEM_PATH, TEMPORARY};
use crate::files::unshare_mounts;
use crate::privileges::{has_capability, own_status};
use crate::{LabError, Result, until};

const CAP_SETFCAP: u8 = 31;

/// Makes this process root of a new user namespace. It must have only one thread.
pub fn unshare_user() -> Result<()> {
    // The kernel still counts a thread for a moment after it was joined.
    let is_alone = || own_status("Threads").filter(|count| count == "1");
    until("the other threads to end", Duration::from_secs(10), is_alone)?;
    let (user, group) = (geteuid(), getegid());
    let may_be_mapped = !user.is_root() || has_capability(CAP_SETFCAP);
    unshare(CloneFlags::CLONE_NEWUSER).map_err(refused("make a user namespace"))?;
    let mapped = fs::write("/proc/self/setgroups", "deny")
        .and_then(|()| fs::write("/proc/self/gid_map", format!("0 {group} 1")))
        .and_then(|()| fs::write("/proc/self/uid_map", format!("0 {user} 1")));
    mapped.map_err(|error| match may_be_mapped {
        true => refused("become root of a user namespace")(error),
        false => root_not_mapped(),
    })
}

/// Runs this process's command line in a new sandbox, and returns its exit code. SIGINT and SIGTERM
/// end the sandbox first, and then this process. It can start no thread or program afterwards.
pub fn run_again() -> Result<ExitCode> {
    unshare_mounts().map_err(refused("make a mount namespace"))?;
    unshare(CloneFlags::CLONE_NEWPID).map_err(refused("make a PID namespace"))?;
    let mut path = env::var_os("PATH").unwrap_or_else(|| "/usr/bin:/bin".into());
    path.push(format!(":{SYSTEM_PATH}"));
    let mut arguments = env::args_os();
    let first = Command::new("/proc/self/exe")
        .arg0(arguments.next().unwrap_or_default())
        .args(arguments)
        .env(SUPERVISOR, std::process::id().to_string())
        .env("PATH", path)
        .env("TMPDIR", TEMPORARY)
        .current_dir("/")
        .stdin(Stdio::piped())
        .spawn();
    first.and_then(supervise).map_err(|error| {
        LabError::Argument(format!("running this program in its namespaces: {error}"))
    })
}

fn supervise(mut first: Child) -> io::Result<ExitCode> {
    let signals = SigSet::from_iter([Signal::SIGINT, Signal::SIGTERM, Signal::SIGCHLD]);
    signals.thread_block()?;
    loop {
        if let Some(status) = first.try_wait()? {
            let code = status.code().ok_or_else(|| io::Error::other(status.to_string()))?;
            return Ok(u8::try_from(code).map_or(ExitCode::FAILURE, ExitCode::from));
        }
        let signal = signals.wait()?;
        if signal != Signal::SIGCHLD {
            first.kill()?;
            // The first process of a PID namespace is the last to end.
            first.wait()?;
            // A shell aborts its script on Ctrl-C only if the command died from the signal.
            signals.thread_unblock()?;
            raise(signal)?;
            return Ok(ExitCode::from(128 + signal as u8));
        }
    }
}
