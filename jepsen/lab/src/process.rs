//! Runs a program in a host. The program and its children can be signalled, and are killed on drop.
//!
//! Every program has a cookie in its environment, which its children inherit. The process tree is
//! found by this cookie, not by parent pids. Orphaned children are therefore included, and a
//! process that the lab did not start is never signalled.

use std::ffi::{OsStr, OsString};
use std::fs::File;
use std::os::unix::process::{CommandExt, ExitStatusExt};
use std::path::PathBuf;
use std::process::{Child, Command, ExitStatus, Stdio};
use std::sync::{Arc, Condvar, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use nix::sys::signal::{Signal, kill};
use nix::sys::wait::{Id, WaitPidFlag, waitid};
use nix::unistd::Pid;

use crate::capture::Capture;
use crate::owner::{COOKIE, Owner, ProcessState, alive, has_ended, marked, next_number};
use crate::wait::scaled_timeout;
use crate::{Host, LabError, Result, until};

/// How long a killed process may take to exit.
const END_LIMIT: Duration = Duration::from_secs(10);

/// A program to be started.
#[derive(Clone, Debug)]
pub struct Program {
    label: String,
    program: OsString,
    arguments: Vec<OsString>,
    environment: Vec<(OsString, OsString)>,
    directory: Option<PathBuf>,
    log: Option<PathBuf>,
    user: Option<u32>,
    nice: Option<i8>,
}

impl Program {
    /// Creates a command for `program`. `label` is its name in error messages.
    pub fn new(label: &str, program: impl AsRef<OsStr>) -> Program {
        Program {
            label: label.to_owned(),
            program: program.as_ref().to_owned(),
            arguments: Vec::new(),
            environment: Vec::new(),
            directory: None,
            log: None,
            user: None,
            nice: None,
        }
    }

    /// Adds an argument.
    pub fn arg(mut self, argument: impl AsRef<OsStr>) -> Program {
        self.arguments.push(argument.as_ref().to_owned());
        self
    }

    /// Adds arguments.
    pub fn args<A: AsRef<OsStr>>(mut self, arguments: impl IntoIterator<Item = A>) -> Program {
        self.arguments.extend(arguments.into_iter().map(|argument| argument.as_ref().to_owned()));
        self
    }

    /// Sets an environment variable.
    pub fn env(mut self, key: impl AsRef<OsStr>, value: impl AsRef<OsStr>) -> Program {
        self.environment.push((key.as_ref().to_owned(), value.as_ref().to_owned()));
        self
    }

    /// Sets the working directory.
    pub fn directory(mut self, directory: impl Into<PathBuf>) -> Program {
        self.directory = Some(directory.into());
        self
    }

    /// Also writes the program's output to a file.
    pub fn log_to(mut self, path: impl Into<PathBuf>) -> Program {
        self.log = Some(path.into());
        self
    }

    /// Runs the program with this user and group id, and without capabilities. The program must be
    /// given by its path.
    pub fn user(mut self, id: u32) -> Program {
        self.user = Some(id);
        self
    }

    /// Changes the program's nice value by this much.
    pub(crate) fn nice(mut self, by: i8) -> Program {
        self.nice = Some(by);
        self
    }

    /// The calling thread must have the directories of `host`.
    fn spawn(&self, host: &Host, cookie: &str) -> Result<Child> {
        // nsenter enters the namespace and execs the program, so the pid is the program's. `ip
        // netns exec` is not used because it would hide the BPF file system.
        let mut command = Command::new(if self.nice.is_some() { "nice" } else { "nsenter" });
        if let Some(by) = self.nice {
            command.args(["-n", &by.to_string(), "nsenter"]);
        }
        command.arg(format!("--net={}", host.path().display()));
        match self.user {
            None => command.arg("--").arg(&self.program),
            Some(id) => command
                .args([format!("--setuid={id}"), format!("--setgid={id}")])
                .arg(crate::files::expose(self.program.as_ref())?),
        };
        command
            .args(&self.arguments)
            .envs(self.environment.iter().map(|(key, value)| (key, value)))
            .env(COOKIE, format!("{cookie}."))
            .stdin(Stdio::null())
            .stdout(Stdio::piped())
            .stderr(Stdio::piped())
            .process_group(0);
        if let Some(directory) = &self.directory {
            command.current_dir(directory);
        }
        command.spawn().map_err(LabError::system(format!("starting {}", self.label)))
    }

    /// Starts the program in `host`, in its own process group.
    pub fn start(&self, host: &Host) -> Result<Process> {
        let cookie = format!("{}-{}", Owner::this().tag(), next_number());
        let log = self
            .log
            .as_ref()
            .map(|path| File::create(path).map_err(LabError::system(path.display().to_string())));
        let log = log.transpose()?;
        let copy = log.as_ref().map(File::try_clone).transpose();
        let copy = copy.map_err(LabError::system("duplicating the log's descriptor"))?;
        let mut child = host.with_files(|| self.spawn(host, &cookie))??;
        let output = Capture::default();
        output.follow(child.stderr.take().expect("stderr is piped"), log);
        output.follow(child.stdout.take().expect("stdout is piped"), copy);
        let pid = child.id() as i32;
        let exit = Arc::new(Exit::default());
        let watched = Arc::clone(&exit);
        std::thread::spawn(move || watched.watch(child));
        let (label, host) = (self.label.clone(), host.clone());
        Ok(Process { label, pid, cookie: format!("{cookie}."), host, output, exit })
    }
}

/// A started program. Dropping it kills the program and its children.
#[derive(Debug)]
pub struct Process {
    label: String,
    pid: i32,
    cookie: String,
    host: Host,
    output: Capture,
    exit: Arc<Exit>,
}

#[derive(Debug, Default)]
struct Exit {
    status: Mutex<Option<ExitStatus>>,
    happened: Condvar,
}

impl Process {
    /// The pid of the program itself.
    pub fn pid(&self) -> i32 {
        self.pid
    }

    /// The host in which the program runs.
    pub fn host(&self) -> &Host {
        &self.host
    }

    /// The pids of the program and its descendants. Processes that have exited are left out.
    pub fn tree(&self) -> Vec<i32> {
        marked(&self.cookie).iter().map(|process| process.pid).collect()
    }

    /// The pids of the program's running descendants.
    pub fn children(&self) -> Vec<i32> {
        self.tree().into_iter().filter(|pid| *pid != self.pid).collect()
    }

    /// The pids of the running descendants that have `word` as a command-line argument.
    pub fn children_running(&self, word: &str) -> Vec<i32> {
        let runs = |pid: &i32| {
            let line = std::fs::read(format!("/proc/{pid}/cmdline")).unwrap_or_default();
            line.split(|byte| *byte == 0).any(|argument| argument == word.as_bytes())
        };
        self.children().into_iter().filter(runs).collect()
    }

    /// Signals each of `pids` that is alive and in this program's tree. Returns the signalled pids.
    pub fn signal_some(&self, pids: &[i32], signal: Signal) -> Vec<i32> {
        let mut own = self.tree();
        own.retain(|pid| pids.contains(pid));
        own.retain(|pid| kill(Pid::from_raw(*pid), signal).is_ok());
        own
    }

    /// Sends a signal to the program alone.
    pub fn kill(&self, signal: Signal) -> Result<()> {
        // The process cannot be reaped while the status is locked, so its pid cannot be reused.
        let status = self.exit.status();
        if status.is_some() {
            let last = self.output().pop().unwrap_or_default();
            return Err(LabError::Argument(format!("{} has already exited: {last}", self.label)));
        }
        kill(Pid::from_raw(self.pid), signal)
            .map_err(LabError::errno(format!("sending {signal} to {}", self.label)))
    }

    /// Sends a signal to the program and its descendants, microseconds apart. The program is
    /// signalled last, so that no child can react to the program's death.
    pub fn signal_tree(&self, signal: Signal) -> Vec<i32> {
        let mut tree = marked(&self.cookie);
        tree.sort_by_key(|process| process.pid == self.pid);
        let pids: Vec<i32> = tree.iter().map(|process| process.pid).collect();
        for pid in &pids {
            let _gone_already = kill(Pid::from_raw(*pid), signal);
        }
        pids
    }

    /// Kills the program and its descendants, and returns when they have released their locks and ports.
    pub fn kill_tree(&self) -> Result<()> {
        // A process briefly has no cookie during exec, so wait for two scans that find nothing.
        let mut unseen = 0;
        // An exiting process loses its cookie before it closes its files, so follow it by its pid.
        let mut exiting = Vec::new();
        until(&format!("all processes of {} to exit", self.label), END_LIMIT, || {
            let killed = self.signal_tree(Signal::SIGKILL);
            unseen = if killed.is_empty() { unseen + 1 } else { 0 };
            exiting.extend(killed);
            exiting.retain(|pid| !has_ended(*pid));
            (unseen >= 2 && exiting.is_empty()).then_some(())
        })?;
        self.wait(END_LIMIT).map(drop)
    }

    /// Stops the program and its descendants, and returns when none of them can run.
    pub fn freeze_tree(&self) -> Result<()> {
        until(&format!("all processes of {} to stop", self.label), END_LIMIT, || {
            self.signal_tree(Signal::SIGSTOP);
            let tree = marked(&self.cookie);
            tree.iter().all(|process| alive(process.pid).is_none_or(is_stopped)).then_some(())
        })
    }

    /// Sends SIGSTOP to each of `pids` in this program's tree. Returns those pids once they stop.
    pub fn freeze_some(&self, pids: &[i32]) -> Result<Vec<i32>> {
        let own = self.signal_some(pids, Signal::SIGSTOP);
        until(&format!("processes of {} to stop", self.label), END_LIMIT, || {
            own.iter().all(|pid| alive(*pid).is_none_or(is_stopped)).then_some(())
        })?;
        Ok(own)
    }

    /// Resumes the program and its descendants.
    pub fn thaw_tree(&self) {
        self.signal_tree(Signal::SIGCONT);
    }

    /// The exit status, if the program has exited.
    pub fn ended(&self) -> Option<ExitStatus> {
        *self.exit.status()
    }

    /// Waits up to `limit` for the program to exit.
    pub fn wait(&self, limit: Duration) -> Result<ExitStatus> {
        let limit = scaled_timeout(limit);
        let deadline = Instant::now() + limit;
        let mut status = self.exit.status();
        loop {
            if let Some(status) = *status {
                return Ok(status);
            }
            let left = deadline.saturating_duration_since(Instant::now());
            if left.is_zero() {
                let what = format!("{} to exit", self.label);
                return Err(LabError::Timeout { what, limit });
            }
            let waited = self.exit.happened.wait_timeout(status, left);
            status = waited.unwrap_or_else(PoisonError::into_inner).0;
        }
    }

    /// The most recent lines of the program's stdout and stderr.
    pub fn output(&self) -> Vec<String> {
        self.output.lines()
    }

    /// A handle on the program's output that stays valid after the process is dropped.
    pub(crate) fn capture(&self) -> Capture {
        self.output.clone()
    }

    /// The current position in the program's output, for `wait_for_line_after`.
    pub fn mark(&self) -> usize {
        self.output.mark()
    }

    /// Waits for a line that contains `text`. Lines that were already printed count too.
    pub fn wait_for_line(&self, text: &str, limit: Duration) -> Result<String> {
        self.wait_for_line_after(0, text, limit)
    }

    /// Waits for a line that contains `text` and was printed after `mark`.
    pub fn wait_for_line_after(&self, mark: usize, text: &str, limit: Duration) -> Result<String> {
        let limit = scaled_timeout(limit);
        self.output.wait(mark, limit, |line| line.contains(text)).ok_or_else(|| {
            let output = self.output();
            let last = output[output.len().saturating_sub(15)..].join("\n  ");
            let what = format!("`{text}` from {}; its last output:\n  {last}", self.label);
            LabError::Timeout { what, limit }
        })
    }
}

/// Whether the process is stopped or dead. Uninterruptible sleep (`D`) counts as stopped, because
/// SIGSTOP takes effect before the process runs its own code again. Waiting for state `T` could
/// hang: a parent in vfork stays in `D` while its child is stopped.
fn is_stopped(now: ProcessState) -> bool {
    matches!(now.state, 'T' | 't' | 'D' | 'Z' | 'X')
}

impl Drop for Process {
    fn drop(&mut self) {
        // If a process survives SIGKILL, the next run's sweep tries again.
        let _ = self.kill_tree();
    }
}

impl Exit {
    fn watch(&self, mut child: Child) {
        // Wait without reaping first, so that the pid cannot be reused before the status is locked.
        let pid = Pid::from_raw(child.id() as i32);
        while let Err(nix::errno::Errno::EINTR) =
            waitid(Id::Pid(pid), WaitPidFlag::WEXITED | WaitPidFlag::WNOWAIT)
        {}
        let mut status = self.status();
        *status = Some(child.wait().unwrap_or_else(|_| ExitStatus::from_raw(0)));
        self.happened.notify_all();
    }

    fn status(&self) -> MutexGuard<'_, Option<ExitStatus>> {
        self.status.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
