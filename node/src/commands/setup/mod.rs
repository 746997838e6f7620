//! `setup`: makes a cluster of bare hosts, over ssh.
//!
//! It logs in to each host once ([`shell`]), and starts an [`agent`] there. The agents survey the hosts,
//! [`leasehold_node_core::setup`] makes the plan, and [`checks`] tries the ports and the VIPs. Only
//! then do the [`steps`] change anything.

pub(crate) mod agent;
mod checks;
mod describe;
mod keepalived;
mod package;
mod remote;
mod shell;
mod ssh;
mod steps;

use std::path::Path;

use anyhow::{anyhow, bail, ensure};
use leasehold_daemon::member::cluster_file::ClusterFile;
use leasehold_daemon::member::refused_file::RefusedFile;
use leasehold_daemon::support::out;
use leasehold_model::Role;
use leasehold_node_core::setup::{Choices, Goal, Host, HostFacts, Installation, names, plan};
use leasehold_raft::identity::check_name;

use super::config;
use crate::args::{NamedHost, Setup};
use crate::support::interrupt;
use crate::support::question::{ask_yes, can_ask};
use agent::Request;
use package::Package;
use remote::{Remote, on_all};

const RUN_AGAIN: &str = "run the same command again to finish";

type WantedHost = (NamedHost, Role);

pub(crate) fn setup(args: &Setup) -> anyhow::Result<()> {
    let packages = args.package.iter().map(|path| Package::new(path));
    let packages: Vec<Package> = packages.collect::<anyhow::Result<_>>()?;
    let (file, wanted) = read_arguments(args)?;
    let destinations = Vec::from_iter(wanted.iter().map(|(host, _)| host.destination.as_str()));
    out::note(&format!("checking {}", destinations.join(", ")));
    // One host at a time, since ssh and sudo may ask questions.
    let remotes = destinations.iter().map(|destination| Remote::log_in(destination));
    let mut remotes: Vec<Remote> = remotes.collect::<anyhow::Result<_>>()?;
    on_all(&mut remotes, |_, remote| remote.start_agent(&packages))?;
    let hosts = survey(&mut remotes, &wanted, file.as_deref(), !args.vip.is_empty())?;
    let goal = match file {
        Some(text) => Goal::File(text),
        None if args.from_keepalived => {
            Goal::Keepalived(keepalived::import(&mut remotes, &hosts)?.into())
        }
        None => Goal::Vips(args.vip.clone()),
    };
    let mut plan = plan(&goal, &choices(args), &hosts)?;
    checks::run(&mut remotes, &hosts, &goal, &mut plan, args.open_firewall)?;

    let will_rehearse = args.from_keepalived && !plan.is_configured;
    if will_rehearse || plan.members.iter().any(|member| !member.steps.is_empty()) {
        out::data(&describe::plan(&plan, &goal, &remotes))?;
        if args.dry_run {
            return out::data("This was a dry run, and nothing was changed.");
        }
        ensure!(
            args.yes || can_ask(),
            "nothing was changed; to set this up from a script, add --yes"
        );
        if !args.yes {
            ask_yes("Set this up?")?;
        }
    } else {
        out::data("nothing changed: these hosts are set up already")?;
    }
    let timeout = args.timeout;
    interrupt::advise_during(RUN_AGAIN, move || {
        steps::take(&mut remotes, &plan).map_err(|why| anyhow!("{why:#}; then {RUN_AGAIN}"))?;
        steps::finish(&mut remotes, &plan, &goal, timeout)
    })
}

/// The text of the finished cluster file, if one is given, and the hosts with their roles.
fn read_arguments(args: &Setup) -> anyhow::Result<(Option<String>, Vec<WantedHost>)> {
    let (files, directors): (Vec<_>, Vec<_>) =
        args.hosts.iter().cloned().partition(|host| host.destination.ends_with(".toml"));
    let witnesses = args.witness.iter().map(|host| (host.clone(), Role::Witness));
    let mut hosts =
        Vec::from_iter(directors.into_iter().map(|h| (h, Role::Director)).chain(witnesses));
    let path = match &files[..] {
        [] if args.vip.is_empty() && !args.from_keepalived => {
            bail!(
                "say what to serve: add --vip ADDRESS or --from-keepalived, or give a cluster file"
            )
        }
        [] => return Ok((None, hosts)),
        [file] => Path::new(&file.destination),
        _ => bail!("give only one cluster file"),
    };
    let is_named = hosts.iter().any(|(host, _)| host.name.is_some());
    ensure!(
        args.vip.is_empty()
            && !args.from_keepalived
            && !is_named
            && choices(args) == Choices::default(),
        "{} describes the whole cluster; put names, VIPs and other settings into it",
        path.display()
    );
    let text = config::read(path)?;
    let checked = ClusterFile::parse(path, &text).and_then(|file| file.config().map(|_| file));
    let file = checked.map_err(RefusedFile::reveal)?;
    if hosts.is_empty() {
        hosts.extend(file.members.iter().map(|member| {
            (NamedHost { name: None, destination: ssh::destination_of(member) }, member.role)
        }));
    }
    Ok((Some(text), hosts))
}

fn choices(args: &Setup) -> Choices {
    let Setup { interface, network, port, vrid, timing, .. } = args;
    let interface = interface.clone();
    let timing = timing.clone();
    Choices { interface, network: *network, port: *port, vrid: *vrid, timing }
}

fn survey(
    remotes: &mut [Remote],
    wanted: &[WantedHost],
    file: Option<&str>,
    listens_for_adverts: bool,
) -> anyhow::Result<Vec<Host>> {
    let request = Request::Survey { file: file.map(str::to_owned), listens_for_adverts };
    let hosts = on_all(remotes, |nth, remote| {
        let mut facts: HostFacts = remote.call(&request)?;
        facts.ssh_address = remote.shell.ssh_address.parse().ok();
        if remote.version.is_none() {
            facts.installation = Installation::Missing;
        }
        let (NamedHost { name, destination }, role) = wanted[nth].clone();
        Ok(Host { destination, name, role, facts })
    })?;
    for (host, name) in hosts.iter().zip(names(&hosts)).filter(|_| file.is_none()) {
        let destination = &host.destination;
        check_name(&name)
            .map_err(|why| anyhow!("{why}; choose a name, as in ds1={destination}"))?;
    }
    Ok(hosts)
}
