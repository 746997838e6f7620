//! Sends twice the load that a method is meant to bear, and watches what the director makes of it.

use std::collections::BTreeSet;
use std::path::Path;
use std::time::Duration;

use leasehold_lab::load::{Counts, Pace, Work};
use leasehold_lab::{Result, nanos, now_ns};

use super::site::Site;
use super::{Balancer, Options, is_borne, verdict};
use crate::bench::wait_out;

const HEAD: &str = "\n| balancer | connections a second | requests | failed | slow | \
    conntrack, % at most | healthy servers taken out | the lease | `status` names | \
    back after, s | verdict |\n| --- | --- | --- | --- | --- | --- | --- | --- | --- | --- | --- |";

const CAUSES: [&str; 2] = ["conntrack_full", "source ports"];
const WARNS_FROM_PERCENT: u64 = 70;
const STATUS_INTERVAL: Duration = Duration::from_secs(2);

/// After the load, clients go on at this rate, for longer than the service may need to be back.
const RATE_AFTER: u64 = 100;
const WATCHED_AFTER_S: u64 = 14;
const BACK_WITHIN_S: u64 = 10;

pub(super) fn run(binary: &Path, options: &Options, print: impl Fn(&str)) -> Result<bool> {
    print(HEAD);
    let mut good = true;
    for balancer in options.rows.iter().filter(|row| **row != Balancer::Haproxy) {
        let (row, is_good) =
            overload(&Site::start(binary, *balancer, options.ipv6, false)?, options)?;
        print(&format!("| {} | {row} | {} |", balancer.name(), verdict(is_good)));
        good &= is_good;
    }
    Ok(good)
}

fn overload(site: &Site, options: &Options) -> Result<(String, bool)> {
    let cluster = site.cluster().expect("HAProxy is left out");
    let rate = 2 * options.rate(site.balancer);
    let epoch = site.epoch()?;
    let before = site.taken_out()?;
    let clients = site.clients(site.service, Work::ServerCloses, Pace::Rate(rate))?;
    let due_ns = now_ns() + nanos(Duration::from_secs(options.seconds));
    let mut named = BTreeSet::new();
    let mut percent = 0;
    while now_ns() < due_ns {
        wait_out(STATUS_INTERVAL)?;
        let status = cluster.cli(0, &["status", "--json"]).unwrap_or_default();
        named.extend(CAUSES.into_iter().filter(|cause| status.contains(cause)));
        percent = percent.max(100 * site.conntrack("count")? / site.conntrack("max")?);
    }
    let end_ns = now_ns();
    let later = site.clients(site.service, Work::ServerCloses, Pace::Rate(RATE_AFTER))?;
    let counts @ Counts { requests, failed, slow, .. } = clients.finish()?.total();
    let after_ns = |seconds| end_ns + nanos(Duration::from_secs(seconds));
    wait_out(Duration::from_nanos(after_ns(WATCHED_AFTER_S).saturating_sub(now_ns())))?;
    let later = later.finish()?;
    let back_s =
        (0..WATCHED_AFTER_S).find(|from| is_borne(later.during(after_ns(*from)..u64::MAX)));
    let taken_out = site.taken_out()? - before;
    let has_held = site.epoch()? == epoch;

    // Plain NAT has no limit but the table, and may stay below it.
    let is_within =
        site.balancer == Balancer::Nat && percent < WARNS_FROM_PERCENT && is_borne(counts);
    let is_good = taken_out == 0
        && has_held
        && (is_within || !named.is_empty())
        && back_s.is_some_and(|seconds| seconds <= BACK_WITHIN_S);
    let unnamed = if is_within { "nothing: no limit is reached" } else { "nothing" };
    let named =
        if named.is_empty() { unnamed.to_owned() } else { Vec::from_iter(named).join(", ") };
    let lease = if has_held { "holds" } else { "is lost" };
    let back = back_s.map_or(format!("over {WATCHED_AFTER_S}"), |seconds| seconds.to_string());
    let row = format!(
        "{rate} | {requests} | {failed} | {slow} | {percent} | {taken_out} | {lease} | {named} | {back}"
    );
    Ok((row, is_good))
}
