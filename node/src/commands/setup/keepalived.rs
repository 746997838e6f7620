//! Imports the keepalived.conf of other hosts. Each agent parses its own file, and records what the
//! parser reads. The import of all files then reads those records.

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

use anyhow::ensure;
use leasehold_daemon::director::processes_named;
use leasehold_model::{Config, Role};
use leasehold_node_config::keepalived::{self, Included, Includes, Source};
use leasehold_node_core::setup::{Host, names, short_name};
use serde::{Deserialize, Serialize};

use super::agent::Request;
use super::remote::{Remote, on_all};
use crate::commands::config;
use crate::support::include::Disk;

const DEFAULT_PATH: &str = "/etc/keepalived/keepalived.conf";

/// A host's keepalived.conf, and all that it refers to.
#[derive(Default, Serialize, Deserialize)]
pub(super) struct Recording {
    path: String,
    text: String,
    /// By the including file, and then by the pattern.
    includes: BTreeMap<String, BTreeMap<String, Result<Included, String>>>,
    users: BTreeSet<String>,
    /// What the running keepalived compares `@id` with.
    config_id: Option<String>,
}

pub(super) fn import(remotes: &mut [Remote], hosts: &[Host]) -> anyhow::Result<Config> {
    // A cluster that has moved in no longer needs keepalived's files.
    let mut memberships = hosts.iter().filter_map(|host| host.facts.director.membership.as_ref());
    if let Some(config) = memberships.find_map(|membership| membership.config.clone()) {
        return Ok(config);
    }
    let names = names(hosts);
    let recordings = on_all(remotes, |nth, remote| match hosts[nth].role {
        Role::Director => remote.call(&Request::ReadKeepalived(names[nth].clone())),
        Role::Witness => Ok(None),
    })?;
    let named = names.iter().zip(recordings);
    let replay = Replay(named.filter_map(|(name, found)| Some((name.clone(), found?))).collect());
    ensure!(
        !replay.0.is_empty(),
        "no director has {DEFAULT_PATH}; name keepalived's hosts, or use --vip"
    );
    let files =
        Vec::from_iter(replay.0.iter().map(|(name, found)| format!("{name}:{}", found.path)));
    let sources = Vec::from_iter(replay.0.iter().zip(&files).map(|((name, found), file)| Source {
        node: Some(name),
        file,
        text: &found.text,
    }));
    config::merge_sources(&sources, &replay, keepalived::lost_at_stop(&sources, &replay))
}

/// The recordings by director. A file is called `DIRECTOR:PATH`.
struct Replay(BTreeMap<String, Recording>);

impl Includes for Replay {
    fn include(&self, from: &str, pattern: &str) -> Result<Included, String> {
        let (director, path) = from.split_once(':').unwrap_or_default();
        let recorded = self.0.get(director).and_then(|host| host.includes.get(path)?.get(pattern));
        let mut included = recorded.ok_or("the host did not read this file")?.clone()?;
        for (name, _) in included.files.iter_mut().chain(&mut included.skipped) {
            *name = format!("{director}:{name}");
        }
        Ok(included)
    }

    fn has_user(&self, name: &str) -> bool {
        self.0.values().any(|host| host.users.contains(name))
    }

    fn config_id(&self, director: &str) -> Option<&str> {
        self.0.get(director)?.config_id.as_deref()
    }
}

/// Reads this host's files as `director`. `None` if it has none.
pub(super) fn record(director: &str) -> anyhow::Result<Option<Recording>> {
    let command_lines = processes_named("keepalived")
        .filter_map(|pid| std::fs::read_to_string(format!("/proc/{pid}/cmdline")).ok());
    let command_lines = Vec::from_iter(command_lines);
    let find = |letter, name| command_lines.iter().find_map(|line| option(line, letter, name));
    let hostname = nix::sys::utsname::uname()?.nodename().to_string_lossy().into_owned();
    let default_id = (!command_lines.is_empty()).then(|| short_name(&hostname).to_owned());
    let config_id = find('i', "--config-id").or(default_id);
    let given = find('f', "--use-file");
    let Some(path) =
        given.or_else(|| Path::new(DEFAULT_PATH).exists().then(|| DEFAULT_PATH.into()))
    else {
        return Ok(None);
    };
    let text = config::read(Path::new(&path))?;
    let recorder = Recorder::default();
    let node = Some(config_id.as_deref().unwrap_or(director));
    drop(keepalived::to_config(&[Source { node, file: &path, text: &text }], &recorder));
    Ok(Some(Recording { path, text, config_id, ..recorder.0.into_inner() }))
}

/// The value of one of keepalived's options, in a command line of `/proc`.
fn option(command_line: &str, letter: char, name: &str) -> Option<String> {
    /// The short options that take the rest of their word as a value.
    const WITH_VALUE: &str = "bcefgimprsuSMT";
    let mut words = command_line.split('\0');
    let rest = words.find_map(|word| match word.strip_prefix("--") {
        Some(_) => word.strip_prefix(name).map(|rest| rest.trim_start_matches('=')),
        None => word
            .strip_prefix('-')?
            .trim_start_matches(|c| !WITH_VALUE.contains(c))
            .strip_prefix(letter),
    })?;
    Some(if rest.is_empty() { words.next()? } else { rest }.to_owned())
}

#[derive(Default)]
struct Recorder(RefCell<Recording>);

impl Includes for Recorder {
    fn include(&self, from: &str, pattern: &str) -> Result<Included, String> {
        let included = Disk.include(from, pattern);
        let mut recording = self.0.borrow_mut();
        let of_file = recording.includes.entry(from.to_owned()).or_default();
        of_file.insert(pattern.to_owned(), included.clone());
        included
    }

    fn has_user(&self, name: &str) -> bool {
        let exists = Disk.has_user(name);
        self.0.borrow_mut().users.extend(exists.then(|| name.to_owned()));
        exists
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_running_keepalived_may_name_another_file() {
        let file = |line: &str| option(line, 'f', "--use-file");
        for options in ["-f\0/k.conf", "-nlf/k.conf", "--use-file\0/k.conf", "--use-file=/k.conf"] {
            let line = format!("keepalived\0--dont-fork\0-ifirst\0{options}\0");
            assert_eq!(file(&line).as_deref(), Some("/k.conf"), "{options}");
            assert_eq!(option(&line, 'i', "--config-id").as_deref(), Some("first"));
        }
        assert_eq!(file("keepalived\0--dont-fork\0"), None);
    }
}
