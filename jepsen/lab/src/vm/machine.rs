//! The virtual machine's process: starts it, follows its output, and kills it on timeout.

use std::fs::{self, File};
use std::io::{Read, Write};
use std::path::Path;
use std::process::{Child, Command, Stdio};
use std::time::Duration;

use super::Job;
use crate::owner::{COOKIE, Owner, next_number};
use crate::{LabError, Result, until};

/// The timeout for the VM to boot: about a hundred times the usual boot time.
const UP_WITHIN: Duration = Duration::from_secs(120);

/// How long the process of a halted kernel gets to clean up.
const EXIT_WITHIN: Duration = Duration::from_secs(3);

/// How many lines of the kernel's console an error message includes.
const CONSOLE_LINES: usize = 30;

/// How many lines of the program's output an error message includes.
const OUTPUT_LINES: usize = 100;
const OUTPUT_BYTES: usize = 256 << 10;

/// Runs the machine until it powers off, and returns the program's last output.
pub(super) fn boot(mut command: Command, job: &Job, shared: &Path) -> Result<String> {
    let console = shared.join("console");
    let console =
        File::create(&console).map_err(LabError::system("creating the VM's console log"))?;
    command
        // Lets a sweep kill the VM if this process could not.
        .env(COOKIE, format!("{}-{}.", Owner::this().tag(), next_number()))
        .stdin(Stdio::null())
        .stdout(Stdio::piped())
        .stderr(console);
    let mut child = command.spawn().map_err(LabError::system("starting the VM"))?;
    let output = child.stdout.take().expect("stdout is piped");
    let output = std::thread::spawn(move || pass_on(output));
    let mut machine = Machine(child);
    let up = shared.join("up");
    let has_halted = || {
        fs::read(shared.join("console")).is_ok_and(|console| {
            String::from_utf8_lossy(&console).contains("reboot: System halted")
        })
    };
    let mut ended = machine.wait("the VM to boot", UP_WITHIN, || up.exists()).and_then(|end| {
        if end {
            return Ok(true);
        }
        machine.wait("the VM to power off", job.limit, || {
            shared.join("status").exists() && has_halted()
        })
    });
    // If a timer fires after the halt, User Mode Linux panics, and then hangs or aborts. The job is
    // over by then.
    if has_halted() {
        ended = machine.wait("the VM to exit", EXIT_WITHIN, || false).or(Ok(true));
    }
    // Kill the VM first, so that its output ends.
    drop(machine);
    let last_output = output.join().unwrap_or_else(|_| "(the output could not be read)".to_owned());
    match ended {
        Ok(_) => Ok(last_output),
        Err(error) => {
            let kernel = tail(shared);
            let text = format!(
                "{error}\nlast program output:\n{last_output}\nlast kernel output:\n{kernel}"
            );
            Err(LabError::Argument(text))
        }
    }
}

/// Copies `from` to this process's standard output, and returns the last lines.
fn pass_on(mut from: impl Read) -> String {
    let (mut kept, mut buffer) = (Vec::new(), [0; 4096]);
    while let Ok(read @ 1..) = from.read(&mut buffer) {
        // Standard output may be closed; the last lines are kept anyway.
        let mut out = std::io::stdout();
        let _ = out.write_all(&buffer[..read]).and_then(|()| out.flush());
        kept.extend_from_slice(&buffer[..read]);
        let mut lines = kept.iter().rev().enumerate().filter(|(_, byte)| **byte == b'\n');
        if let Some((length, _)) = lines.nth(OUTPUT_LINES) {
            kept.drain(..kept.len() - length);
        }
        kept.drain(..kept.len().saturating_sub(OUTPUT_BYTES));
    }
    String::from_utf8_lossy(&kept).into_owned()
}

/// The last lines of the kernel's console.
pub(super) fn tail(shared: &Path) -> String {
    let text = fs::read(shared.join("console")).unwrap_or_default();
    let text = String::from_utf8_lossy(&text).into_owned();
    let lines: Vec<&str> = text.lines().collect();
    lines[lines.len().saturating_sub(CONSOLE_LINES)..].join("\n")
}

/// The VM's process, killed on drop.
struct Machine(Child);

impl Machine {
    /// Returns true when the VM exits, or false as soon as the condition `enough` holds.
    fn wait(&mut self, what: &str, limit: Duration, enough: impl Fn() -> bool) -> Result<bool> {
        let status = until(what, limit, || match self.0.try_wait() {
            Ok(Some(status)) => Some(Ok(Some(status))),
            Ok(None) => enough().then_some(Ok(None)),
            Err(error) => Some(Err(error)),
        })?;
        match status.map_err(LabError::system("waiting for the VM"))? {
            None => Ok(false),
            Some(status) if status.success() => Ok(true),
            Some(status) => Err(LabError::Argument(format!("the VM failed: {status}"))),
        }
    }
}

impl Drop for Machine {
    fn drop(&mut self) {
        // The VM may have exited already.
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::vm::Shared;

    #[test]
    fn a_machine_may_hang_or_fail_only_after_its_halt() -> Result<()> {
        let job = Job { limit: Duration::from_secs(30), ..Job::new(["true"]) };
        let run = |console: &str, end: &str| {
            let (shared, mut machine) = (Shared::new()?, Command::new("sh"));
            let script = format!("touch up status; echo done; echo {console} >&2; {end}");
            machine.current_dir(&shared.0).args(["-c", &script]);
            boot(machine, &job, &shared.0)
        };
        assert_eq!(run("reboot: System halted", "exec sleep 60")?, "done\n");
        assert_eq!(run("reboot: System halted", "exit 1")?, "done\n");
        assert!(run("Kernel panic", "exit 1").is_err());
        Ok(())
    }
}
