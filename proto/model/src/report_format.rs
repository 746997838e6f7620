//! The encoded form of a member's report.
//!
//! Earlier releases have a field for each kind of condition. A report fills these fields too, so
//! that an older leader understands it. A report without `conditions` is read from these fields.
//!
//! They also keep a condition's remedy and cause inside its reason. Those are joined and split here.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

use serde::{Deserialize, Serialize};

use crate::{
    AttachmentStatus, ClientView, Code, Condition, ConditionCause, Conditions, Connectivity, Down,
    ForeignRouter, ItemResult, MemberReport, NodeId, Revision, Severity, Tag,
};

/// A reason for each instance.
type Reasons = BTreeMap<String, String>;

#[derive(Default, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct EncodedReport {
    /// Each condition, with its instances. A condition without instances concerns the member.
    conditions: Option<Vec<(Condition, Vec<String>)>>,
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

    // The fields of earlier releases.
    faults: Reasons,
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    remarks: Reasons,
    unable: Reasons,
    #[serde(skip_serializing_if = "BTreeSet::is_empty")]
    untried: BTreeSet<String>,
    impaired: Reasons,
    #[serde(skip_serializing_if = "Option::is_none")]
    full: Option<String>,
}

impl From<MemberReport> for EncodedReport {
    fn from(report: MemberReport) -> Self {
        let mut encoded = Self {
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
            match instance {
                Some(name) => encoded.write_old_field(name, condition.clone()),
                None if condition.code == Code::DiskFull => {
                    encoded.full = Some(condition.text());
                }
                None => {}
            }
        }
        let grouped = grouped.into_iter().map(|(condition, names)| {
            (Condition { reason: condition.text(), ..condition.clone() }, names)
        });
        Self { conditions: Some(grouped.collect()), has_remedies: true, ..encoded }
    }
}

impl From<EncodedReport> for MemberReport {
    fn from(mut encoded: EncodedReport) -> Self {
        let conditions = match encoded.conditions.take() {
            Some(grouped) => ungroup(grouped, encoded.has_remedies),
            None => encoded.read_old_fields(),
        };
        Self {
            conditions,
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
            read_old_reason(&mut condition);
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

/// Finds the remedy or the cause. The reasons of tracking are lists, and may quote a script.
fn read_old_reason(Condition { code, subject, reason, remedy, cause, .. }: &mut Condition) {
    if !code.has(Tag::Tracking) {
        *remedy = reason.split_once("; ").map(|(_, remedy)| remedy.to_owned());
    } else if *code == Code::ScriptCannotStart {
        let why = reason.strip_prefix(&format!("script {subject} ")).unwrap_or(reason);
        *cause = Some(ConditionCause::ScriptError(why.to_owned()));
    } else if let Some(rest) = reason.strip_prefix("tracked interface ") {
        let interface = rest.strip_suffix(" is down or missing").map(str::to_owned);
        *cause = interface.map(ConditionCause::Interface);
    }
}

impl EncodedReport {
    fn write_old_field(&mut self, instance: &str, mut condition: Condition) {
        // An older leader can't compare the directors, and always ignores a script that can't start.
        condition.ignore_script();
        let field = match (condition.code, condition.severity) {
            (Code::BindUntested, _) => return self.untried.extend([instance.to_owned()]),
            (Code::BalancingFailed | Code::BalancingLate, _) => &mut self.impaired,
            (Code::BindFailed | Code::OtherCluster, Severity::Ineligible) => &mut self.unable,
            (code, Severity::Ineligible) if code.has(Tag::Tracking) => &mut self.faults,
            (code, _) if code.has(Tag::Tracking) => &mut self.remarks,
            _ => return,
        };
        let reasons = field.entry(instance.to_owned()).or_default();
        reasons.push_str(if reasons.is_empty() { "" } else { "; " });
        reasons.push_str(&condition.text());
    }

    fn read_old_fields(&self) -> Conditions {
        let mut conditions = Conditions::default();
        for (code, reasons) in [
            (Code::TrackingFault, &self.faults),
            (Code::BindFailed, &self.unable),
            (Code::BalancingFailed, &self.impaired),
        ] {
            reasons.iter().for_each(|(name, why)| conditions.add(name, code, why));
        }
        for name in &self.untried {
            conditions.insert(Some(name), Condition::bind_untested());
        }
        for (name, remarks) in &self.remarks {
            let mut others = Vec::new();
            for remark in remarks.split("; ") {
                let script = remark.strip_prefix("script ");
                match script.and_then(|rest| rest.split_once(" is ignored: it ")) {
                    // The remark does not say whether the script has a weight.
                    Some((script, why)) => conditions.insert(
                        Some(name),
                        Condition::script_cannot_start(script, why)
                            .with_severity(Severity::Impaired),
                    ),
                    None => others.push(remark),
                }
            }
            if !others.is_empty() {
                conditions.add(name, Code::TrackingWarning, others.join("; "));
            }
        }
        if let Some(why) = &self.full {
            conditions.insert(None, Condition::new(Code::DiskFull, why));
        }
        conditions
    }
}
