//! The scripts of a migration, as keepalived has them and as the operator has changed them since.

use std::collections::{BTreeMap, BTreeSet};

use leasehold_model::phrases::IMPORT_MESSAGE;
use leasehold_model::{Config, Notify, Script, Unit, VirtualServer};
use leasehold_node_config::shell;
use leasehold_raft_core::state::{RevisionView, State};
use serde::{Deserialize, Serialize};

use super::checks::command;
use super::report::names;
use super::{Inspections, ObjectionKind, Report};

/// What a command line and the files that it runs appear to do.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct ScriptEffects {
    pub stops_keepalived: bool,
    /// It then exits with a failure, so it also works as a check.
    pub fails_after_stopping: bool,
}

impl ScriptEffects {
    #[must_use]
    pub fn of(text: &str) -> Self {
        Self {
            stops_keepalived: shell::stops_keepalived(text),
            fails_after_stopping: shell::fails_after_stopping(text),
        }
    }
}

/// The revisions of this rehearsal, the newest first.
pub(super) fn revisions(state: &State) -> impl Iterator<Item = RevisionView<'_>> {
    state.revisions().rev().take_while(|revision| !revision.config.instances.is_empty())
}

/// What keepalived runs, whatever the operator has edited in the cluster file.
pub(super) fn imported(state: &State) -> &Config {
    let import = revisions(state).find(|revision| {
        revision.origin.is_some_and(|origin| origin.note.message == IMPORT_MESSAGE)
    });
    import.map_or(&state.config, |revision| revision.config)
}

/// The command lines whose [effects](ScriptEffects) `director` reads.
#[must_use]
pub fn command_lines(state: &State, director: &str) -> BTreeSet<String> {
    let mut lines = BTreeSet::new();
    for RevisionView { config, .. } in revisions(state) {
        lines.extend(config.scripts.values().map(|script| script.at(director).command));
        lines.extend(notify_scripts(config, director).into_iter().map(|(_, line)| line));
        lines.extend(config.virtual_servers.iter().flat_map(run_at_failure).cloned());
    }
    lines
}

/// The command lines that run when a real server fails.
pub(super) fn run_at_failure(server: &VirtualServer) -> impl Iterator<Item = &String> {
    let checks = server.real_servers.iter().flat_map(|real| &real.checks).filter_map(command);
    let scripts = server.real_servers.iter().flat_map(|real| &real.notify_down);
    scripts.chain(&server.quorum_down).map(|script| &script.command).chain(checks)
}

/// The notify settings of a unit's instances and of its sync group.
pub(super) fn notify_settings(unit: &Unit<'_>, director: &str) -> Vec<Notify> {
    let own = unit.members.iter().map(|(_, instance)| instance.notify_at(director));
    own.chain(unit.sync_group.map(|group| group.notify_at(director))).collect()
}

pub(super) fn has_master_script(unit: &Unit<'_>, director: &str) -> bool {
    let all = notify_settings(unit, director);
    all.iter().any(|own| own.notify_master.is_some() || own.notify.is_some())
}

pub(super) fn has_stop_script(config: &Config, director: &str) -> bool {
    let all = notify_scripts(config, director);
    all.iter().any(|(setting, _)| matches!(*setting, "notify_stop" | "notify"))
}

/// The setting and command line of each notify script, also of the virtual and real servers.
fn notify_scripts(config: &Config, director: &str) -> BTreeSet<(&'static str, String)> {
    let mut all = BTreeSet::new();
    let mut add = |setting, script: Option<&Script>| {
        all.extend(script.map(|script| (setting, script.command.clone())));
    };
    for own in config.units_at(director).iter().flat_map(|unit| notify_settings(unit, director)) {
        own.scripts().into_iter().for_each(|(setting, script)| add(setting, script.as_ref()));
    }
    for server in &config.virtual_servers {
        add("quorum_up", server.quorum_up.as_deref());
        add("quorum_down", server.quorum_down.as_deref());
        for real in &server.real_servers {
            add("notify_up", real.notify_up.as_deref());
            add("notify_down", real.notify_down.as_deref());
        }
    }
    all
}

/// Whether `director` would run any script, for a check or a notification.
#[must_use]
pub fn runs_scripts(config: &Config, director: &str) -> bool {
    let servers = config.virtual_servers.iter();
    !config.scripts.is_empty()
        || !notify_scripts(config, director).is_empty()
        || servers.flat_map(run_at_failure).next().is_some()
}

/// Lists the notify scripts. A rehearsal can't try them, so it objects if they would run in the
/// unit's sandbox. It only names any other sandbox, whose rules it can neither know nor lift.
pub(super) fn add_notify_scripts(report: &mut Report, state: &State, inspections: &Inspections) {
    let mut hosts: BTreeMap<_, Vec<_>> = BTreeMap::new();
    let mut sandboxed = BTreeSet::new();
    for (node, own) in inspections {
        let name = state.name_of(*node);
        for (setting, line) in notify_scripts(&state.config, &name) {
            hosts.entry(format!("{setting} `{line}`")).or_default().push(name.clone());
            sandboxed.extend(own.has_own_mounts.then_some(*node));
        }
    }
    let lines = hosts.iter().map(|(script, names)| format!("{script} on {}", names.join(" and ")));
    report.notify_scripts = lines.collect();
    let (foreign, sandboxed): (BTreeSet<_>, BTreeSet<_>) =
        sandboxed.into_iter().partition(|node| inspections[node].runs_without_systemd);
    if !foreign.is_empty() {
        report.differences.push(format!(
            "on {}, notify scripts inherit the daemon's container or sandbox; make sure that it \
             lets them mount and write what they need",
            names(state, &foreign).join(" and ")
        ));
    }
    if !sandboxed.is_empty() {
        let reason = format!(
            "on {}, notify scripts would run in the sandbox of Leasehold's unit, where they can't \
             mount, load modules, or write to /usr, /boot, /home or /root",
            names(state, &sandboxed).join(" and ")
        );
        let remedy = "run `leasehold migrate lift-sandbox` there";
        report.objections.push(ObjectionKind::Sandbox.because(reason, remedy));
    }
}
