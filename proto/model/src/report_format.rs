//! The encoded form of a member's report.
//!
//! Releases before 0.4.0 keep a condition's remedy inside its reason. So the two are joined here, and
//! split again.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

use serde::{Deserialize, Serialize};

use crate::{
    AttachmentStatus, ClientView, Condition, Conditions, Connectivity, Down, ForeignRouter,
    ItemResult, MemberReport, NodeId, Revision, phrases,
};

#[derive(Default, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct EncodedReport {
    /// Each condition, with its instances. A condition without instances concerns the member.
    conditions: Vec<(Condition, Vec<String>)>,
    /// The sender fills the fields `remedy` and `cause`.
    has_remedies: bool,
    interfaces_up: BTreeSet<String>,
    #[serde(skip_serializing_if = "BTreeSet::is_empty")]
    without_neighbours: BTreeSet<String>,
    priority_delta: BTreeMap<String, i16>,
    #[serde(skip_serializing_if = "Option::is_none")]
    tracked: Option<Revision>,
    #[serde(skip_serializing_if = "Option::is_none")]
    services_checked: Option<Revision>,
    foreigners: BTreeMap<String, ForeignRouter>,
    #[serde(skip_serializing_if = "Option::is_none")]
    taken_from_keepalived: Option<BTreeSet<IpAddr>>,
    #[serde(skip_serializing_if = "BTreeSet::is_empty")]
    own_addresses: BTreeSet<IpAddr>,
    ipvs: Option<bool>,
    #[serde(skip_serializing_if = "Option::is_none")]
    down: Option<Down>,
    #[serde(skip_serializing_if = "Option::is_none")]
    ways: Option<Connectivity>,
    #[serde(skip_serializing_if = "crate::config::is_default")]
    client_view: ClientView,
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    attachments: BTreeMap<String, AttachmentStatus>,
    #[serde(skip_serializing_if = "Option::is_none")]
    other_clusters_checked: Option<Revision>,
    #[serde(skip_serializing_if = "BTreeSet::is_empty")]
    silent_peers: BTreeSet<NodeId>,
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    avoids_leading: bool,
    #[serde(skip_serializing_if = "Option::is_none")]
    secret_fingerprint: Option<u64>,
    #[serde(skip_serializing_if = "BTreeSet::is_empty")]
    unreached_voters: BTreeSet<NodeId>,
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    delays_failback: bool,
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    #[serde(rename = "scripts")]
    items: BTreeMap<String, ItemResult>,
    stopping: bool,
    #[serde(skip_serializing_if = "Option::is_none")]
    version: Option<String>,
}

impl From<MemberReport> for EncodedReport {
    fn from(report: MemberReport) -> Self {
        let encoded = Self {
            interfaces_up: report.interfaces_up,
            without_neighbours: report.without_neighbours,
            priority_delta: report.priority_delta,
            tracked: report.tracked,
            services_checked: report.services_checked,
            foreigners: report.foreigners,
            taken_from_keepalived: report.taken_from_keepalived,
            own_addresses: report.own_addresses,
            ipvs: report.ipvs,
            down: report.down,
            ways: report.ways,
            client_view: report.client_view,
            attachments: report.attachments,
            other_clusters_checked: report.other_clusters_checked,
            silent_peers: report.silent_peers,
            avoids_leading: report.avoids_leading,
            secret_fingerprint: report.secret_fingerprint,
            unreached_voters: report.unreached_voters,
            delays_failback: report.delays_failback,
            items: report.items,
            stopping: report.stopping,
            version: report.version,
            ..Self::default()
        };
        let mut grouped: BTreeMap<&Condition, Vec<String>> = BTreeMap::new();
        for (instance, condition) in report.conditions.iter() {
            grouped.entry(condition).or_default().extend(instance.map(str::to_owned));
        }
        let grouped = grouped.into_iter().map(|(condition, names)| {
            (Condition { reason: condition.text(), ..condition.clone() }, names)
        });
        Self { conditions: grouped.collect(), has_remedies: true, ..encoded }
    }
}

impl From<EncodedReport> for MemberReport {
    fn from(encoded: EncodedReport) -> Self {
        Self {
            conditions: ungroup(encoded.conditions, encoded.has_remedies),
            interfaces_up: encoded.interfaces_up,
            without_neighbours: encoded.without_neighbours,
            priority_delta: encoded.priority_delta,
            tracked: encoded.tracked,
            services_checked: encoded.services_checked,
            other_clusters_checked: encoded.other_clusters_checked,
            foreigners: encoded.foreigners,
            taken_from_keepalived: encoded.taken_from_keepalived,
            own_addresses: encoded.own_addresses,
            ipvs: encoded.ipvs,
            down: encoded.down,
            ways: encoded.ways,
            client_view: encoded.client_view,
            attachments: encoded.attachments,
            silent_peers: encoded.silent_peers,
            avoids_leading: encoded.avoids_leading,
            secret_fingerprint: encoded.secret_fingerprint,
            unreached_voters: encoded.unreached_voters,
            delays_failback: encoded.delays_failback,
            items: encoded.items,
            stopping: encoded.stopping,
            version: encoded.version,
        }
    }
}

fn ungroup(grouped: Vec<(Condition, Vec<String>)>, has_remedies: bool) -> Conditions {
    let mut conditions = Conditions::default();
    for (mut condition, instances) in grouped {
        if !has_remedies {
            phrases::read_old_reason(&mut condition);
        }
        let suffix = condition.remedy.as_ref().map(|remedy| format!("; {remedy}"));
        if let Some(reason) = suffix.and_then(|suffix| condition.reason.strip_suffix(&suffix)) {
            condition.reason = reason.to_owned();
        }
        instances.iter().for_each(|name| conditions.insert(Some(name), condition.clone()));
        if instances.is_empty() {
            conditions.insert(None, condition);
        }
    }
    conditions
}
