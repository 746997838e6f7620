//! Finds the services whose traffic fails although their checks pass.

use std::collections::{BTreeMap, BTreeSet};

use leasehold_dataplane::connections::tables::stuck_handshakes;
use leasehold_dataplane::connections::usage;
use leasehold_dataplane::fence::boot_now;
use leasehold_dataplane::handshakes::HandshakeMonitor;
use leasehold_dataplane::service::{Key, Loads, ReplyMonitor, Service, Table};
use leasehold_model::{BootNanos, GroupId, Problem};

#[derive(Default)]
pub(super) struct Monitors {
    replies: ReplyMonitor,
    /// The services whose connections get no replies.
    unanswered: Vec<Key>,
    handshakes: HandshakeMonitor,
}

impl Monitors {
    pub(super) fn handle_loads(&mut self, table: &Table, loads: &Loads) {
        self.replies.lacked_at = usage::conntrack().lacked_at();
        self.unanswered = self.replies.handle_loads(table, loads, boot_now());
        self.handshakes.handle_loads(table, loads, stuck_handshakes, boot_now());
    }

    /// The groups with a NAT service whose connections get no replies.
    pub(super) fn unanswered(
        &self,
        table: &Table,
        explain: impl Fn(Key, &Service) -> Problem,
    ) -> BTreeMap<GroupId, Problem> {
        let problem = |key: &Key| table.get(key).map(|it| (it.group, explain(*key, it)));
        self.unanswered.iter().filter_map(problem).collect()
    }

    /// The groups that get no replies, if the firewall that has `changed` then is the likely cause.
    pub(super) fn blocked(&self, table: &Table, changed: BootNanos) -> BTreeSet<GroupId> {
        let is_all_silent = self.replies.is_all_silent(changed, boot_now());
        let silent = self.unanswered.iter().filter(|_| is_all_silent);
        silent.filter_map(|key| Some(table.get(key)?.group)).collect()
    }

    /// The groups with a DR or TUN real server that lacks a VIP.
    pub(super) fn without_vip(&self) -> BTreeMap<GroupId, Problem> {
        self.handshakes.problems()
    }
}
