//! Tries the real servers from the VIPs that source NAT uses: see [`source_vips`].

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use futures::stream::{self, FuturesUnordered, StreamExt};
use leasehold_dataplane::Sources;
use leasehold_dataplane::checker::Health;
use leasehold_dataplane::fence::boot_now;
use leasehold_dataplane::health::Prober;
use leasehold_model::{Check, CheckKind, Config, MemberReport, Source};
use leasehold_node_core::host::source_vips::{
    self, Attempt, Reach, SourcePath, SourceTries, UsableLeases,
};
use leasehold_node_core::lease::report::Fact;
use leasehold_node_core::placement::timers::PREFLIGHT_STARTS_WITHIN;
use leasehold_node_lease::ReportSender;
use leasehold_raft::state::State;
use tokio::sync::watch;
use tokio::time::sleep;

use crate::director::holding::Holding;
use crate::support::paced::Paced;
use crate::support::wake;

/// Allows for one repeated SYN.
const HANDSHAKE_WITHIN_MS: u32 = 2000;
/// How many tries run at once while an operator waits for them, and otherwise.
const PREFLIGHT_CONCURRENCY: usize = 64;
const CONCURRENCY: usize = 16;
/// A try counts as running for at least this long, so that a large site's tries are no burst.
const SHORTEST_TRY: Duration = Duration::from_millis(20);
/// The pause before the paths are listed again. It also keeps that work out of a takeover.
const PAUSE: Duration = Duration::from_millis(500);

pub(crate) struct Inputs {
    pub(crate) state: Paced<Arc<State>>,
    pub(crate) health: watch::Receiver<Health>,
    pub(crate) holding: Holding,
    pub(crate) own_report: watch::Receiver<MemberReport>,
    pub(crate) sources: Sources,
    pub(crate) report: ReportSender,
}

/// Runs until the daemon closes the input channels.
pub(crate) async fn run(inputs: Inputs) {
    let holding = inputs.holding.clone();
    let sources = inputs.sources.clone();
    let report = inputs.report.clone();
    let (wanted, changes) = watch::channel(BTreeSet::new());
    tokio::join!(list_paths(inputs, wanted), try_paths(changes, &holding, &sources, &report));
}

/// The paths that `after` adds, and on which only the VIP gets no answer. Those that there is no time
/// for are tried after the change.
pub(crate) async fn preflight(
    state: &State,
    after: &Config,
    report: &MemberReport,
    holding: &Holding,
    sources: &Sources,
) -> BTreeSet<SourcePath> {
    let leases = source_vips::usable_leases(state, report, |group| holding.epoch(group));
    let attempts = source_vips::added_attempts(&state.config, after, &leases);
    let tries = stream::iter(attempts).take_until(sleep(PREFLIGHT_STARTS_WITHIN)).map(
        |attempt| async move {
            let reach = under_lease(&attempt, holding.clone(), sources).await;
            (reach == Reach::OnlyFromOwnAddress).then_some(attempt.path)
        },
    );
    tries.buffer_unordered(PREFLIGHT_CONCURRENCY).filter_map(std::future::ready).collect().await
}

async fn list_paths(mut inputs: Inputs, wanted: watch::Sender<BTreeSet<Attempt>>) -> Option<()> {
    let mut listed = (Arc::<State>::default(), UsableLeases::new());
    let mut is_used = false;
    loop {
        let mut is_due = false;
        tokio::select! {
            changed = inputs.state.changed() => changed.ok()?,
            changed = inputs.holding.changed(), if is_used => changed.ok()?,
            changed = inputs.own_report.changed(), if is_used => changed.ok()?,
            changed = inputs.health.changed(), if is_used => is_due = changed.map(|()| true).ok()?,
        }
        sleep(PAUSE).await;
        let state = inputs.state.borrow_and_update().clone();
        if !Arc::ptr_eq(&state.config, &listed.0.config) {
            is_used = state.config.virtual_servers.iter().any(|it| it.source_nat.uses_vips());
            is_due = true;
        }
        let bound_under = |group| inputs.holding.epoch(group);
        let leases = match is_used {
            true => source_vips::usable_leases(&state, &inputs.own_report.borrow(), bound_under),
            false => UsableLeases::new(),
        };
        is_due |= inputs.health.has_changed().ok()?
            || leases != listed.1
            || state.own_real_servers != listed.0.own_real_servers;
        if is_due {
            let health = inputs.health.borrow_and_update().clone();
            wake::if_changed(&wanted, paths_of_servers_that_are_up(&state, &leases, &health));
        }
        listed = (state, leases);
    }
}

fn paths_of_servers_that_are_up(
    state: &State,
    leases: &UsableLeases,
    health: &Health,
) -> BTreeSet<Attempt> {
    if leases.is_empty() {
        return BTreeSet::new();
    }
    let config = state.balanced_config();
    source_vips::attempts(&config, &config, leases, |server, real| health.is_up(server, real))
}

async fn try_paths(
    mut wanted: watch::Receiver<BTreeSet<Attempt>>,
    holding: &Holding,
    sources: &Sources,
    report: &ReportSender,
) -> Option<()> {
    let mut tries = SourceTries::default();
    let mut running = FuturesUnordered::new();
    loop {
        while running.len() < CONCURRENCY
            && let Some(attempt) = tries.poll_attempt(boot_now())
        {
            running.push(async move {
                let tried = under_lease(&attempt, holding.clone(), sources);
                let (reach, ()) = tokio::join!(tried, sleep(SHORTEST_TRY));
                (attempt, reach)
            });
        }
        let due = if running.len() < CONCURRENCY { tries.poll_timeout() } else { None };
        let has_changed = tokio::select! {
            changed = wanted.changed() => {
                changed.ok()?;
                tries.handle_wanted(&wanted.borrow_and_update(), boot_now());
                true
            }
            Some((attempt, reach)) = running.next() => tries.handle_reach(attempt, reach, boot_now()),
            () = wake::at_boot(due) => false,
        };
        if has_changed {
            report.send(Fact::UnreachableFromVip(tries.problems()));
        }
    }
}

/// Sends nothing without the lease, and closes its sockets when the lease ends.
async fn under_lease(attempt: &Attempt, mut holding: Holding, sources: &Sources) -> Reach {
    let is_held = |holding: &Holding| holding.epoch(attempt.group) == Some(attempt.epoch);
    let reach = tokio::select! {
        biased;
        () = async { while is_held(&holding) && holding.changed().await.is_ok() {} } => Reach::Unknown,
        reach = Box::pin(reach(attempt, sources)) => reach,
    };
    if is_held(&holding) { reach } else { Reach::Unknown }
}

async fn reach(Attempt { path, port, .. }: &Attempt, sources: &Sources) -> Reach {
    let vip = Source { bindto: Some(path.vip), bind_port: *port, ..Source::default() };
    // `None` if this director could not try.
    let answers = async |source: &Source| {
        let check = Check {
            source: source.clone(),
            connect_timeout_ms: HANDSHAKE_WITHIN_MS,
            ..Check::new(CheckKind::Tcp)
        };
        let prober = Prober::new(&check, path.server, None).ok()?.with_sources(sources);
        prober
            .probe()
            .await
            .map_or_else(|error| error.is_verdict().then_some(false), |()| Some(true))
    };
    // The own address goes first, since a server that has the VIP itself ignores ARP requests from it.
    // The second round rules out that the server has just stopped.
    let verdict = async {
        for _ in 0..2 {
            if !answers(&Source::default()).await? {
                return Some(Reach::NotAtAll);
            }
            if answers(&vip).await? {
                return Some(Reach::FromVip);
            }
        }
        Some(Reach::OnlyFromOwnAddress)
    };
    verdict.await.unwrap_or(Reach::Unknown)
}
