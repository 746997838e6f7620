//! Tries the other members' VIPs as a client would.
//!
//! Probes use ordinary sockets and a new flow each, so they meet what a client's packets meet.

use std::collections::BTreeMap;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;

use futures::StreamExt;
use futures::stream::{self, FuturesUnordered};
use leasehold_dataplane::Sources;
use leasehold_dataplane::health::Prober;
use leasehold_dataplane::host::address::Addresses;
use leasehold_dataplane::host::route_lookup::{Exit, exit_to};
use leasehold_dataplane::link::pace::Pace;
use leasehold_model::{
    CLIENT_TIMEOUT_MS, Check, CheckKind, ClientFailure, ClientView, Config, NodeId,
};
use leasehold_node_core::host::client_probes::{ClientProbes, Outcome, Probe};
use leasehold_node_core::lease::renewals::Liveness;
use leasehold_node_core::lease::report::Fact;
use leasehold_node_core::placement::timers::{CLIENT_ROUND, PREFLIGHT_CHECK_WITHIN};
use leasehold_node_lease::ReportSender;
use leasehold_raft::lease::Timing;
use leasehold_raft::state::State;
use tokio::sync::watch;
use tokio::time::{sleep, timeout};

use crate::support::priority;
use crate::support::timer::Ticker;

/// The number of checks that a preflight runs at once.
const PREFLIGHT_CONCURRENCY: usize = 32;

/// The timeout of the ping that follows a failed check.
const CONTROL_TIMEOUT_MS: u32 = 300;

pub(crate) struct Inputs {
    pub(crate) node: NodeId,
    /// The timing at the start.
    pub(crate) timing: Timing,
    pub(crate) state: watch::Receiver<Arc<State>>,
    pub(crate) liveness: watch::Receiver<Liveness>,
    pub(crate) sources: Sources,
    pub(crate) pace: Pace,
    pub(crate) report: ReportSender,
}

pub(crate) async fn run(Inputs { node, timing, state, liveness, sources, pace, report }: Inputs) {
    priority::lower_thread();
    let addresses = match Addresses::open() {
        Ok(addresses) => addresses,
        Err(error) => return tracing::warn!(%error, "this member can't check the VIPs as a client"),
    };
    let client = Client { addresses: &addresses, sources: &sources };
    let mut probes = ClientProbes::default();
    let mut running = FuturesUnordered::new();
    let mut rounds = Ticker::new(CLIENT_ROUND);
    loop {
        loop {
            tokio::select! {
                Some((probe, outcome)) = running.next() => probes.handle_outcome(&probe, outcome),
                () = rounds.tick() => break,
            }
        }
        let state = state.borrow().clone();
        let liveness = liveness.borrow().clone();
        probes.handle_ttl(state.timing(timing).ttl);
        for probe in probes.handle_round(node, &state, &liveness) {
            let pace = &pace;
            running.push(async move {
                let outcome = client.send(&probe, pace).await;
                (probe, outcome)
            });
        }
        publish(probes.view(), &report);
    }
}

fn publish(view: ClientView, report: &ReportSender) {
    let before = report.borrow().client_view.checks.clone();
    for (vip, result) in &view.checks {
        if let Some(ClientFailure { why, .. }) = &result.failure
            && before.get(vip).is_none_or(|known| known.failure.is_none())
        {
            tracing::warn!("the client check of {vip} fails: {why}");
        }
    }
    report.send(Fact::ClientView(view));
}

/// Runs the checks that `after` adds to existing VIPs. Returns each instance's failure, if any.
pub(crate) async fn preflight(
    before: &Config,
    after: &Config,
    client: Client<'_>,
) -> BTreeMap<String, Option<String>> {
    // The service may come with this very change.
    if before.virtual_servers != after.virtual_servers {
        return BTreeMap::new();
    }
    let mut tries = Vec::new();
    for (name, instance) in &after.instances {
        if let (Some(old), Some((service, check))) =
            (before.instances.get(name), instance.client_probe())
            && old.client_endpoint() != instance.client_endpoint()
            && old.vips().any(|vip| vip.address == service.ip())
        {
            tries.push(async move {
                exit_to(client.addresses.handle(), service.ip()).await?;
                match client.check(service, &check).await {
                    Outcome::Passed => Some((name.clone(), None)),
                    Outcome::Failed(failure) => Some((name.clone(), Some(failure.why))),
                    Outcome::Postponed | Outcome::Impossible => None,
                }
            });
        }
    }
    let results = stream::iter(tries).buffer_unordered(PREFLIGHT_CONCURRENCY);
    let in_time: Vec<_> = results.take_until(sleep(PREFLIGHT_CHECK_WITHIN)).collect().await;
    in_time.into_iter().flatten().collect()
}

#[derive(Clone, Copy)]
pub(crate) struct Client<'a> {
    pub(crate) addresses: &'a Addresses,
    pub(crate) sources: &'a Sources,
}

impl Client<'_> {
    async fn send(self, Probe { vip, interface, check, .. }: &Probe, pace: &Pace) -> Outcome {
        // Nobody has asked for pings, so they stay on the VIP's link.
        let is_allowed = |exit: &Exit| {
            check.is_some()
                || exit.is_on_link
                || (interface.is_some() && exit.interface == *interface)
        };
        let Some(exit) = exit_to(self.addresses.handle(), *vip).await.filter(is_allowed) else {
            return Outcome::Impossible;
        };
        if exit.is_on_link
            && let Some(name) = exit.interface
            && timeout(CLIENT_ROUND, wait_for_turn(pace, &name, *vip)).await.is_err()
        {
            return Outcome::Postponed;
        }
        match check.as_deref() {
            Some((service, check)) => self.check(*service, check).await,
            None => self.ping(*vip, CLIENT_TIMEOUT_MS).await,
        }
    }

    async fn check(self, service: SocketAddr, check: &Check) -> Outcome {
        let mut outcome = self.probe(service, check).await;
        if let Outcome::Failed(failure) = &mut outcome {
            failure.is_reachable =
                self.ping(service.ip(), CONTROL_TIMEOUT_MS).await == Outcome::Passed;
        }
        outcome
    }

    async fn ping(self, vip: IpAddr, connect_timeout_ms: u32) -> Outcome {
        self.probe((vip, 0).into(), &Check { connect_timeout_ms, ..Check::new(CheckKind::Ping) })
            .await
    }

    async fn probe(self, service: SocketAddr, check: &Check) -> Outcome {
        let Ok(prober) = Prober::new(check, service, None) else { return Outcome::Impossible };
        match prober.with_sources(self.sources).probe().await {
            Ok(()) => Outcome::Passed,
            Err(error) if error.is_verdict() => {
                Outcome::Failed(ClientFailure { why: error.to_string(), is_reachable: false })
            }
            Err(_) => Outcome::Impossible,
        }
    }
}

async fn wait_for_turn(pace: &Pace, interface: &str, vip: IpAddr) {
    while !pace.may_probe(interface, vip) {
        sleep(pace.interval(vip)).await;
    }
}
