//! The plan, as the operator sees it before the question.

use std::collections::BTreeMap;

use leasehold_daemon::member::cluster_file::DEFAULT_PATH;
use leasehold_node_core::setup::{Goal, Plan, PlannedMember, Step};

use super::package::Package;
use super::remote::Remote;
use crate::support::sheet::{Sheet, Tone, heading, plain};

const INDENT: &str = "  ";

pub(super) fn plan(plan: &Plan, goal: &Goal, remotes: &[Remote]) -> String {
    let mut rows = vec![heading(["HOST", "NAME", "ROLE", "ADDRESS"])];
    let mut hosts_by_step: BTreeMap<(Step, String), Vec<&str>> = BTreeMap::new();
    for (member, remote) in plan.members.iter().zip(remotes) {
        let listed = member.listed.clone();
        let host = &remote.destination;
        rows.push([host.clone(), listed.name, listed.role.to_string(), listed.address].map(plain));
        for step in &member.steps {
            hosts_by_step.entry((*step, action(*step, member, remote))).or_default().push(host);
        }
    }
    let mut sheet = Sheet::for_stdout();
    sheet.table(&rows);
    // Other files may have passwords.
    let is_new = plan.members.iter().all(|member| member.unit.membership.is_none());
    if is_new && !matches!(goal, Goal::File(_)) {
        sheet.gap();
        sheet.line(Tone::Dim, &format!("{DEFAULT_PATH}:"));
        let lines = plan.members[plan.secret_source].file.lines().filter(|line| !line.is_empty());
        lines.for_each(|line| sheet.with_margin(INDENT, Tone::Plain, line));
    }
    sheet.gap();
    sheet.line(Tone::Dim, "To do:");
    for ((_, action), hosts) in hosts_by_step {
        sheet.with_margin(INDENT, Tone::Plain, &format!("{action} on {}", hosts.join(", ")));
    }
    if matches!(goal, Goal::Keepalived(_)) && !plan.is_configured {
        let rehearse = "rehearse keepalived's configuration, while keepalived goes on serving";
        sheet.with_margin(INDENT, Tone::Plain, rehearse);
    }
    sheet.gap();
    warnings(plan, remotes).for_each(|warning| sheet.line(Tone::Warning, &warning));
    sheet.text
}

fn action(step: Step, member: &PlannedMember, remote: &Remote) -> String {
    match step {
        Step::Install if remote.version.is_some() => "install the units and sysctls".to_owned(),
        Step::Install => {
            let package = remote.package.as_ref().map(Package::name);
            format!(
                "install {}",
                package.as_deref().unwrap_or("this binary, its units and its sysctls")
            )
        }
        Step::OpenFirewall(firewall) => {
            format!("open port {} in {}", member.port(), firewall.name())
        }
        Step::WriteSecret => "write the secret".to_owned(),
        Step::WriteFile => format!("write {}", member.file_path()),
        Step::Start => format!("enable and start {}", member.unit_name()),
    }
}

fn warnings(plan: &Plan, remotes: &[Remote]) -> impl Iterator<Item = String> {
    let kept = remotes.iter().filter(|remote| remote.has_other_version()).map(|remote| {
        let version = remote.version.as_deref().unwrap_or_default();
        format!("{} keeps its {version}; setup upgrades nothing.", remote.destination)
    });
    let is_plain_pair = plan.members.len() == 2 && !plan.has_arbiter;
    let pair = "A pair does not survive its holder's death without --witness or an arbiter; see \
                pair.md in the manual.";
    kept.chain(is_plain_pair.then(|| pair.to_owned()))
}
