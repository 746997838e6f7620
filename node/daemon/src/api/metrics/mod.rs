//! Metrics for Prometheus. Each scrape reads the values that the threads publish anyway, and asks
//! the leader for its findings. So metrics cost nothing between scrapes.

mod capacity;
mod cluster;
mod exposition;
mod health;
mod instances;
mod keepalived;
mod servers;

use std::path::PathBuf;
use std::time::{Duration, UNIX_EPOCH};

use leasehold_dataplane::fence::Gate;
use leasehold_node_core::host::tracking::Facts;
use leasehold_node_core::placement::FailoverPreview;
use tokio::sync::watch;

use crate::api::status::view::View;
use crate::director::notify::{Sink, Tallies};
use exposition::Exposition;

pub(crate) const CONTENT_TYPE: &str = prometheus::TEXT_FORMAT;

/// The sources of the metrics' values.
pub(crate) struct Sources {
    pub(crate) view: View,
    /// The directory of the Raft log and the snapshot.
    pub(crate) store: PathBuf,
    /// Where the fence is pinned, if this node has one.
    pub(crate) pin_dir: Option<PathBuf>,
    pub(crate) tallies: watch::Receiver<Tallies>,
    pub(crate) tracked: watch::Receiver<Facts>,
    /// Whether to add metrics with the names of keepalived-exporter.
    pub(crate) keepalived_names: bool,
}

impl Sources {
    /// Returns all metrics as text. This reads a few files, and is slow with a large configuration.
    pub(crate) fn scrape(&self, preview: Option<&FailoverPreview>) -> String {
        let mut out = Exposition::default();
        let presence = self.view.presence();
        let vrrp = self.view.vrrp.borrow().clone();
        self.node(&mut out);
        let has_findings = preview.is_some_and(|preview| preview.findings.is_some());
        health::write(&mut out, &self.view.cluster_health(&presence, preview), has_findings);
        out.gauge(
            "leasehold_armed",
            "Whether both directors of a pair can count on the spare vote.",
            presence.is_armed(preview),
        );
        cluster::write(&mut out, self, &presence);
        instances::write(&mut out, &self.view, &presence, &vrrp);
        instances::outages(&mut out, &presence, &self.view.running_outages(&presence, preview));
        servers::write(&mut out, &self.view, &presence.state);
        capacity::write(&mut out, &self.view.figures.borrow().clone());
        if self.keepalived_names {
            keepalived::write(&mut out, self, &presence.state, &vrrp);
        }
        out.text
    }

    fn node(&self, out: &mut Exposition) {
        let view = &self.view;
        let identity = &view.identity;
        let version = env!("CARGO_PKG_VERSION");
        let labels =
            [("cluster_id", identity.cluster()), ("member", &view.name), ("version", version)];
        out.gauges(
            "leasehold_node_info",
            "This member's cluster, name and version.",
            [(labels, true)],
        );
        let is_full = view.own_report.borrow().full_disk().is_some();
        out.gauge(
            "leasehold_disk_full",
            "Whether the disk is too full for a configuration change.",
            is_full,
        );
        let is_paused = view.raft.state().borrow().pause.is_some();
        out.gauge("leasehold_paused", "Whether `leasehold pause` is in effect.", is_paused);
        let ends = identity.expiry();
        out.gauges(
            "leasehold_certificate_expiry_timestamp_seconds",
            "When this member's certificate and the CA certificate expire.",
            [("node", ends.node), ("ca", ends.ca)].map(|(which, end)| {
                ([("certificate", which)], end.duration_since(UNIX_EPOCH).unwrap_or_default())
            }),
        );
        let lateness = view.lateness.borrow().clone();
        out.histogram(
            "leasehold_lease_thread_lateness_seconds",
            "How late the thread that renews leases woke up.",
            &crate::director::lease::BUCKETS_US.map(Duration::from_micros),
            &lateness.counts,
            lateness.sum,
        );
        out.counters(
            "leasehold_notify_failures_total",
            "Notifications that failed, or were dropped from a full queue.",
            Sink::ALL.map(|sink| ([("way", sink.name())], sink.failures())),
        );
        self.fence(out);
    }

    /// Writes the fence's drop counters. Uses a separate handle to the fence, so that a scrape
    /// cannot block the lease thread.
    fn fence(&self, out: &mut Exposition) {
        let drops = self.pin_dir.as_ref().map(|pins| Gate::adopt(pins)?.drops());
        let Some(Ok(drops)) = drops else { return };
        let samples = [("in", drops.ingress), ("out", drops.egress)].map(|(direction, of)| {
            [("arp", of.arp), ("ipv4", of.ipv4), ("ipv6", of.ipv6), ("nd", of.neighbour_discovery)]
                .map(|(protocol, count)| {
                    ([("direction", direction), ("protocol", protocol)], count)
                })
        });
        out.counters(
            "leasehold_fence_dropped_packets_total",
            "Packets of VIPs that the fence dropped because this member had no lease.",
            samples.into_iter().flatten(),
        );
    }
}
