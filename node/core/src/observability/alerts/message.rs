//! The text of an alert, which every channel puts into its own format.

use std::collections::{BTreeMap, BTreeSet};

use leasehold_model::HealthVerdict;
use leasehold_raft_core::state::{Alert, AlertLog};
use serde::{Deserialize, Serialize};

/// ntfy turns a message of over 4,096 bytes into an attachment.
const TEXT_BYTES: usize = 4000;

/// What identifies an alert for Alertmanager.
pub type Labels = BTreeMap<String, String>;

/// Members send this to each other as JSON.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Message {
    pub cluster: String,
    /// The member whose finding this is.
    pub node: String,
    pub unix_ms: u64,
    /// `None` for a test.
    pub verdict: Option<HealthVerdict>,
    pub is_own_view: bool,
    pub summary: String,
    pub text: String,
    pub firing: Option<Labels>,
    pub resolved: BTreeSet<Labels>,
}

impl Message {
    /// `utc` formats a time.
    #[must_use]
    pub fn new(alert: &Alert, log: &AlertLog, utc: impl Fn(u64) -> String) -> Self {
        let Alert { cluster, node, unix_ms, is_own_view, .. } = alert.clone();
        let mut paragraphs =
            vec![format!("Seen by {node} at {}, in the cluster {cluster}.", utc(unix_ms))];
        if is_own_view {
            paragraphs.push(format!("This is only the view of {node}, which has no quorum."));
        }
        paragraphs.extend(alert.lines.iter().cloned());
        let mut around = log.alerts().split(|other| other.is_same(alert));
        let (earlier, later) =
            (around.next().unwrap_or_default(), around.next().unwrap_or_default());
        if let Some(latest) = later.last() {
            let (at, verdict) = (utc(latest.unix_ms), latest.verdict.keyword());
            paragraphs
                .insert(0, format!("This message is late. At {at} the verdict was {verdict}."));
        }
        let incident = earlier.iter().rev().take_while(|other| other.verdict != HealthVerdict::Ok);
        let previous = incident.clone().take(3).map(|other| {
            format!(
                "Before, at {}: {}: {}",
                utc(other.unix_ms),
                other.verdict.keyword(),
                other.summary
            )
        });
        paragraphs.extend(previous);
        let firing = labels_of(alert);
        // Without a quorum, a member can't know whether the others' alerts have ended.
        let resolved = incident
            .filter(|other| !is_own_view || (other.is_own_view && other.node == alert.node))
            .filter_map(|other| labels_of(other));
        Self {
            cluster,
            node,
            unix_ms,
            is_own_view,
            verdict: Some(alert.verdict),
            summary: alert.summary.clone(),
            text: shortened(&paragraphs.join("\n\n"), TEXT_BYTES),
            resolved: resolved.filter(|labels| Some(labels) != firing.as_ref()).collect(),
            firing,
        }
    }

    #[must_use]
    pub fn test(cluster: &str, node: &str, unix_ms: u64) -> Self {
        Self {
            cluster: cluster.to_owned(),
            node: node.to_owned(),
            unix_ms,
            verdict: None,
            is_own_view: false,
            summary: format!("alerts from {node} arrive here"),
            text: format!("Somebody ran `leasehold alert test` in the cluster {cluster}."),
            firing: Some(labels("LeaseholdTest", "info", cluster, Some(node))),
            resolved: BTreeSet::new(),
        }
    }

    #[must_use]
    pub fn state(&self) -> &'static str {
        self.verdict.map_or("TEST", HealthVerdict::keyword)
    }

    #[must_use]
    pub fn subject(&self) -> String {
        format!("Leasehold {}: {}", self.state(), self.summary.replace(char::is_control, " "))
    }
}

fn labels_of(alert: &Alert) -> Option<Labels> {
    let (name, severity) = match alert.verdict {
        HealthVerdict::Ok => return None,
        HealthVerdict::Degraded => ("LeaseholdClusterDegraded", "warning"),
        HealthVerdict::Down => ("LeaseholdClusterDown", "critical"),
    };
    Some(labels(name, severity, &alert.cluster, alert.is_own_view.then_some(alert.node.as_str())))
}

fn labels(name: &str, severity: &str, cluster: &str, node: Option<&str>) -> Labels {
    let all = [("alertname", name), ("severity", severity), ("cluster", cluster)];
    let all = all.into_iter().chain(node.map(|node| ("node", node)));
    all.map(|(label, value)| (label.to_owned(), value.to_owned())).collect()
}

pub(super) fn shortened(text: &str, bytes: usize) -> String {
    let ellipsis = if text.len() > bytes { "..." } else { "" };
    format!("{}{ellipsis}", &text[..text.floor_char_boundary(bytes)])
}
