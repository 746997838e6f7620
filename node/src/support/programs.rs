//! Runs the host's own programs, such as `systemctl`.

use std::process::{Command, Stdio};

use anyhow::{Context, ensure};

/// Returns a program's output. The error has what it printed, on one line.
pub(crate) fn run(program: &str, arguments: &[&str]) -> anyhow::Result<String> {
    let output = Command::new(program).args(arguments).stdin(Stdio::null()).output();
    let output = output.with_context(|| format!("running {program}"))?;
    let said = String::from_utf8_lossy(&output.stderr);
    let said = Vec::from_iter(said.split_whitespace()).join(" ");
    ensure!(output.status.success(), "`{program} {}` failed: {said}", arguments.join(" "));
    Ok(String::from_utf8_lossy(&output.stdout).trim().to_owned())
}
