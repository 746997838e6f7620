//! What a bug report needs of this machine. It may contain secrets.

use std::collections::BTreeMap;
use std::io::ErrorKind;
use std::path::Path;
use std::process::Stdio;
use std::time::Duration;

use anyhow::{Context, ensure};
use leasehold_node_config::text;
use leasehold_raft::clock::unix_ms;
use serde::{Deserialize, Serialize};
use tokio::process::Command;

use crate::support::log;
use crate::support::utc::utc;

const FILES: [(&str, &str); 5] = [
    ("kernel", "/proc/version"),
    ("system", "/etc/os-release"),
    ("uptime", "/proc/uptime"),
    ("load", "/proc/loadavg"),
    ("memory", "/proc/meminfo"),
];

/// Only connected and default routes are listed, because a router can have a million others.
const PROGRAMS: [(&str, &str, &str); 6] = [
    ("addresses", "ip", "address show"),
    ("routes", "ip", "-4 route show scope link"),
    ("routes", "ip", "-4 route show default"),
    ("routes", "ip", "-6 route show default"),
    ("rules", "ip", "rule show"),
    ("journal", "journalctl", "--identifier=leasehold --lines=2000 --utc --output=short-iso"),
];

const PROGRAM_TIMEOUT: Duration = Duration::from_secs(8);

#[derive(Default, Serialize, Deserialize)]
#[serde(default)]
pub struct HostReport {
    /// Lines of text, by topic.
    pub topics: BTreeMap<String, Vec<String>>,
    pub cluster_file: Option<String>,
    /// Why a topic could not be read.
    pub missing: BTreeMap<String, String>,
}

impl HostReport {
    /// Reads all that needs no daemon.
    pub async fn read(cluster_file: Option<&Path>) -> Self {
        let mut report = Self::default();
        report.add("time", Ok(utc(unix_ms())));
        for (topic, path) in FILES {
            report.add(topic, tokio::fs::read_to_string(path).await.context(path));
        }
        let has_journal = Path::new("/run/systemd/journal").exists();
        for (topic, program, arguments) in PROGRAMS {
            if topic != "journal" || has_journal {
                let mut command = Command::new(program);
                let printed = output(command.args(arguments.split(' ')), PROGRAM_TIMEOUT).await;
                report.add(topic, printed.context(program));
            }
        }
        if let Some(path) = cluster_file {
            match tokio::fs::read(path).await {
                Ok(bytes) => report.cluster_file = Some(text::decode(&bytes)),
                Err(error) if error.kind() == ErrorKind::NotFound => {}
                Err(error) => report.add("cluster file", Err(error.into())),
            }
        }
        report
    }

    /// The report with what only the running daemon knows: its command line and its log.
    pub(crate) async fn read_in_daemon(cluster_file: Option<&Path>) -> Self {
        let mut report = Self::read(cluster_file).await;
        let words = std::env::args_os().map(|word| word.to_string_lossy().into_owned());
        report.add("command_line", Ok(words.collect::<Vec<_>>().join(" ")));
        report.topics.insert("log".to_owned(), log::recent_lines());
        report
    }

    fn add(&mut self, topic: &str, text: anyhow::Result<String>) {
        match text {
            Ok(text) => {
                let lines = self.topics.entry(topic.to_owned()).or_default();
                lines.extend(text.lines().map(str::to_owned));
            }
            Err(error) => drop(self.missing.insert(topic.to_owned(), format!("{error:#}"))),
        }
    }
}

/// What `command` prints. A failure counts only if it prints nothing.
pub async fn output(command: &mut Command, limit: Duration) -> anyhow::Result<String> {
    let running = command.stdin(Stdio::null()).kill_on_drop(true).output();
    let ended = tokio::time::timeout(limit, running).await.ok().context("it took too long")??;
    let complaint = String::from_utf8_lossy(&ended.stderr);
    let complaint = complaint.lines().last().unwrap_or("it failed");
    ensure!(ended.status.success() || !ended.stdout.is_empty(), "{complaint}");
    Ok(String::from_utf8_lossy(&ended.stdout).into_owned())
}
