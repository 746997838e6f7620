//! The capacity thread: watches the conntrack table, the source ports and the descriptors, and gives
//! the checks their second opinions. On a director it also raises the table's limits.

use std::collections::BTreeSet;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use futures::StreamExt;
use futures::stream::FuturesUnordered;
use leasehold_dataplane::IpvsSysctl;
use leasehold_dataplane::capacity::{Capacity, PortsInUse, Scan, Usage, needs_conntrack};
use leasehold_dataplane::connections::usage;
use leasehold_dataplane::fence::boot_now;
use leasehold_dataplane::health::give_second_opinions;
use leasehold_dataplane::host::{firewall, sysctl};
use leasehold_model::{BootNanos, Condition, Config};
use leasehold_node_core::lease::report::Fact;
use leasehold_node_lease::ReportSender;
use leasehold_raft::state::State;
use tokio::sync::watch;
use tokio::task::spawn_blocking;

use crate::support::timer::Ticker;
use crate::support::wake;

const POLL_INTERVAL: Duration = Duration::from_secs(1);

/// How often the need for conntrack is judged again without a change of the configuration.
const NEED_INTERVAL: Duration = Duration::from_secs(30);

/// What the metrics show.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Figures {
    pub(crate) conntrack: Usage,
    pub(crate) ports: PortsInUse,
}

pub(crate) struct Inputs {
    pub(crate) is_director: bool,
    pub(crate) state: watch::Receiver<Arc<State>>,
    pub(crate) report: ReportSender,
    pub(crate) figures: watch::Sender<Figures>,
}

pub(crate) async fn run(inputs: Inputs) {
    let is_director = inputs.is_director;
    let opinions = async {
        // A witness may lack the right to a packet socket.
        if let Err(error) = give_second_opinions().await
            && is_director
        {
            tracing::warn!(%error, "no check will notice a dead server while conntrack is full");
        }
    };
    tokio::join!(opinions, watch(inputs));
}

async fn watch(Inputs { is_director, state, report, figures }: Inputs) {
    let mut capacity = Capacity::default();
    let mut raise = is_director.then(Raise::default);
    let mut scans = FuturesUnordered::new();
    let mut reported = Vec::new();
    let mut polls = Ticker::new(POLL_INTERVAL);
    loop {
        let state = state.borrow().clone();
        let now = boot_now();
        capacity.handle_usage(usage::conntrack(), now);
        if usage::lacks_descriptors() {
            capacity.handle_lack_of_descriptors(now);
        }
        let has_ipvs = report.borrow().ipvs;
        if capacity.usage().limit > 0
            && let Some(has_ipvs) = has_ipvs
            && raise.take_if(|raise| raise.is_due(&state, has_ipvs, now)).is_some()
        {
            drop(spawn_blocking(raise_limits));
        }
        if is_director
            && scans.is_empty()
            && let Some(most) = capacity.poll_scan(now)
        {
            scans.push(spawn_blocking(move || scan(&state.config, most)));
        }
        publish(capacity.conditions(now), &mut reported, &report);
        let ports = capacity.ports().clone();
        wake::if_changed(&figures, Figures { conntrack: capacity.usage(), ports });
        tokio::select! {
            Some(Ok(scan)) = scans.next() => capacity.handle_scan(scan, boot_now()),
            () = polls.tick() => {}
        }
    }
}

fn publish(found: Vec<Condition>, reported: &mut Vec<Condition>, report: &ReportSender) {
    if found == *reported {
        return;
    }
    for new in found.iter().filter(|condition| !reported.contains(condition)) {
        tracing::warn!("this member is short of capacity: {}; {}", new.reason, new.code.remedy());
    }
    if found.is_empty() {
        tracing::info!("this member is no longer short of capacity");
    }
    reported.clone_from(&found);
    report.send(Fact::Shortages(found));
}

fn scan(config: &Config, most: u64) -> Scan {
    let servers = config.virtual_servers.iter().flat_map(|server| {
        let real = server.real_servers.iter().map(|real| real.address.ip());
        real.chain(server.sorry_server.as_ref().map(|sorry| sorry.address.ip()))
    });
    let servers: BTreeSet<IpAddr> = servers.collect();
    let nothing = || Scan { is_whole: true, ..Scan::default() };
    let scanned =
        if servers.is_empty() { Ok(nothing()) } else { usage::scan_ports(&servers, most) };
    match &scanned {
        Ok(scan) => usage::note_scan(&scan.ports),
        Err(error) => tracing::debug!(%error, "can't count ports"),
    }
    scanned.unwrap_or_else(|_| nothing())
}

/// The limits are raised once, so an operator's later change stays.
#[derive(Default)]
struct Raise {
    judged: Arc<Config>,
    judge_again_at: BootNanos,
}

impl Raise {
    fn is_due(&mut self, state: &State, has_ipvs: bool, now: BootNanos) -> bool {
        if state.is_rehearsing()
            || state.config.global.raise_conntrack_max == Some(false)
            || (Arc::ptr_eq(&self.judged, &state.config) && now < self.judge_again_at)
        {
            return false;
        }
        *self = Self { judged: state.config.clone(), judge_again_at: now.after(NEED_INTERVAL) };
        let ipvs_tracks = || IpvsSysctl::tracks_nat(firewall::has_firewalld);
        needs_conntrack(&state.balanced_config(), has_ipvs, ipvs_tracks)
    }
}

fn raise_limits() {
    match sysctl::raise_conntrack_limits() {
        Ok(Some((before, after))) => tracing::info!(
            "raised net.netfilter.nf_conntrack_max from {} to {}, with {} buckets; \
             `raise_conntrack_max = false` forbids that",
            before.entries,
            after.entries,
            after.buckets
        ),
        Ok(None) => {}
        // In a container they are read-only.
        Err(error) => tracing::debug!(%error, "can't raise the limits of conntrack"),
    }
}
