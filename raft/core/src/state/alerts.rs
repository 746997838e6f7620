//! The latest alerts, and the channels that still lack each of them. With this record, a new leader
//! neither repeats an alert nor loses it.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use leasehold_model::HealthVerdict;
use serde::{Deserialize, Serialize};

use super::{Outcome, State};

/// The oldest alert is dropped beyond this number, even if it is not delivered.
pub const ALERTS_KEPT: usize = 32;

/// A longer alert is not recorded. Only a hostile witness would propose it.
const TEXT_BYTES_MAX: usize = 128 << 10;

/// A message about the cluster's verdict.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Alert {
    /// Higher than the numbers of all alerts that `node` knew.
    pub number: u64,
    /// The recorded alerts that `node` knew have lower numbers than this.
    pub first_unknown: u64,
    pub cluster: String,
    /// The member that raised it.
    pub node: String,
    pub unix_ms: u64,
    pub verdict: HealthVerdict,
    /// `node` had no quorum.
    pub is_own_view: bool,
    /// The keys of the faults that count as told from now on.
    pub faults: BTreeMap<String, HealthVerdict>,
    /// For each fault that a single member has reported: that member. Empty before format 11.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub reporters: BTreeMap<String, String>,
    /// What clients feel, in one short line. Empty before format 11.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub subject: String,
    /// The main cause, in one short line.
    pub summary: String,
    /// The paragraphs of the text.
    pub lines: Vec<String>,
    /// The names of channels.
    pub undelivered: BTreeSet<String>,
    /// This copy says nothing about the deliveries to [`Self::LOCAL_CHANNELS`].
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub omits_local_channels: bool,
}

impl Alert {
    /// The channels that a witness may not address, since they end at a director's programs.
    pub const LOCAL_CHANNELS: [&str; 2] = ["script", "fifo"];

    /// Makes this a copy that a witness may record.
    pub fn omit_local_channels(&mut self) {
        self.undelivered.retain(|name| !Self::LOCAL_CHANNELS.contains(&name.as_str()));
        self.omits_local_channels = true;
    }

    fn is_delivered_to(&self, channel: &str) -> bool {
        let is_omitted = self.omits_local_channels && Self::LOCAL_CHANNELS.contains(&channel);
        !is_omitted && !self.undelivered.contains(channel)
    }

    pub(super) fn needs_director(&self) -> bool {
        Self::LOCAL_CHANNELS.iter().any(|name| self.undelivered.contains(*name))
    }

    fn text_bytes(&self) -> usize {
        let lists = self.faults.keys().chain(&self.lines).chain(&self.undelivered);
        let lists = lists.chain(self.reporters.keys()).chain(self.reporters.values());
        let texts = lists.chain([&self.cluster, &self.node, &self.subject, &self.summary]);
        texts.map(|text| text.len() + 1).sum()
    }

    #[must_use]
    pub fn is_same(&self, other: &Self) -> bool {
        (self.number, self.unix_ms, &self.node) == (other.number, other.unix_ms, &other.node)
    }
}

/// The oldest alert is first.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(transparent)]
pub struct AlertLog(Vec<Arc<Alert>>);

impl AlertLog {
    #[must_use]
    pub fn alerts(&self) -> &[Arc<Alert>] {
        &self.0
    }

    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    #[must_use]
    pub fn next_number(&self) -> u64 {
        self.0.iter().map(|alert| alert.number).max().unwrap_or(0).saturating_add(1)
    }

    /// Adds an alert, or the deliveries of a known alert. Repeating the call changes nothing.
    pub fn merge(&mut self, alert: &Alert) {
        if let Some(known) = self.0.iter_mut().find(|known| known.is_same(alert)) {
            Arc::make_mut(known).undelivered.retain(|name| !alert.is_delivered_to(name));
            return;
        }
        self.0.push(Arc::new(alert.clone()));
        self.0.drain(..self.0.len().saturating_sub(ALERTS_KEPT));
    }

    #[must_use]
    pub fn merged(&self, other: &Self) -> Self {
        let mut both = self.clone();
        other.0.iter().for_each(|alert| both.merge(alert));
        both
    }

    /// Returns whether anything was removed.
    pub fn remove(&mut self, is_removed: impl Fn(&Alert) -> bool) -> bool {
        self.0.extract_if(.., |alert| is_removed(alert)).count() > 0
    }

    /// Keeps only what would change `other` in a merge. Returns whether anything was removed.
    pub fn remove_known_to(&mut self, other: &Self) -> bool {
        self.remove(|alert| {
            other.0.iter().any(|known| {
                known.is_same(alert)
                    && !known.undelivered.iter().any(|name| alert.is_delivered_to(name))
            })
        })
    }
}

impl State {
    pub(super) fn record_alert(&mut self, alert: &Alert) -> Outcome {
        if alert.text_bytes() > TEXT_BYTES_MAX {
            return Outcome::Stale;
        }
        let mut alert = alert.clone();
        // While that member was cut off, others have told what happened.
        let is_new = !self.alerts.0.iter().any(|known| known.is_same(&alert));
        let is_rival =
            |other: &Arc<Alert>| other.node != alert.node && other.number >= alert.first_unknown;
        if is_new && alert.is_own_view && self.alerts.0.iter().any(is_rival) {
            alert.undelivered.clear();
        }
        self.alerts.merge(&alert);
        Outcome::Done
    }
}

#[cfg(test)]
mod tests {
    use leasehold_model::NodeId;

    use super::*;
    use crate::state::Command;

    fn own_view(node: &str, number: u64, channel: &str) -> Alert {
        let (cluster, faults, reporters, subject, summary, lines) = Default::default();
        Alert {
            number,
            first_unknown: 1,
            node: node.to_owned(),
            unix_ms: 0,
            verdict: HealthVerdict::Down,
            is_own_view: true,
            undelivered: [channel.to_owned()].into(),
            omits_local_channels: false,
            cluster,
            faults,
            reporters,
            subject,
            summary,
            lines,
        }
    }

    #[test]
    fn of_several_views_of_one_incident_only_the_first_members_are_still_delivered() {
        let mut state = State::default();
        for (node, number) in [("ds1", 1), ("ds1", 2), ("ds2", 1), ("ds2", 3), ("ds1", 1)] {
            state.record_alert(&own_view(node, number, "mail"));
        }
        let waiting = state.alerts.0.iter().map(|alert| alert.undelivered.len());
        assert_eq!(Vec::from_iter(waiting), [1, 1, 0, 0]);
    }

    #[test]
    fn a_delivery_by_a_witness_leaves_the_script_to_a_director() {
        let (mut state, mut alert) = (State::default(), own_view("ds1", 1, "mail"));
        alert.undelivered.insert("script".to_owned());
        state.record_alert(&alert);
        alert.undelivered.remove("mail");
        alert.omit_local_channels();
        let mut unrecorded = AlertLog(vec![alert.clone().into()]);
        assert!(!alert.needs_director() && !unrecorded.remove_known_to(&state.alerts));
        state.record_alert(&alert);
        assert_eq!(*state.alerts.0[0], own_view("ds1", 1, "script"));
        assert!(unrecorded.remove_known_to(&state.alerts));
    }

    #[test]
    fn a_witness_can_neither_address_a_script_nor_fill_the_state() {
        for (channel, is_allowed) in [("mail", true), ("script", false), ("fifo", false)] {
            let command = Command::Alert(own_view("w", 1, channel).into());
            assert_eq!(
                [command.may_come_from_witness(NodeId(3)), !command.needs_director()],
                [is_allowed; 2]
            );
        }
        let mut state = State::default();
        state.record_alert(&own_view("w", 1, &"a".repeat(TEXT_BYTES_MAX)));
        assert!(state.alerts.is_empty());
    }
}
