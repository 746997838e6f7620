//! A host: a network namespace with its own `/run`, `/etc` and `/var/lib`. It lives until its last
//! handle is dropped.

use std::fs::File;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::process::{Command, Output, Stdio};
use std::sync::{Arc, Once};

use nix::mount::{MntFlags, umount2};
use nix::sched::{CloneFlags, setns};
use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;

use crate::files::{Files, OWN_PINS};
use crate::owner::{Owner, next_number};
use crate::{LabError, Result, sweep};

/// The directory in which `ip netns` keeps named namespaces.
pub(crate) const NAMES: &str = "/run/netns";

/// The prefix of the lab's namespace names.
pub(crate) const PREFIX: &str = "lh-";

/// A host of the testbed. Clones share the namespace, which is removed with the last clone.
#[derive(Clone, Debug)]
pub struct Host(Arc<Namespace>);

#[derive(Debug)]
struct Namespace {
    label: String,
    name: String,
}

impl Host {
    /// Creates a namespace and brings its loopback up. The first call also removes the leftovers of
    /// dead test processes.
    pub fn new(label: &str) -> Result<Host> {
        if !nix::unistd::geteuid().is_root() {
            return Err(LabError::Argument(
                "creating network namespaces needs root; run as root or with sudo".to_owned(),
            ));
        }
        static SWEPT: Once = Once::new();
        SWEPT.call_once(|| {
            let _leftovers_do_not_stop_a_new_lab = sweep();
        });
        let name = format!("{PREFIX}{}-{}-{label}", Owner::this().tag(), next_number());
        run("ip", &["netns", "add", &name])?;
        let host = Host(Arc::new(Namespace { label: label.to_owned(), name }));
        Files::of(host.namespace()).create()?;
        host.ip("link set lo up")?;
        Ok(host)
    }

    /// The label that was passed to [`new`](Self::new).
    pub fn label(&self) -> &str {
        &self.0.label
    }

    /// The namespace's name, for `ip -n`.
    pub fn namespace(&self) -> &str {
        &self.0.name
    }

    /// The namespace's path, for `nsenter --net=`.
    pub fn path(&self) -> PathBuf {
        PathBuf::from(NAMES).join(&self.0.name)
    }

    /// Gives the host a BPF file system that outlives its programs, and ends with its `/run`. A copy of
    /// a member has its original's ids, so on a shared file system it would take its original's fence.
    pub fn mount_pins(&self) -> Result<()> {
        let path = self.file(OWN_PINS).display().to_string();
        run("mount", &["--mkdir", "-t", "bpf", "bpf", &path]).map(drop)
    }

    /// Where the test finds `path`, which is below this host's `/run`, `/etc` or `/var/lib`.
    pub fn file(&self, path: impl AsRef<Path>) -> PathBuf {
        Files::of(self.namespace()).outside(path)
    }

    /// Runs `ip` in this host with these space-separated arguments.
    pub fn ip(&self, words: &str) -> Result<String> {
        let mut arguments = vec!["-n", self.namespace()];
        arguments.extend(words.split_ascii_whitespace());
        run("ip", &arguments)
    }

    /// Runs many `ip` commands in one process, which is much faster than one process each.
    pub fn ip_batch(&self, lines: &[String]) -> Result<String> {
        feed("ip", &["-n", self.namespace(), "-batch", "-"], &lines.join("\n"))
    }

    /// Adds an address. For IPv6, skips duplicate address detection.
    pub fn add_address(&self, interface: &str, address: &str) -> Result<()> {
        let nodad = if address.contains(':') { "nodad" } else { "" };
        self.ip(&format!("addr add {address} dev {interface} {nodad}")).map(drop)
    }

    /// Sets a sysctl of this host, such as `net.ipv4.conf.all.arp_ignore`.
    pub fn sysctl(&self, key: &str, value: &str) -> Result<()> {
        let path = format!("/proc/sys/{}", key.replace('.', "/"));
        let value = value.to_owned();
        self.enter(move || std::fs::write(&path, value).map_err(LabError::system(path)))?
    }

    /// Runs a program in this host, waits for it to exit, and returns its stdout.
    pub fn run(&self, program: &str, arguments: &[&str]) -> Result<String> {
        let network = format!("--net={}", self.path().display());
        let mut all = vec![network.as_str(), "--", program];
        all.extend_from_slice(arguments);
        self.with_files(|| run("nsenter", &all))?
    }

    /// Runs a program in this host with `input` on its standard input.
    pub fn feed(&self, program: &str, arguments: &[&str], input: &str) -> Result<String> {
        let network = format!("--net={}", self.path().display());
        let mut all = vec![network.as_str(), "--", program];
        all.extend_from_slice(arguments);
        self.with_files(|| feed("nsenter", &all, input))?
    }

    /// Runs `work` on a new thread in this host's namespace, so that its sockets belong to the
    /// host.
    pub fn enter<T: Send>(&self, work: impl FnOnce() -> T + Send) -> Result<T> {
        on_new_thread(|| self.move_this_thread().map(|()| work()))
    }

    /// Runs `work` on a new thread that has this host's directories, as do the programs that it starts.
    pub fn with_files<T: Send>(&self, work: impl FnOnce() -> T + Send) -> Result<T> {
        on_new_thread(|| Files::of(self.namespace()).move_this_thread().map(|()| work()))
    }

    /// The processes that run in this host.
    pub(crate) fn processes(&self) -> Vec<Pid> {
        processes_in(&self.path())
    }

    /// Moves the calling thread permanently into this host's namespace.
    pub(crate) fn move_this_thread(&self) -> Result<()> {
        let path = self.path();
        let file = File::open(&path).map_err(LabError::system(path.display().to_string()))?;
        setns(file, CloneFlags::CLONE_NEWNET)
            .map_err(LabError::errno(format!("entering {}", path.display())))
    }
}

impl PartialEq for Host {
    fn eq(&self, other: &Host) -> bool {
        self.namespace() == other.namespace()
    }
}

impl Drop for Namespace {
    fn drop(&mut self) {
        remove_namespace(&self.name);
    }
}

pub(crate) fn on_new_thread<T: Send>(work: impl FnOnce() -> T + Send) -> T {
    std::thread::scope(|scope| {
        scope.spawn(work).join().unwrap_or_else(|panic| std::panic::resume_unwind(panic))
    })
}

/// Kills the processes in a namespace and removes its name. The kernel then deletes its interfaces.
pub(crate) fn remove_namespace(name: &str) {
    let path = PathBuf::from(NAMES).join(name);
    for pid in processes_in(&path) {
        let _gone_already = kill(pid, Signal::SIGKILL);
    }
    Files::of(name).remove();
    // Both calls fail only if another process removed the namespace first.
    let _ = umount2(&path, MntFlags::MNT_DETACH);
    let _ = std::fs::remove_file(&path);
}

/// The processes in the namespace at `path`, except this process.
fn processes_in(path: &Path) -> Vec<Pid> {
    let identity = |path: &Path| std::fs::metadata(path).map(|file| (file.dev(), file.ino())).ok();
    let Some(namespace) = identity(path) else { return Vec::new() };
    let inside = |process: std::fs::DirEntry| {
        let pid = Pid::from_raw(process.file_name().to_str()?.parse().ok()?);
        (pid != Pid::this() && identity(&process.path().join("ns/net"))? == namespace)
            .then_some(pid)
    };
    std::fs::read_dir("/proc").into_iter().flatten().flatten().filter_map(inside).collect()
}

/// Runs a program, waits for it to exit, and returns its stdout.
pub(crate) fn run(program: &str, arguments: &[&str]) -> Result<String> {
    let output = Command::new(program).args(arguments).stdin(Stdio::null()).output();
    finish(program, arguments, output)
}

/// Like [`run`], with `input` on the program's standard input.
pub(crate) fn feed(program: &str, arguments: &[&str], input: &str) -> Result<String> {
    let child = Command::new(program)
        .args(arguments)
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .stderr(Stdio::piped())
        .spawn();
    let output = child.and_then(|mut child| {
        let mut stdin = child.stdin.take().expect("stdin is piped");
        let written = std::io::Write::write_all(&mut stdin, input.as_bytes());
        drop(stdin);
        let output = child.wait_with_output()?;
        // A program that fails early breaks the pipe; its stderr is the more useful error.
        if output.status.success() { written.map(|()| output) } else { Ok(output) }
    });
    finish(program, arguments, output)
}

fn finish(program: &str, arguments: &[&str], output: std::io::Result<Output>) -> Result<String> {
    let command = || format!("{program} {}", arguments.join(" "));
    let output = output.map_err(|source| {
        if source.kind() == std::io::ErrorKind::NotFound {
            let install = "apt-get install iproute2 nftables util-linux keepalived".to_owned();
            LabError::Missing { program: program.to_owned(), install }
        } else {
            LabError::System { what: command(), source }
        }
    })?;
    if output.status.success() {
        return Ok(String::from_utf8_lossy(&output.stdout).into_owned());
    }
    let stderr = String::from_utf8_lossy(&output.stderr).trim().to_owned();
    Err(LabError::Command { command: command(), stderr })
}

#[cfg(test)]
mod tests {
    use std::os::unix::process::CommandExt;
    use std::time::Duration;

    use super::*;
    use crate::until;

    #[test]
    #[ignore = "needs root"]
    fn dropping_a_host_kills_its_remaining_processes() -> Result<()> {
        let host = Host::new("left")?;
        let path = host.path();
        let mut left = host.enter(|| {
            // Start the process in its own process group, like a daemon's children.
            Command::new("/usr/bin/sleep").arg("60").process_group(0).spawn()
        })?;
        let left = left.as_mut().expect("it starts");
        drop(host);
        let ended = until("`sleep` to end", Duration::from_secs(10), || left.try_wait().ok()?)?;
        assert_eq!(std::os::unix::process::ExitStatusExt::signal(&ended), Some(9));
        assert!(!path.exists());
        Ok(())
    }
}
