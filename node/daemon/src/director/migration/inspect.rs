//! Collects this director's evidence for the judgement of a rehearsal.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Instant;

use anyhow::Context;
use futures::future::try_join_all;
use leasehold_dataplane::address::Addresses;
use leasehold_dataplane::checker::Health;
use leasehold_dataplane::links;
use leasehold_dataplane::pace::{Pace, Purpose};
use leasehold_dataplane::plan::Macvlan;
use leasehold_dataplane::probe::{Pacing, who_answers};
use leasehold_model::{Code, Config, Eligibility};
use leasehold_node_core::migration::{CheckedConfig, Inspection};
use leasehold_node_core::plan::LinkVips;
use leasehold_node_core::timers::{HELLO_INTERVAL, PREFLIGHT_CHECK_WITHIN};
use leasehold_raft::state::State;
use tokio::sync::watch;
use tokio::task::spawn_blocking;

use super::keepalived;
use crate::director::preflight::{Current, bind_failures};
use crate::director::{health, services};

pub(crate) async fn inspect(
    current: Current,
    reports: &watch::Receiver<Eligibility>,
) -> anyhow::Result<Inspection> {
    let Current { name, state, tracked, sources, pace, .. } = current;
    let (mut config, addresses) = (CheckedConfig::default().of(&state), Addresses::open()?);
    for key in config.never_served_by(&name) {
        Arc::make_mut(&mut config).virtual_servers.remove(&key);
    }
    let (empty, unchecked, numbers) =
        (State::default(), Health::default(), Arc::new(tracked.files));
    let services = Config::clone(&config);
    let (pools, failed_services, answers, unit) = tokio::join!(
        health::preflight::probe(&empty, &config, &unchecked, &numbers, &sources),
        spawn_blocking(|| services::preflight::failures(services)),
        answers(&config, &name, &addresses, &pace),
        keepalived::systemctl("is-active"),
    );
    let mut links = links::list(addresses.handle()).await?;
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
        answers: answers?,
        failed_real_servers: pools.warnings,
        failed_services: failed_services?,
    })
}

/// With a pace, only the VIPs that fit into the time of a check are probed.
async fn answers(
    config: &Config,
    director: &str,
    addresses: &Addresses,
    pace: &Pace,
) -> anyhow::Result<BTreeMap<IpAddr, BTreeSet<String>>> {
    let links = links::list(addresses.handle()).await?;
    let mut by_link: BTreeMap<String, Vec<IpAddr>> = BTreeMap::new();
    for (_, instance) in config.instances_at(director) {
        for vip in instance.vips() {
            let link = instance.interface_of(vip, director).to_owned();
            by_link.entry(link).or_default().push(vip.address);
        }
    }
    by_link.retain(|name, _| links.get(name).is_some_and(|link| link.up && link.carries_hellos()));
    let until = Instant::now() + PREFLIGHT_CHECK_WITHIN;
    let probes = by_link.into_iter().map(|(link, mut vips)| {
        let (pace, all) = (pace.clone(), LinkVips::of(config, director, &link));
        vips.truncate(pace.frames_within(PREFLIGHT_CHECK_WITHIN / 2, vips.iter().copied()));
        spawn_blocking(move || {
            let is_cancelled = &|| Instant::now() > until;
            let pacing = Pacing { pace: &pace, purpose: Purpose::PreflightProbe, is_cancelled };
            all.owners(&vips, HELLO_INTERVAL, |asked, timeout| {
                who_answers(&link, asked, timeout, pacing)?
                    .context("garp_interval_us left no time to probe the VIPs")
            })
        })
    });
    let own: BTreeSet<_> = links.values().filter_map(|link| link.mac).collect();
    let mut all = BTreeMap::new();
    for answers in try_join_all(probes).await? {
        for (vip, macs) in answers? {
            all.insert(vip, macs.difference(&own).map(ToString::to_string).collect());
        }
    }
    Ok(all)
}
