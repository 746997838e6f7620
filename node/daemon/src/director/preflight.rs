//! Tries an uncommitted configuration on this director, and writes the report that it would send.
//!
//! New and changed checks run once, and the others keep their results. Nothing is bound, written to
//! a tracked file or notified.

use std::collections::BTreeMap;
use std::sync::Arc;

use leasehold_dataplane::checker::Health;
use leasehold_dataplane::fence::boot_now;
use leasehold_dataplane::host::address::Addresses;
use leasehold_dataplane::host::links::{self, Link};
use leasehold_dataplane::host::sysctl;
use leasehold_dataplane::link::pace::Pace;
use leasehold_dataplane::{Sources, connections};
use leasehold_model::{Code, Config, MemberReport, Problem, Revision};
use leasehold_node_core::changes::plan::{Findings, served_ports_taken};
use leasehold_node_core::host::tracking::{Facts, evaluate};
use leasehold_node_core::lease::report::{Fact, Machine, ReportWriter, obstacles};
use leasehold_raft::state::State;
use tokio::task::spawn_blocking;

use super::holding::Holding;
use super::{cloud, connectivity, health, services, tracking};
use crate::member::client_probes::{self, Client};

/// How many virtual servers that can't be programmed get a warning.
const SERVICE_WARNINGS_MAX: usize = 4;

/// What the director knows under the running configuration.
pub(crate) struct Current {
    pub(crate) name: String,
    pub(crate) state: Arc<State>,
    pub(crate) report: MemberReport,
    pub(crate) tracked: Facts,
    pub(crate) health: Health,
    pub(crate) holding: Holding,
    pub(crate) sources: Sources,
    pub(crate) pace: Pace,
}

pub(crate) async fn run(current: Current, after: &Config) -> anyhow::Result<Findings> {
    let Current { name, state, report, mut tracked, health, holding, sources, pace } = current;
    let before = &*state.config;
    let addresses = Addresses::open()?;
    let links = links::list(addresses.handle()).await?;
    tracked.interfaces_up.clone_from(&report.interfaces_up);
    // File checks of real servers need these numbers.
    tracking::preflight::read_files(before, after, &name, &mut tracked).await;
    let numbers = Arc::new(tracked.files.clone());
    let from_vips = health::source_vips::preflight(&state, after, &report, &holding, &sources);
    let mut found = Findings { report: report.clone(), ..Findings::default() };
    let (tracked, pools, unprogrammable, network, added, clouds, client_checks, from_vips) = tokio::join!(
        tracking::preflight::probe(before, after, &name, tracked, &sources),
        health::preflight::probe(&state, after, &health, &numbers, &sources),
        services::preflight::probe(before, after),
        connectivity::preflight::probe(&state, after, &name, &addresses, &links, &pace, &mut found),
        connectivity::added_vips::probe(&state, after, &name, &links, &pace),
        cloud::preflight::probe(before, after, &name, &sources),
        client_probes::preflight(
            before,
            after,
            Client { addresses: &addresses, sources: &sources }
        ),
        from_vips,
    );
    network?;
    found.unreachable_from_vip = from_vips;
    let added = added?;
    found.answered_vips = added.answered;
    found.warnings.extend(added.warnings);
    found.client_checks = client_checks;
    (found.pools_down_before, found.pools_down) = (pools.down_before, pools.down);
    found.warnings.extend(pools.warnings);
    let unprogrammable = unprogrammable?;
    found.warnings.extend(unprogrammable.values().take(SERVICE_WARNINGS_MAX).cloned());
    found.pools_down.extend(unprogrammable);
    if !found.pools_down.is_empty() {
        let listeners = spawn_blocking(connections::listeners).await?.unwrap_or_else(|error| {
            found.warnings.insert(format!("the ports that programs serve are unknown: {error}"));
            Vec::new()
        });
        found.served_ports_taken =
            served_ports_taken(before, after, &listeners, &found.pools_down_before);
    }

    let verdicts = evaluate(after, &name, &tracked, &BTreeMap::new());
    let mut writer = ReportWriter::new(found.report);
    let revision = Revision(u64::MAX);
    let fact = Fact::Tracking { verdicts, revision, is_complete: true, awaited: revision };
    writer.handle(fact, boot_now(), 0);
    found.report = writer.report().clone();

    let [old, new] = [before, after].map(|config| bind_failures(config, &name, &links));
    found.report.conditions.retain(|instance, condition| {
        condition.code != Code::BindFailed || instance.is_none_or(|name| !old.contains_key(name))
    });
    for (instance, why) in new {
        found.report.conditions.add(&instance, Code::BindFailed, why);
    }
    cloud::preflight::add_results(clouds, &mut found);
    Ok(found)
}

/// The instances whose VIPs certainly can't be bound here, and why.
pub(super) fn bind_failures(
    config: &Config,
    name: &str,
    links: &BTreeMap<String, Link>,
) -> BTreeMap<String, Problem> {
    let foreign = links.iter().filter(|(_, link)| !link.ours);
    let machine = Machine {
        name,
        interfaces: &foreign.map(|(name, _)| name.as_str()).collect(),
        refuses_ipv6: &sysctl::refuses_ipv6,
        answers_arp_on: None,
        fenced: &BTreeMap::new(),
    };
    let mut failures = obstacles(config, &machine);
    // Placement itself checks the interfaces of the other instances.
    for (key, instance) in config.instances_at(name).filter(|(_, own)| own.dont_track_primary) {
        let mut interfaces = instance.vips().map(|vip| instance.interface_of(vip, name));
        if let Some(missing) = interfaces.find(|interface| !links.contains_key(*interface)) {
            failures.insert(key.clone(), format!("interface {missing} is missing").into());
        }
    }
    failures
}
