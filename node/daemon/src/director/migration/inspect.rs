//! Collects this director's evidence for the judgement of a rehearsal.

use std::sync::Arc;

use leasehold_dataplane::address::Addresses;
use leasehold_dataplane::checker::Health;
use leasehold_dataplane::links;
use leasehold_dataplane::plan::Macvlan;
use leasehold_model::{Code, Config, MemberReport};
use leasehold_node_core::changes::migration::{CheckedConfig, Inspection};
use leasehold_raft::state::State;
use tokio::sync::watch;
use tokio::task::spawn_blocking;

use super::keepalived;
use crate::director::connectivity::added_vips;
use crate::director::preflight::{Current, bind_failures};
use crate::director::{health, services};

pub(crate) async fn inspect(
    current: Current,
    reports: &watch::Receiver<MemberReport>,
) -> anyhow::Result<Inspection> {
    let Current { name, state, tracked, sources, pace, .. } = current;
    let (mut config, addresses) = (CheckedConfig::default().of(&state), Addresses::open()?);
    for key in config.never_served_by(&name) {
        Arc::make_mut(&mut config).virtual_servers.remove(&key);
    }
    let (empty, unchecked, numbers) =
        (State::default(), Health::default(), Arc::new(tracked.files));
    let mut links = links::list(addresses.handle()).await?;
    let services = Config::clone(&config);
    let (pools, failed_services, answers, unit) = tokio::join!(
        health::preflight::probe(&empty, &config, &unchecked, &numbers, &sources),
        spawn_blocking(|| services::preflight::failures(services)),
        added_vips::probe(&empty, &config, &name, &links, &pace),
        keepalived::systemctl("is-active"),
    );
    let answers = answers?;
    answers.warnings.iter().for_each(|warning| tracing::warn!("{warning}"));
    // The switch deletes keepalived's macvlans.
    links.retain(|_, link| !link.mac.is_some_and(Macvlan::is_virtual));
    let mut report = reports.borrow().clone();
    for (instance, why) in bind_failures(&config, &name, &links) {
        report.conditions.add(&instance, Code::BindFailed, why);
    }
    Ok(Inspection {
        // Last, so that the switch starts from the latest holders.
        keepalived: keepalived::observe(&config, &name, &addresses, keepalived::runs()).await?,
        has_active_unit: unit.is_ok(),
        report,
        answers: answers.answered,
        failed_real_servers: pools.warnings,
        failed_services: failed_services?,
    })
}
