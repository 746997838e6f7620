//! The hosts that the command line names, by themselves or by a cluster file.

use std::path::Path;

use anyhow::{bail, ensure};
use leasehold_daemon::member::cluster_file::{ClusterFile, DEFAULT_PATH};
use leasehold_daemon::member::refused_file::RefusedFile;
use leasehold_model::Role;

use super::ssh;
use crate::args::{ClusterHosts, NamedHost};
use crate::commands::config;

pub(super) struct WantedHosts {
    /// The text of the cluster file, if one is given.
    pub(super) file: Option<String>,
    pub(super) hosts: Vec<(NamedHost, Role)>,
}

impl WantedHosts {
    pub(super) fn read(words: &[NamedHost], witnesses: &[NamedHost]) -> anyhow::Result<Self> {
        Self::read_without(words, witnesses, &[])
    }

    /// The hosts of a cluster that exists, without the members that are `off`.
    pub(super) fn of_cluster(args: &ClusterHosts, off: &[String]) -> anyhow::Result<Self> {
        let own_file = [NamedHost { name: None, destination: DEFAULT_PATH.to_owned() }];
        let is_default = args.hosts.is_empty() && args.witness.is_empty();
        ensure!(
            !is_default || Path::new(DEFAULT_PATH).exists(),
            "there is no {DEFAULT_PATH} here; name the cluster's hosts"
        );
        let words = if is_default { &own_file[..] } else { &args.hosts };
        let wanted = Self::read_without(words, &args.witness, off)?;
        ensure!(
            !wanted.hosts.is_empty(),
            "every host is declared off; name at least one that is up"
        );
        Ok(wanted)
    }

    fn read_without(
        words: &[NamedHost],
        witnesses: &[NamedHost],
        off: &[String],
    ) -> anyhow::Result<Self> {
        let (files, directors): (Vec<_>, Vec<_>) =
            words.iter().cloned().partition(|host| host.destination.ends_with(".toml"));
        let directors = directors.into_iter().map(|host| (host, Role::Director));
        let witnesses = witnesses.iter().map(|host| (host.clone(), Role::Witness));
        let mut hosts = Vec::from_iter(directors.chain(witnesses));
        let names_hosts = !hosts.is_empty();
        hosts.retain(|(host, _)| !off.contains(host.name.as_ref().unwrap_or(&host.destination)));
        let path = match &files[..] {
            [] => return Ok(Self { file: None, hosts }),
            [file] => Path::new(&file.destination),
            _ => bail!("give only one cluster file"),
        };
        let text = config::read(path)?;
        let checked = ClusterFile::parse(path, &text).and_then(|file| file.config().map(|_| file));
        let members = checked.map_err(RefusedFile::reveal)?.members;
        let listed = members.iter().filter(|member| !names_hosts && !off.contains(&member.name));
        hosts.extend(listed.map(|member| {
            (NamedHost { name: None, destination: ssh::destination_of(member) }, member.role)
        }));
        Ok(Self { file: Some(text), hosts })
    }
}
