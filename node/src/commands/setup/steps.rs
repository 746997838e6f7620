//! Takes the steps of a plan, and shows the cluster that results.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use anyhow::{Context, bail};
use leasehold_daemon::member::cluster_file::ClusterFile;
use leasehold_daemon::support::out::{self, StatusLine};
use leasehold_daemon::support::status::decode;
use leasehold_model::Role;
use leasehold_node_core::setup::{Goal, Plan, PlannedMember, Step};

use super::agent::{Request, Secrets};
use super::checks::closed_ports;
use super::remote::{Remote, on_all, on_host};
use crate::commands::wait::POLL_INTERVAL;
use crate::support::overview;
use crate::support::sheet::Sheet;

pub(super) fn take(remotes: &mut [Remote], plan: &Plan) -> anyhow::Result<()> {
    let steps = BTreeSet::from_iter(plan.members.iter().flat_map(|member| &member.steps).copied());
    let last_opening = steps.iter().rfind(|step| matches!(step, Step::OpenFirewall(_))).copied();
    for step in steps {
        let is_due = |nth: &usize| plan.members[*nth].steps.contains(&step);
        let hosts = (0..remotes.len()).filter(is_due).map(|nth| remotes[nth].destination.as_str());
        out::note(&format!("{} on {}", doing(step), Vec::from_iter(hosts).join(", ")));
        let secrets =
            (step == Step::WriteSecret).then(|| fetch_secrets(remotes, plan)).transpose()?;
        on_all(remotes, |nth, remote| match is_due(&nth) {
            true => remote.call(&request(step, &plan.members[nth], remote, secrets.as_ref())?),
            false => Ok(()),
        })?;
        if Some(step) == last_opening
            && let Some((_, reason)) = closed_ports(remotes, plan)?.pop_first()
        {
            bail!("{reason}, although the port is open there; look for a firewall between them");
        }
    }
    Ok(())
}

fn doing(step: Step) -> String {
    match step {
        Step::Install => "installing Leasehold".to_owned(),
        Step::OpenFirewall(firewall) => format!("opening the port in {}", firewall.name()),
        Step::WriteSecret => "writing the secret".to_owned(),
        Step::WriteFile => "writing the cluster file".to_owned(),
        Step::Start => "starting Leasehold".to_owned(),
    }
}

/// The secret is on its first director's disk before any other host gets it, so no run loses it.
fn fetch_secrets(remotes: &mut [Remote], plan: &Plan) -> anyhow::Result<Secrets> {
    let request = Request::Secrets(secret_path(&plan.members[plan.secret_source])?);
    let source = &mut remotes[plan.secret_source];
    source.call(&request).map_err(|why| on_host(source, &why))
}

fn secret_path(member: &PlannedMember) -> anyhow::Result<PathBuf> {
    let text = member.unit.file.as_ref().unwrap_or(&member.file);
    Ok(ClusterFile::parse(Path::new(&member.file_path()), text)?.secret_path)
}

fn request(
    step: Step,
    member: &PlannedMember,
    remote: &Remote,
    secrets: Option<&Secrets>,
) -> anyhow::Result<Request> {
    Ok(match step {
        Step::Install => {
            let package = remote.package.as_ref().filter(|_| remote.version.is_none());
            Request::Install(package.map(|package| package.format))
        }
        Step::OpenFirewall(firewall) => {
            Request::OpenFirewall { firewall, address: member.listed.address.clone() }
        }
        Step::WriteSecret => {
            let secrets = secrets.context("the secret was not fetched")?;
            let text = match member.listed.role {
                Role::Director => &secrets.of_directors,
                Role::Witness => &secrets.of_witnesses,
            };
            Request::Create { path: secret_path(member)?, text: text.clone() }
        }
        Step::WriteFile => {
            Request::Create { path: member.file_path().into(), text: member.file.clone() }
        }
        Step::Start => Request::Start(member.unit_name()),
    })
}

/// Waits for the cluster, starts any rehearsal, and prints the status.
pub(super) fn finish(
    remotes: &mut [Remote],
    plan: &Plan,
    goal: &Goal,
    timeout: Duration,
) -> anyhow::Result<()> {
    let director = &mut remotes[plan.secret_source];
    let (status, rehearsal) =
        final_state(director, goal, timeout).map_err(|why| on_host(director, &why))?;
    let mut sheet = Sheet::for_stdout();
    overview::status(&mut sheet, &decode(&status)?, false);
    out::data(&format!("\n{}", sheet.text))?;
    if !rehearsal.trim().is_empty() {
        out::data(&format!("\n{}\nRun that on {}.", rehearsal.trim(), director.destination))?;
    }
    Ok(())
}

/// The status document, and the report of a rehearsal.
fn final_state(
    director: &mut Remote,
    goal: &Goal,
    timeout: Duration,
) -> anyhow::Result<(String, String)> {
    wait(director, timeout)?;
    let mut rehearsal = String::new();
    if let Goal::Keepalived(config) = goal {
        ((), rehearsal) = director.call_with_output(&Request::Rehearse(config.clone()))?;
    }
    Ok((director.call(&Request::Status)?, rehearsal))
}

fn wait(director: &mut Remote, timeout: Duration) -> anyhow::Result<()> {
    let begun = Instant::now();
    let mut line = StatusLine::default();
    while let Some(obstacle) = director.call::<Option<String>>(&Request::Obstacle)? {
        if begun.elapsed() >= timeout {
            let waited = humantime::format_duration(timeout);
            bail!("Leasehold is started, but the cluster is not ready after {waited}: {obstacle}");
        }
        if out::is_stderr_terminal() {
            line.show(&format!("waiting for the cluster ({} s)", begun.elapsed().as_secs()));
        }
        std::thread::sleep(POLL_INTERVAL);
    }
    Ok(())
}
