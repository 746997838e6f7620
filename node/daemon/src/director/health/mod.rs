//! The health thread. Every director checks all real servers, whichever leases it holds.
//!
//! A new holder therefore has results at once. Nothing here can delay a lease renewal: probes are
//! tasks of this thread, programs are separate processes, and the tracking thread reads the files.

mod change_reporter;
mod checks;
mod dead_hosts;
mod file;
mod method;
mod misc;
pub(crate) mod preflight;
mod scheduler;
pub(crate) mod source_vips;
pub(crate) mod summary;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};
use std::pin::pin;
use std::sync::Arc;

use anyhow::Context;
use leasehold_dataplane::Sources;
use leasehold_dataplane::checker::{Health, Hosts, suspended};
use leasehold_dataplane::fence::boot_now;
use leasehold_model::{
    Config, GroupId, NodeId, Overrides, RealName, VirtualServer, overridden_since,
};
use leasehold_node_core::changes::migration::CheckedConfig;
use leasehold_node_core::lease::member::OpenLeases;
use leasehold_raft::state::State;
use tokio::sync::watch;

use crate::director::notify::ServerChangeSender;
use crate::director::tracking::Numbers;
use crate::support::on_demand::OnDemand;
use crate::support::paced::Paced;
use crate::support::wake;
use change_reporter::{ChangeReporter, HealthSnapshot};
pub(crate) use checks::CheckResults;
use checks::Checks;
use summary::Reasons;

/// The maximum number of concurrent probes. Each needs a socket, and the daemon needs sockets for
/// other work too.
pub(crate) const MAX_CONCURRENT_PROBES: usize = 4096;

pub(crate) struct Inputs {
    pub(crate) node: NodeId,
    pub(crate) state: Paced<Arc<State>>,
    /// The open leases. With `ha_suspend`, only the holder runs the checks. With `omega`, the
    /// holder sends notifications when its lease ends.
    pub(crate) open: watch::Receiver<OpenLeases>,
    /// The numbers in tracked files.
    pub(crate) numbers: watch::Receiver<Numbers>,
    pub(crate) health: watch::Sender<Health>,
    pub(crate) reasons: watch::Sender<Reasons>,
    pub(crate) check_results: OnDemand<CheckResults>,
    pub(crate) sources: Sources,
    /// How many sockets the checks may have open at once.
    pub(crate) sockets: usize,
    /// Sends changes of real servers and quorums to the notify thread.
    pub(crate) server_changes: ServerChangeSender,
}

/// Runs until the daemon closes the input channels.
pub(crate) async fn run(inputs: Inputs) {
    let Inputs { mut state, mut open, health, reasons, check_results, .. } = inputs;
    let hosts = watch::Sender::new(Hosts::default());
    let mut pings = pin!(dead_hosts::run(
        hosts.clone(),
        health.clone(),
        inputs.sources.clone(),
        inputs.sockets
    ));
    let mut thread = Thread {
        node: inputs.node,
        checks: Checks::new(inputs.numbers, inputs.sources, inputs.sockets, hosts),
        checked: CheckedConfig::default(),
        config: Arc::default(),
        overrides: Arc::default(),
        groups: Arc::default(),
        reporter: ChangeReporter::new(inputs.server_changes),
        health,
        reasons,
    };
    loop {
        let held_until = thread.health.borrow().poll_timeout();
        // Leases come first, because a notification carries the epoch that is open at the time.
        // Check results come last, because a steady stream of them would starve the rest.
        tokio::select! {
            biased;
            changed = open.changed() => {
                if changed.is_err() {
                    // The lease thread has ended, so this director serves nothing.
                    return thread.handle_open(&OpenLeases::new());
                }
                let open = open.borrow_and_update().clone();
                thread.handle_open(&open);
            }
            changed = state.changed() => {
                if changed.is_err() { return }
                let state = state.borrow_and_update().clone();
                thread.handle_state(&state);
            }
            () = wake::at_boot(held_until) => thread.handle_hold_down_end(),
            () = check_results.asked() => check_results.answer(thread.checks.last_results()),
            never = &mut pings => match never {},
            (name, why) = thread.checks.next_change() => thread.handle_result(name, why),
        }
    }
}

struct Thread {
    node: NodeId,
    checks: Checks,
    checked: CheckedConfig,
    config: Arc<Config>,
    overrides: Arc<Overrides>,
    groups: Arc<BTreeMap<String, GroupId>>,
    reporter: ChangeReporter,
    health: watch::Sender<Health>,
    reasons: watch::Sender<Reasons>,
}

impl Thread {
    fn handle_state(&mut self, state: &State) {
        self.check_enabled_servers(&state.overrides);
        let overrides = std::mem::replace(&mut self.overrides, state.overrides.clone());
        // A newly admitted director gets its shares without any change of the configuration.
        let is_admitted = !state.shares.is_empty() && self.groups != state.groups_at(self.node);
        let config = self.checked.of(state);
        if is_admitted || !Arc::ptr_eq(&self.config, &config) {
            self.handle_config(state, config);
        }
        if overrides != self.overrides {
            let names: BTreeSet<_> = overridden_since(&self.overrides, &overrides).collect();
            let excerpt = self.config.excerpt(&names);
            self.health.send_modify(|health| health.handle_overrides(&excerpt, &self.overrides));
            self.report_changes(&excerpt);
        }
    }

    /// Restarts the checks of the servers that the `new` overrides put back in service. `Health` must
    /// learn of that before the overrides change, or it would trust their earlier results.
    fn check_enabled_servers(&mut self, new: &Arc<Overrides>) {
        if Arc::ptr_eq(&self.overrides, new) {
            return;
        }
        let is_out =
            |all: &Overrides, name| all.get(name).is_some_and(|word| word.takes_out_of_service());
        let old = self.overrides.clone();
        for name in old.keys().filter(|name| is_out(&old, name) && !is_out(new, name)) {
            self.checks.restart(name);
            self.handle_result(name.clone(), None);
        }
    }

    /// Updates only the virtual servers that a new configuration affects.
    fn handle_config(&mut self, state: &State, config: Arc<Config>) {
        let mut names = config.affected_since(&self.config);
        let groups = state.groups_at(self.node);
        if self.groups != groups {
            names.extend(config.virtual_servers.iter().map(VirtualServer::key));
        }
        (self.config, self.groups) = (config, groups);
        let excerpt = self.config.excerpt(&names);
        let removed = names.iter().filter(|name| excerpt.virtual_servers.get(name).is_none());
        let removed = removed.cloned().collect();

        self.checks.reconcile(&names, &excerpt);
        let paused = suspended(&excerpt, &self.groups, &self.reporter.open());
        self.checks.suspend(&names, &paused);
        let findings = self.checks.findings(&excerpt);
        self.reasons.send_if_modified(|all| {
            for name in &names {
                let is_gone = |real: &RealName, _: &mut _| {
                    !findings.contains_key(&(name.clone(), real.address))
                };
                all.extract_if(RealName::all_of(name), is_gone).for_each(drop);
            }
            false
        });
        self.health.send_modify(|health| {
            health.handle_removed(&removed);
            health.handle_config(&excerpt, &findings, &self.overrides, boot_now());
        });
        self.reporter.handle_removed(&removed);
        self.reporter.handle_config(&excerpt, &self.groups);
        self.report_changes(&excerpt);
    }

    fn handle_open(&mut self, open: &OpenLeases) {
        if self.with_reporter(|reporter, snapshot| reporter.handle_open(snapshot, open)) {
            let pausing = self.config.virtual_servers.iter().filter(|server| server.ha_suspend);
            let paused = suspended(&self.config, &self.groups, &self.reporter.open());
            self.checks.suspend(&pausing.map(VirtualServer::key).collect(), &paused);
        }
    }

    fn report_changes(&mut self, excerpt: &Config) {
        self.with_reporter(|reporter, snapshot| {
            reporter.report_all(HealthSnapshot { config: excerpt, ..snapshot })
        });
    }

    fn with_reporter<T>(
        &mut self,
        report: impl FnOnce(&mut ChangeReporter, HealthSnapshot<'_>) -> T,
    ) -> T {
        let health = self.health.borrow();
        let reasons = self.reasons.borrow();
        let snapshot = HealthSnapshot {
            config: &self.config,
            groups: &self.groups,
            health: &health,
            overrides: &self.overrides,
            reasons: &reasons,
        };
        report(&mut self.reporter, snapshot)
    }

    fn handle_result(&mut self, name: RealName, why: Option<String>) {
        let config = self.config.clone();
        let Some((server, real)) = config.real_server(&name) else { return };
        // Publish the reason before the verdict, because a reader of the verdict looks up the
        // reason.
        if let Some(why) = why {
            self.reasons.send_if_modified(|all| all.insert(name, why).is_none());
        }
        let finding = self.checks.finding(server, real);
        let mut changed = false;
        self.health.send_if_modified(|health| {
            let had_verdict = health.has_verdict(server, real);
            changed = health.handle_finding(server, real, finding, &self.overrides, boot_now());
            // A first check that passes changes no state, but the summary waits for it.
            changed || had_verdict != health.has_verdict(server, real)
        });
        if changed {
            self.with_reporter(|reporter, snapshot| {
                reporter.report_real_server(snapshot, server, real)
            });
        }
    }

    /// Re-evaluates the real servers whose hold-down time has expired.
    fn handle_hold_down_end(&mut self) {
        let mut names = BTreeSet::new();
        self.health.send_if_modified(|health| {
            names = health.handle_timeout(&self.config, &self.overrides, boot_now());
            !names.is_empty()
        });
        self.report_changes(&self.config.excerpt(&names));
    }
}

/// Raises the limit on open files. Returns how many probes may run at once. A probe has up to four
/// sockets, so together they leave half of the limit.
pub(crate) fn socket_limit() -> anyhow::Result<usize> {
    use nix::sys::resource::{Resource, getrlimit, setrlimit};
    let (soft, hard) =
        getrlimit(Resource::RLIMIT_NOFILE).context("reading the limit on open files")?;
    let limit = match setrlimit(Resource::RLIMIT_NOFILE, hard, hard) {
        Ok(()) => hard,
        Err(_) => soft,
    };
    let probes = usize::try_from(limit / 8).unwrap_or(usize::MAX);
    Ok(probes.clamp(1, MAX_CONCURRENT_PROBES))
}
