//! Keeps the scheduled health checks equal to the configured ones, and holds their results.

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::ops::RangeInclusive;
use std::sync::Arc;
use std::time::Duration;

use leasehold_dataplane::Sources;
use leasehold_dataplane::checker::{
    CheckState, Checker, Finding, Findings, Hosts, Name, Verdict, is_alpha,
};
use leasehold_dataplane::fence::boot_now;
use leasehold_model::{
    Alerts, BootNanos, Check, CheckKind, Config, Forward, Protocol, RealName, RealServer,
    TrackFile, VirtualServer,
};
use leasehold_node_core::observability::last_result::LastResult;
use tokio::sync::watch;

use super::method::{self, Method, Outcome};
use super::scheduler::{Number, Scheduler};
use crate::director::tracking::Numbers;
use crate::support::sys;

/// Checks that start together are staggered by this much.
const START_STAGGER: Duration = Duration::from_micros(200);

/// Identifies a check: the virtual server, the real server, and the index among its checks.
pub(super) type CheckId = (Name, SocketAddr, usize);

pub(crate) type CheckResults = BTreeMap<CheckId, LastResult>;

/// A change of this many checks leaves megabytes of freed memory behind, within `TRIM_AFTER`.
const LARGE_CHANGE: usize = 1000;
const TRIM_AFTER: Duration = Duration::from_secs(2);

/// All settings of a check. If any of them changes, the check is replaced.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct CheckSettings {
    pub(super) check: Arc<Check>,
    /// This is the virtual server's `check`.
    pub(super) is_pool_check: bool,
    /// The port of the virtual server's `check`, in place of the real server's.
    pub(super) port: Option<u16>,
    pub(super) virtualhost: Option<Arc<str>>,
    alpha: bool,
    /// For `MISC_CHECK`: the default user and group of its program.
    pub(super) alerts: Option<Box<Alerts>>,
    /// For `MISC_CHECK`: the real server must accept TCP connections at its own address.
    pub(super) has_tcp_port: bool,
    /// For `FILE_CHECK`: the tracked file.
    pub(super) file: Option<Box<TrackFile>>,
}

struct Running {
    /// Shared, because the real servers of a pool usually have equal checks.
    settings: Arc<CheckSettings>,
    number: Number,
    status: CheckState,
    is_suspended: bool,
}

pub(super) struct Checks {
    running: BTreeMap<CheckId, Running>,
    scheduler: Scheduler,
    sources: Sources,
}

impl Checks {
    pub(super) fn new(
        numbers: watch::Receiver<Numbers>,
        sources: Sources,
        sockets: usize,
        hosts: watch::Sender<Hosts>,
    ) -> Self {
        let scheduler = Scheduler::new(numbers, sockets, hosts);
        Self { running: BTreeMap::new(), scheduler, sources }
    }

    /// Reconciles the checks of the virtual servers in `names`. `config` is an excerpt of the
    /// configuration that contains only these virtual servers.
    pub(super) fn reconcile(&mut self, names: &BTreeSet<Name>, config: &Config) {
        let wanted = wanted(config);
        let mut before: BTreeMap<(Name, SocketAddr), Vec<_>> = BTreeMap::new();
        for name in names {
            let outdated = self.running.extract_if(checks_of(name), |place, running| {
                let said = before.entry((name.clone(), place.1)).or_default();
                said.push((running.settings.clone(), running.status));
                wanted.get(place) != Some(&running.settings)
            });
            for (_, running) in outdated {
                self.scheduler.remove(running.number);
            }
        }
        let has_lost_server =
            before.keys().any(|(name, address)| !wanted.contains_key(&(name.clone(), *address, 0)));
        let kept = self.running.len();
        let mut begin_at = boot_now();
        for (place, wanted) in wanted {
            if self.running.contains_key(&place) {
                continue;
            }
            let known = before.get(&(place.0.clone(), place.1));
            let verdict = known.and_then(|known| inherited(&wanted, known));
            self.begin(place, wanted, verdict, begin_at);
            begin_at = begin_at.after(START_STAGGER);
        }
        if has_lost_server {
            self.scheduler.forget_unchecked_hosts();
        }
        if self.running.len() - kept >= LARGE_CHANGE {
            tokio::spawn(async {
                tokio::time::sleep(TRIM_AFTER).await;
                sys::trim();
            });
        }
    }

    fn begin(
        &mut self,
        place: CheckId,
        wanted: Arc<CheckSettings>,
        verdict: Option<Verdict>,
        at: BootNanos,
    ) {
        let spread = rand::random();
        let check = method::normalize(&wanted.check);
        let alpha = wanted.alpha;
        let checker = match verdict {
            Some(verdict) => Checker::continuing(&check, alpha, verdict, spread, at),
            None => Checker::new(&check, alpha, spread, at),
        };
        self.schedule(place, wanted, checker);
    }

    fn schedule(&mut self, place: CheckId, settings: Arc<CheckSettings>, checker: Checker) {
        let status = CheckState::from(&checker);
        let method = Method::new(&settings, place.1, &self.sources);
        let log_all = settings.check.log_all_failures;
        let number = self.scheduler.add(place.clone(), checker, method, log_all);
        self.running.insert(place, Running { settings, number, status, is_suspended: false });
    }

    /// Probes a real server at once, and discards its probes that are under way. Suspended checks
    /// stay as they are.
    pub(super) fn restart(&mut self, name: &RealName) {
        let place = |index| (name.server(), name.address, index);
        let active = |_: &_, running: &mut Running| !running.is_suspended;
        let all = Vec::from_iter(self.running.extract_if(place(0)..=place(usize::MAX), active));
        for (place, running) in all {
            let Some(mut checker) = self.scheduler.remove(running.number) else { continue };
            checker.handle_restart(boot_now());
            self.schedule(place, running.settings, checker);
        }
    }

    /// Pauses the checks of the virtual servers that are in both `names` and `paused`. Resumes the
    /// checks of the other virtual servers in `names`.
    pub(super) fn suspend(&mut self, names: &BTreeSet<Name>, paused: &BTreeSet<Name>) {
        for name in names {
            for (_, running) in self.running.range_mut(checks_of(name)) {
                running.is_suspended = paused.contains(name);
                self.scheduler.set_suspended(running.number, running.is_suspended);
            }
        }
    }

    /// Probes until a result changes. Returns the real server, and why its probe failed or could not
    /// be made. Cancelling this loses nothing.
    pub(super) async fn next_change(&mut self) -> (RealName, Option<String>) {
        let (check, outcome) = self.scheduler.next_change().await;
        if let Some(running) = self.running.get_mut(&check.id) {
            running.status = CheckState::from(&check.checker);
        }
        let why = match outcome {
            Outcome::Failed(why) | Outcome::ErrorReply(why) | Outcome::Unknown(why) => Some(why),
            Outcome::Passed(_) => None,
        };
        let ((service, protocol), address, _) = check.id.clone();
        (RealName { service, protocol, address }, why)
    }

    pub(super) fn last_results(&self) -> CheckResults {
        let all = self.running.iter();
        all.map(|(id, running)| (id.clone(), self.scheduler.last_result(running.number))).collect()
    }

    pub(super) fn finding(&self, server: &VirtualServer, real: &RealServer) -> Finding {
        let place = |index| (server.key(), real.address, index);
        let mine = self.running.range(place(0)..=place(usize::MAX));
        Finding::of(mine.map(|(_, running)| CheckState {
            awaits_pass: running.status.awaits_pass && !running.is_suspended,
            ..running.status
        }))
    }

    pub(super) fn findings(&self, config: &Config) -> Findings {
        let servers = config.virtual_servers.iter();
        let all = servers.flat_map(|server| {
            let of = move |real| self.finding(server, real);
            server.real_servers.iter().map(move |real| ((server.key(), real.address), of(real)))
        });
        all.collect()
    }
}

fn checks_of(name: &Name) -> RangeInclusive<CheckId> {
    let (first, last) = RealName::all_of(name).into_inner();
    (name.clone(), first.address, 0)..=(name.clone(), last.address, usize::MAX)
}

/// The initial verdict of a new check, taken from the real server's previous checks. If a previous
/// check is identical, for example after the list was reordered, the new check inherits that
/// verdict. Otherwise the verdicts of all previous checks are combined.
fn inherited(
    wanted: &Arc<CheckSettings>,
    known: &[(Arc<CheckSettings>, CheckState)],
) -> Option<Verdict> {
    let same = known.iter().find(|(previous, _)| previous == wanted);
    let said = same.map_or(known, std::slice::from_ref);
    Finding::of(said.iter().map(|(_, said)| *said)).verdict
}

/// With DR and TUN, a real server may listen only on the VIP.
fn has_tcp_port(server: &VirtualServer, real: &RealServer) -> bool {
    server.protocol == Protocol::Tcp
        && real.lb_kind.unwrap_or(server.lb_kind) == Forward::Nat
        && real.address.port() != 0
}

pub(super) fn wanted(config: &Config) -> BTreeMap<CheckId, Arc<CheckSettings>> {
    let mut wanted = BTreeMap::new();
    // The previous real server's checks, by index.
    let mut previous: BTreeMap<usize, Arc<CheckSettings>> = BTreeMap::new();
    for server in &config.virtual_servers {
        let pool = server.check.as_ref().map(|check| (Arc::new(check.without_port()), check.port));
        let shared_host = server.virtualhost.as_deref().map(Arc::from);
        for real in &server.real_servers {
            let virtualhost = real.virtualhost.as_deref().map(Arc::from).or(shared_host.clone());
            let own = real.checks.iter().map(|check| (Arc::new(check.clone()), None));
            for (index, (check, port)) in pool.iter().cloned().chain(own).enumerate() {
                let is_program = matches!(check.kind, CheckKind::Misc(_));
                let is_http = matches!(check.kind, CheckKind::Http(_));
                let file = check.kind.file().and_then(|own| config.files.get(&own.track_file));
                let settings = CheckSettings {
                    is_pool_check: index == 0 && pool.is_some(),
                    port,
                    virtualhost: if is_http { virtualhost.clone() } else { None },
                    alpha: is_alpha(server, real, &check),
                    // A change of other alert settings must not restart the check.
                    alerts: is_program.then(|| Box::new(config.global.alerts.of_scripts())),
                    has_tcp_port: is_program && has_tcp_port(server, real),
                    file: file.cloned().map(Box::new),
                    check,
                };
                let equal = previous.remove(&index).filter(|known| **known == settings);
                let settings = equal.unwrap_or_else(|| Arc::new(settings));
                previous.insert(index, settings.clone());
                wanted.insert((server.key(), real.address, index), settings);
            }
        }
    }
    wanted
}
