//! The members on this host: their units, and what their daemons say.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

use anyhow::bail;
use leasehold_model::Config;
use leasehold_node_core::observability::status::{Readiness, Status};
use leasehold_node_core::setup::{Export, INSTANCE, Membership, RunningMember, Unit};
use leasehold_raft::identity::{Directory, Identity};

use super::program::{BINARY, OWN_BINARY, are_equal};
use crate::args::{DATA_DIR, Output};
use crate::commands::{config, health, leave, members, migrate, show};
use crate::support::client::Target;
use crate::support::programs::run;
use crate::support::{sandbox, units};

pub(super) fn data_dir(unit: &Unit) -> PathBuf {
    match unit {
        Unit::Director => DATA_DIR.into(),
        Unit::Witness(instance) => units::witness_data_dir(instance),
    }
}

pub(super) fn daemon(target: &Target, unit: &Unit) -> Target {
    target.in_directory(data_dir(unit))
}

/// Without `reads_log`, only a running member has an export.
pub(super) fn membership(
    target: &Target,
    unit: &Unit,
    reads_log: bool,
) -> anyhow::Result<Option<Membership>> {
    let data_dir = data_dir(unit);
    if !Directory::is_occupied(&data_dir) {
        return Ok(None);
    }
    let (settings, _) = Identity::read(&data_dir)?;
    let target = daemon(target, unit);
    let running = show::fetch(&target).ok().map(|status| RunningMember {
        holds_vips: status.nodes.iter().any(|own| own.name == status.own_name() && own.holds > 0),
        is_rehearsing: *unit == Unit::Director && migrate::is_rehearsing(&target),
        objection: objection(&status),
        passed_endpoints: passed_endpoints(&status),
        is_removed: status.node.removed,
        too_old_member: status.too_old_members().next().map(|old| old.name.clone()),
    });
    Ok(Some(Membership {
        cluster: settings.cluster,
        name: settings.name,
        listen: settings.listen,
        config: running_config(&target),
        export: (reads_log || running.is_some()).then(|| export(&data_dir)).flatten(),
        running,
    }))
}

fn passed_endpoints(status: &Status) -> BTreeSet<String> {
    let endpoints = status.tracked.iter().filter(|check| check.kind == "endpoint");
    let passed = endpoints.filter(|check| check.result == "passed" || check.passed_before);
    passed.filter_map(|check| check.name.clone()).collect()
}

fn running_config(target: &Target) -> Option<Config> {
    let config = config::parse_export("", &config::fetch(target, true, None).ok()?).ok()?;
    (config != Config::default()).then_some(config)
}

/// In a process of its own, since a damaged log can end that.
fn export(data_dir: &Path) -> Option<Export> {
    let arguments = ["export", "--cluster", "--local", "--json", "--data-dir", data_dir.to_str()?];
    serde_json::from_str(&run(OWN_BINARY, &arguments).ok()?).ok()
}

pub(super) fn obstacle(target: &Target, unit: &Unit, wanted: Readiness) -> Option<String> {
    judge(target, unit, |status| status.obstacle(wanted))
}

pub(super) fn objection_to_stop(target: &Target, unit: &Unit) -> Option<String> {
    judge(target, unit, objection)
}

pub(super) fn missing_copy(target: &Target, unit: &Unit) -> Option<String> {
    judge(target, unit, |status| status.missing_copy(status.own_name()))
}

fn objection(status: &Status) -> Option<String> {
    status.objections(status.own_name()).into_iter().next().map(|objection| objection.reason)
}

/// A daemon that gives no verdict is a finding too.
fn judge(target: &Target, unit: &Unit, find: impl Fn(&Status) -> Option<String>) -> Option<String> {
    let found = show::fetch(&daemon(target, unit))
        .and_then(|status| health::of_status(&status).map(|_| find(&status)));
    found.unwrap_or_else(|why| Some(format!("{why:#}")))
}

/// A move that fails may have set its pin too.
pub(super) fn move_vip(target: &Target, director: &str) -> anyhow::Result<()> {
    let pin = |to| members::r#move(target, INSTANCE, to, Output { json: false });
    let moved = pin(Some(director));
    pin(None).and(moved)
}

/// Whether the unit's daemon runs from another binary than the installed one.
pub(super) fn is_outdated(unit: &Unit) -> bool {
    let shown = run("systemctl", &["show", "--property=MainPID", &unit.name()]).unwrap_or_default();
    let pid = shown.strip_prefix("MainPID=").filter(|pid| *pid != "0");
    pid.is_some_and(|pid| !are_equal(&format!("/proc/{pid}/exe"), BINARY))
}

pub(super) fn start(unit: &Unit) -> anyhow::Result<()> {
    run("systemctl", &["enable", "--now", &unit.name()]).map(drop)
}

pub(super) fn restart_if_outdated(unit: &Unit) -> anyhow::Result<()> {
    let name = unit.name();
    if is_outdated(unit) {
        run("systemctl", &["daemon-reload"])?;
        run("systemctl", &["try-restart", &name])?;
    }
    if is_outdated(unit) {
        bail!("{name} does not run {BINARY}; correct its drop-in");
    }
    Ok(())
}

/// The plan has this step for a running daemon only while the cluster has no VIPs.
pub(super) fn lift_sandbox() -> anyhow::Result<()> {
    sandbox::lift()?;
    match run("systemctl", &["is-active", "leasehold"]) {
        Ok(_) => run("systemctl", &["restart", "leasehold"]).map(drop),
        Err(_) => Ok(()),
    }
}

pub(super) fn stop(unit: &Unit) -> anyhow::Result<()> {
    let name = unit.name();
    if super::program::has_units() {
        run("systemctl", &["disable", "--now", &name])?;
        // This fails unless systemd remembers the unit.
        drop(run("systemctl", &["reset-failed", &name]));
    }
    match leave::locking_pid(&data_dir(unit)) {
        Some(pid) => bail!("process {pid} still runs with the data of {name}; stop it"),
        None => Ok(()),
    }
}
