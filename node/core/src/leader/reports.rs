//! What each member last said of itself. In the leader's memory only.

use std::collections::BTreeMap;
use std::time::Duration;

use leasehold_model::{BootNanos, Eligibility, NodeId};

use super::Contact;

#[derive(Clone, Debug)]
pub struct Report {
    pub eligibility: Eligibility,
    /// The state's index that the member's fence and addresses reflect.
    programmed: u64,
    heard: BootNanos,
    contact: Contact,
}

impl Report {
    pub(super) fn can_lead(&self) -> bool {
        self.contact.votes && self.contact.answers && !self.eligibility.stopping
    }
}

#[derive(Clone, Debug, Default)]
pub struct Reports(BTreeMap<NodeId, Report>);

impl Reports {
    /// Takes a report in; true where it says something new.
    pub(super) fn heard(
        &mut self,
        node: NodeId,
        programmed: u64,
        eligibility: Eligibility,
        contact: Contact,
        now: BootNanos,
    ) -> bool {
        match self.0.get_mut(&node) {
            Some(known) if known.eligibility == eligibility && known.contact == contact => {
                known.programmed = known.programmed.max(programmed);
                known.heard = now;
                false
            }
            Some(_) | None => {
                let report = Report { eligibility, programmed, heard: now, contact };
                self.0.insert(node, report);
                true
            }
        }
    }

    pub(super) fn forget(&mut self, node: NodeId) {
        self.0.remove(&node);
    }

    /// Forgets whoever was silent for `limit`; true where somebody was.
    pub(super) fn expire(&mut self, limit: Duration, now: BootNanos) -> bool {
        let before = self.0.len();
        self.0.retain(|_, report| now.since(report.heard) <= limit);
        self.0.len() != before
    }

    /// The leader slept: that nobody was heard meanwhile says nothing about them.
    pub(super) fn handle_stall(&mut self, now: BootNanos) {
        for report in self.0.values_mut() {
            report.heard = now;
        }
    }

    /// How far each member's kernel follows the log.
    pub(super) fn programmed(&self) -> BTreeMap<NodeId, u64> {
        self.0.iter().map(|(node, report)| (*node, report.programmed)).collect()
    }

    #[must_use]
    pub fn get(&self, node: NodeId) -> Option<&Report> {
        self.0.get(&node)
    }
}
