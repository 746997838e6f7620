//! `upgrade`: gives the hosts a new version, one at a time.

use std::time::Duration;

use anyhow::{bail, ensure};
use leasehold_daemon::support::out;
use leasehold_node_core::observability::status::Readiness;
use leasehold_node_core::placement::timers::COPIED_FOR_FAILBACK_WITHIN;
use leasehold_node_core::setup::upgrade::{Plan, Step, Turn, plan};
use leasehold_node_core::setup::{Host, Origin};

use super::agent::{Purpose, Request};
use super::hosts::WantedHosts;
use super::package::Package;
use super::remote::{Remote, Remotes};
use super::{DRY_RUN, RUN_AGAIN, advise_to_run_again, ask_unless, backup};
use crate::args::Upgrade;
use crate::support::sheet::{Sheet, Tone, heading, plain};
use crate::support::{interrupt, overview};

pub(crate) fn upgrade(args: &Upgrade) -> anyhow::Result<()> {
    let packages = Package::all(&args.package)?;
    let wanted = WantedHosts::of_cluster(&args.cluster, &[])?;
    let mut remotes = Remotes::log_in(&wanted, "")?;
    let hosts = remotes.survey(&wanted, &packages, &Purpose::Upgrade)?;
    let plan = plan(&hosts)?;
    if plan.turns.is_empty() {
        ensure!(
            plan.stopped.is_empty(),
            "these hosts have {}, but Leasehold does not run on {}; start it there, and see its journal",
            plan.version,
            plan.stopped.join(", ")
        );
        return out::data(&format!("nothing changed: these hosts have {} already", plan.version));
    }
    out::data(&describe(&plan, &hosts, &remotes, args.accept_outage))?;
    if args.cluster.dry_run {
        return out::data(DRY_RUN);
    }
    ask_unless(args.yes, "Upgrade them?")?;
    plan.backups.iter().try_for_each(|own| backup::save(own, &args.cluster.backup_dir))?;
    let Upgrade { accept_outage, timeout, .. } = *args;
    interrupt::advise_during(RUN_AGAIN, move || {
        for turn in &plan.turns {
            let steps = turn.steps(accept_outage);
            let done = remotes[turn.host].named(|remote| take(steps, remote, timeout));
            done.map_err(advise_to_run_again)?;
        }
        finish(&plan, &mut remotes)
    })
}

fn describe(plan: &Plan, hosts: &[Host], remotes: &[Remote], accepts_outage: bool) -> String {
    let mut rows = vec![heading(["HOST", "HAS", "GETS", "RESTARTS"])];
    let mut objections = Vec::new();
    for Turn { host, installs, units } in &plan.turns {
        let Host { destination, facts, .. } = &hosts[*host];
        let gets = match &remotes[*host].package {
            _ if !installs => "-".to_owned(),
            Some(package) if facts.program.origin != Origin::Copy => package.name(),
            Some(_) | None => "the binary and the units".to_owned(),
        };
        let has = facts.program.installed.map(|version| version.to_string()).unwrap_or_default();
        let restarts = Vec::from_iter(units.iter().map(|unit| unit.name())).join(", ");
        rows.push([destination.clone(), has, gets, restarts].map(plain));
        let memberships =
            facts.witnesses.values().chain([&facts.director]).flat_map(|it| &it.membership);
        let found = memberships.filter_map(|own| own.running.as_ref()?.objection.as_ref());
        objections.extend(found.map(|why| match accepts_outage {
            true => format!("Once all members are up, {destination} is restarted even if {why}."),
            false => format!("As things are, the upgrade will stop at {destination}: {why}."),
        }));
    }
    let mut sheet = Sheet::for_stdout();
    sheet.line(Tone::Plain, &format!("The upgrade to {}, in this order:", plan.version));
    sheet.table(&rows);
    sheet.gap();
    objections.iter().for_each(|line| sheet.line(Tone::Warning, line));
    let installing = plan.turns.iter().filter(|turn| turn.installs).map(|turn| &hosts[turn.host]);
    let held = installing.filter(|host| host.facts.program.is_held);
    let held = Vec::from_iter(held.map(|host| host.destination.as_str())).join(", ");
    if !held.is_empty() {
        let text = format!(
            "The package is on hold on {held}. It is upgraded nevertheless, and then held again."
        );
        sheet.line(Tone::Warning, &text);
    }
    if !plan.unnamed_members.is_empty() {
        let names = Vec::from_iter(plan.unnamed_members.iter().cloned()).join(", ");
        sheet.line(Tone::Warning, &format!("These members are not among the hosts: {names}."));
    }
    sheet.line(
        Tone::Warning,
        "Once the last member is upgraded, there is no way back. Read guides/upgrading.md in the \
         new manual first.",
    );
    sheet.text
}

fn take(steps: Vec<Step>, remote: &mut Remote, timeout: Duration) -> anyhow::Result<()> {
    let waited = humantime::format_duration(timeout);
    let first_change =
        steps.iter().position(|step| matches!(step, Step::Install | Step::Restart(_)));
    for (nth, step) in steps.into_iter().enumerate() {
        if Some(nth) == first_change {
            out::note(&format!("upgrading {}", remote.destination));
        }
        match step {
            Step::AwaitCluster(unit) => {
                let request = Request::Obstacle(unit, Readiness::Started);
                if let Some(why) = remote.wait(&request, timeout)? {
                    bail!(
                        "it is not upgraded, since the cluster is not ready after {waited}: {why}"
                    );
                }
            }
            Step::AwaitConsent(unit) => {
                let request = Request::MissingCopy(unit.clone());
                if let Some(why) = remote.wait(&request, timeout.min(COPIED_FOR_FAILBACK_WITHIN))? {
                    out::note(&format!("some connections may break: {why}"));
                }
                if let Some(why) = remote.wait(&Request::ObjectionToStop(unit), timeout)? {
                    bail!("it is not upgraded, since {why}; repair that, or add --accept-outage");
                }
            }
            Step::Install => {
                remote.call(&Request::Upgrade(remote.package.as_ref().map(|own| own.format)))?
            }
            Step::Restart(unit) => remote.call(&Request::RestartIfOutdated(unit))?,
            Step::AwaitReturn(unit, wanted) => {
                if let Some(why) = remote.wait(&Request::Obstacle(unit, wanted), timeout)? {
                    bail!("it is upgraded, but the cluster is not ready after {waited}: {why}");
                }
            }
        }
    }
    Ok(())
}

/// Prints the status, as the last restarted member sees it.
fn finish(plan: &Plan, remotes: &mut [Remote]) -> anyhow::Result<()> {
    let mut sheet = Sheet::for_stdout();
    let last = plan.turns.iter().rev().find_map(|turn| Some((turn.host, turn.units.first()?)));
    if let Some((host, unit)) = last {
        overview::status(&mut sheet, &remotes[host].named(|remote| remote.status(unit))?, false);
        sheet.gap();
    }
    out::data(&format!("\n{}These hosts have {} now.", sheet.text, plan.version))
}
