//! Runs a member's CLI commands, in the foreground or in the background.

use std::path::PathBuf;
use std::sync::mpsc::{Receiver, sync_channel};
use std::time::Duration;

use super::Cluster;
use crate::{Host, Result};

/// A command running in the background on a member. Dropping it does not wait for it.
#[derive(Debug)]
pub struct BackgroundCommand {
    description: String,
    result: Receiver<Result<String>>,
}

impl BackgroundCommand {
    /// The command's arguments, or the description that was passed to [`MemberCli::spawn`].
    pub fn description(&self) -> &str {
        &self.description
    }

    /// The command's output or error; `None` if it does not finish within `limit`.
    pub fn result(&self, limit: Duration) -> Option<Result<String>> {
        self.result.recv_timeout(limit).ok()
    }
}

/// A handle that runs a member's CLI commands without borrowing the cluster.
#[derive(Clone, Debug)]
pub struct MemberCli {
    pub host: Host,
    pub data_dir: PathBuf,
    program: String,
}

impl MemberCli {
    /// Runs a CLI command on this member and returns its stdout. The error contains its stderr.
    pub fn cli(&self, words: &[&str]) -> Result<String> {
        let data_dir = self.data_dir.display().to_string();
        let mut arguments = vec!["--data-dir", data_dir.as_str()];
        arguments.extend(words);
        self.host.run(&self.program, &arguments)
    }

    /// Like [`cli`](Self::cli), with `input` on the command's standard input.
    pub fn feed(&self, words: &[&str], input: &str) -> Result<String> {
        let data_dir = self.data_dir.display().to_string();
        let mut arguments = vec!["--data-dir", data_dir.as_str()];
        arguments.extend(words);
        self.host.feed(&self.program, &arguments, input)
    }

    /// Runs `work` with this handle on a new thread.
    pub fn spawn(
        &self,
        what: &str,
        work: impl FnOnce(&MemberCli) -> Result<String> + Send + 'static,
    ) -> BackgroundCommand {
        let (sender, answer) = sync_channel(1);
        let desk = self.clone();
        std::thread::spawn(move || {
            // The caller may have dropped the `BackgroundCommand`.
            let _ = sender.send(work(&desk));
        });
        BackgroundCommand { description: what.to_owned(), result: answer }
    }

    /// Runs a command in the background.
    pub fn run_in_background(&self, words: &[&str]) -> BackgroundCommand {
        let all: Vec<String> = words.iter().map(|word| (*word).to_owned()).collect();
        self.spawn(&words.join(" "), move |desk| {
            desk.cli(&all.iter().map(String::as_str).collect::<Vec<_>>())
        })
    }
}

impl Cluster {
    pub fn member_cli(&self, index: usize) -> MemberCli {
        let node = &self.nodes[index];
        let (host, data_dir) = (node.host.clone(), node.data_dir.clone());
        let program = node.binary.as_ref().unwrap_or(&self.binary).display().to_string();
        MemberCli { host, data_dir, program }
    }
}
