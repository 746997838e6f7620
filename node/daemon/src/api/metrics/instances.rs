//! Metrics of instances: leases, moves and adverts. The label is `vrrp_instance`, since Prometheus
//! uses `instance` for the target.

use std::collections::BTreeMap;
use std::time::Duration;

use leasehold_dataplane::fence::boot_now;
use leasehold_model::{Cause, GroupId};
use leasehold_node_core::observability::presence::Presence;
use leasehold_node_core::placement::effective;
use leasehold_raft::state::{Lease, OUTAGE_BUCKETS_MS, Outage, Totals};

use super::exposition::Exposition;
use crate::api::status::view::View;
use crate::director::vrrp::VrrpView;

const LABEL: &str = "vrrp_instance";

/// The causes of a move, named as in events. Each series is exported even while it is 0, so that
/// PromQL's `increase` counts the first move.
const CAUSES: [(Cause, &str); 11] = [
    (Cause::Created, "created"),
    (Cause::Expired, "expired"),
    (Cause::DaemonDied, "daemon_died"),
    (Cause::Stopped, "stopped"),
    (Cause::Moved, "moved"),
    (Cause::Drained, "drained"),
    (Cause::Preempted, "preempted"),
    (Cause::Balanced, "balanced"),
    (Cause::Yielded, "yielded"),
    (Cause::Unserviceable, "unserviceable"),
    (Cause::ClientCheckFailed, "client_check_failed"),
];

pub(super) fn write(out: &mut Exposition, view: &View, presence: &Presence, vrrp: &VrrpView) {
    let state = &presence.state;
    // Copy the values, so that a scrape does not block the threads that write them.
    let open = view.open.borrow().clone();
    let deltas = view.own_report.borrow().priority_delta.clone();
    let now = boot_now();
    let left = |group: GroupId, lease: &Lease| {
        let mine = open.get(&group).filter(|held| held.epoch == lease.epoch);
        mine.map_or(Duration::ZERO, |held| held.until.since(now))
    };
    let instances = presence.instances();
    let leases =
        || instances.iter().map(|&(name, group, _, lease)| ([(LABEL, name)], group, lease));
    out.gauges(
        "leasehold_instance_held",
        "Whether this member holds the instance's VIPs.",
        leases().map(|(labels, group, lease)| (labels, !left(group, lease).is_zero())),
    );
    out.gauges(
        "leasehold_lease_remaining_seconds",
        "Time until this member's lease ends unless it is renewed; 0 if it has no lease.",
        leases().map(|(labels, group, lease)| (labels, left(group, lease))),
    );
    out.gauges(
        "leasehold_lease_epoch",
        "The log index at which the lease last changed its holder.",
        leases().map(|(labels, _, lease)| (labels, lease.epoch.0)),
    );
    out.gauges(
        "leasehold_instance_holder",
        "1 for the director that holds the instance; 0 if that director is unreachable or there \
         is no quorum.",
        state.instances().chain(state.shared()).filter_map(|(name, group, _, lease)| {
            let holder = state.members.get(&lease.holder?)?;
            Some(([(LABEL, name), ("holder", &holder.name)], presence.is_served(group, lease)))
        }),
    );
    out.gauges(
        "leasehold_instance_priority",
        "This member's priority after tracking.",
        instances.iter().map(|&(name, _, instance, _)| {
            let delta = deltas.get(name).copied().unwrap_or(0);
            ([(LABEL, name)], u64::from(effective(instance.priority_of(&view.name), delta)))
        }),
    );
    moves(out, &state.journal.totals);
    adverts(out, vrrp);
}

pub(super) fn outages(out: &mut Exposition, presence: &Presence, running: &BTreeMap<&str, Outage>) {
    out.gauges(
        "leasehold_instance_outage_seconds",
        "How long the instance has been down, as far as this member knows; 0 while it is served.",
        presence.state.config.instances.keys().map(|name| {
            let ms = running.get(name.as_str()).map_or(0, |outage| outage.ms);
            ([(LABEL, name.as_str())], Duration::from_millis(ms))
        }),
    );
}

fn moves(out: &mut Exposition, totals: &Totals) {
    out.counters(
        "leasehold_moves_total",
        "How often instances moved to another holder, counted for the whole cluster.",
        CAUSES.map(|(cause, word)| {
            ([("cause", word)], totals.moves.get(&cause).copied().unwrap_or(0))
        }),
    );
    out.histogram(
        "leasehold_move_silence_seconds",
        "How long an instance was down, for each outage that has ended. Covers the whole cluster.",
        &OUTAGE_BUCKETS_MS.map(Duration::from_millis),
        &totals.silences,
        Duration::from_millis(totals.silent_ms),
    );
}

fn adverts(out: &mut Exposition, vrrp: &VrrpView) {
    let all = || vrrp.instances.iter().map(|(name, adverts)| ((LABEL, name.as_str()), adverts));
    out.counters(
        "leasehold_adverts_sent_total",
        "VRRP adverts sent.",
        all().map(|(instance, adverts)| ([instance], adverts.sent)),
    );
    out.counters(
        "leasehold_adverts_received_total",
        "VRRP adverts received.",
        all().map(|(instance, adverts)| ([instance], adverts.heard)),
    );
    let dropped = all().map(|(instance, adverts)| (instance, &adverts.dropped));
    out.counters(
        "leasehold_adverts_dropped_total",
        "VRRP packets dropped. The instance label is empty for packets that match no instance.",
        dropped.chain([((LABEL, ""), &vrrp.unknown)]).flat_map(|(instance, counts)| {
            counts
                .iter()
                .map(move |(reason, count)| ([instance, ("reason", reason.name())], *count))
        }),
    );
    out.gauges(
        "leasehold_foreign_master",
        "Whether a VRRP router outside the cluster is master for the instance.",
        all().map(|(instance, adverts)| ([instance], adverts.foreign.is_some())),
    );
}
