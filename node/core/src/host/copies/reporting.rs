//! What the store tells others: its counts, and how far each standby's copy is.

use std::collections::BTreeSet;
use std::time::Duration;

use leasehold_dataplane_core::service::{Flow, Key, Loads};
use leasehold_model::{BootNanos, Code, Condition, CopyReport, CopyState, NodeId, Severity};

use super::Copies;

/// A copy that is behind for longer is a problem. A snapshot of the largest store takes less.
const BEHIND_FOR: Duration = Duration::from_secs(10);

impl Copies {
    /// The connections of each real server, and the replies of each service.
    #[must_use]
    pub fn loads(&self) -> Loads {
        let learnt = self.scope.table.keys().filter(|key| self.scope.learns(key));
        let replies = learnt.map(|key| (*key, self.replies.get(key).copied().unwrap_or(0)));
        let mut loads = Loads { replies: replies.collect(), ..Loads::default() };
        for (target, load) in self.served().flat_map(|(group, _)| self.store.loads(group)) {
            let example = target.example();
            if let Some(place) = self.scope.place(&example)
                && let Some(server) = place.server(&example)
            {
                let sum = loads.by_server.entry((place.key, server.address)).or_default();
                *sum = sum.plus(load);
            }
        }
        loads
    }

    /// The flows of the groups that serve these services here. `None` if the store may lack some.
    pub fn flows<'a>(
        &self,
        services: impl IntoIterator<Item = &'a Key>,
        now: BootNanos,
    ) -> Option<impl Iterator<Item = Flow>> {
        let mut groups = BTreeSet::new();
        for key in services {
            let service = self.scope.table.get(key).filter(|it| self.open.contains_key(&it.group));
            let Some(service) = service else { continue };
            groups.insert(self.scope.learns(key).then_some(service.group)?);
        }
        if self.scans.is_pending() || self.full_at.is_some() {
            return None;
        }
        let all = groups.into_iter().flat_map(|group| self.store.after(group, None));
        let connections = all.filter(|stored| !stored.record.kind.is_template());
        Some(connections.map(move |stored| stored.record.flow(now.since(stored.seen))))
    }

    /// `None` if this director copies nothing.
    #[must_use]
    pub fn report(&self, now: BootNanos) -> Option<CopyReport> {
        let groups = self.served().map(|(group, _)| group);
        let groups = BTreeSet::from_iter(groups.filter(|group| self.state.owner(*group).is_none()));
        let has_records = self.has_records();
        let standbys = self.standbys.iter().map(|(node, standby)| {
            let state = match standby.is_behind(now) && has_records {
                _ if standby.is_unsupported => CopyState::Unsupported,
                true => CopyState::Behind,
                false => CopyState::Current,
            };
            (*node, standby.incarnation, state)
        });
        (!groups.is_empty() && !self.standbys.is_empty() && !self.scope.is_obstructed)
            .then(|| CopyReport { groups, standbys: standbys.collect() })
    }

    pub(super) fn note_standbys_behind(&mut self, now: BootNanos) {
        let has_records = self.has_records();
        for standby in self.standbys.values_mut() {
            let is_behind = has_records && standby.is_behind(now);
            standby.behind_since = is_behind.then(|| standby.behind_since.unwrap_or(now));
        }
    }

    /// What a failover would lose. A member that `has_failed` has a problem of its own.
    #[must_use]
    pub fn problems(&self, has_failed: impl Fn(NodeId) -> bool, now: BootNanos) -> Vec<Condition> {
        let behind = self.standbys.iter().filter(|(_, standby)| {
            standby.behind_since.is_some_and(|since| now.since(since) >= BEHIND_FOR)
        });
        let behind = behind.map(|(node, _)| {
            let name = self.state.name_of(*node);
            let reason = format!(
                "{name} has no current copy of the balanced connections, so a failover to it would \
                 break some or all of them"
            );
            let severity = if has_failed(*node) { Severity::Notice } else { Severity::Warning };
            Condition::new(Code::ConnectionsNotCopied, reason).about(&name).with_severity(severity)
        });
        let full = self.full_at.map(|_| {
            let reason = format!(
                "there are more than {} balanced connections, and a failover would break the newer ones",
                self.records_max
            );
            Condition::new(Code::ConnectionsNotCopied, reason).with_remedy(
                "set `keep_connections = false` for the virtual servers that can do without it",
            )
        });
        behind.chain(full).collect()
    }
}
