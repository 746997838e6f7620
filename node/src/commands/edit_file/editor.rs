//! Finds and runs the operator's editor.

use std::env;
use std::io::IsTerminal;
use std::path::Path;
use std::process::Command;

use anyhow::{Context, ensure};
use nix::sys::signal::{SigSet, Signal};
use nix::sys::signalfd::{SfdFlags, SignalFd};

use crate::support::question::is_stderr_shown;

/// Whether somebody types on a terminal and sees the output, if only through `tee`. Whoever can use
/// an editor can also answer a question.
pub(super) fn has_operator() -> bool {
    std::io::stdin().is_terminal() && (std::io::stdout().is_terminal() || is_stderr_shown())
}

/// A command for the shell, so it may have arguments.
pub(super) struct Editor(String);

impl Editor {
    pub(super) fn find() -> anyhow::Result<Self> {
        // A script's editor must not give way to a preference of the user who runs it.
        let variables = match has_operator() {
            true => ["SUDO_EDITOR", "VISUAL", "EDITOR"],
            false => ["VISUAL", "EDITOR", "SUDO_EDITOR"],
        };
        let mut named = variables.into_iter().flat_map(env::var);
        if let Some(command) = named.find(|command| !command.trim().is_empty()) {
            return Ok(Self(command));
        }
        ensure!(
            std::io::stdin().is_terminal(),
            "there is no terminal for an editor; use `ssh -t`, or set EDITOR to a program that \
             changes the file"
        );
        let path = env::var_os("PATH").unwrap_or_default();
        let is_installed = |name: &&str| env::split_paths(&path).any(|dir| dir.join(name).exists());
        let found = ["editor", "vi", "nano"].into_iter().find(is_installed);
        found.map(|name| Self(name.to_owned())).context("no editor is installed; set EDITOR")
    }

    /// Returns when the editor has ended. Its output goes to stderr if stdout is for JSON.
    pub(super) fn open(&self, file: &Path, json: bool) -> anyhow::Result<()> {
        let mut command = Command::new("/bin/sh");
        // The shell must outlive a Ctrl-C too.
        command.args(["-c", &format!("trap : INT QUIT; {} \"$1\"", self.0), "sh"]).arg(file);
        if json {
            command.stdout(std::io::stderr());
        }
        // The keys that send these signals are meant for the editor.
        let keys = SigSet::from_iter([Signal::SIGINT, Signal::SIGQUIT]);
        let pending = SignalFd::with_flags(&keys, SfdFlags::SFD_NONBLOCK | SfdFlags::SFD_CLOEXEC)?;
        let mut editor = command.spawn().context("starting the editor")?;
        keys.thread_block()?;
        let status = editor.wait()?;
        while pending.read_signal()?.is_some() {}
        keys.thread_unblock()?;
        ensure!(
            status.success(),
            "the editor `{}` failed ({status}), so nothing was changed",
            self.0
        );
        Ok(())
    }
}
