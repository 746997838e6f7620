//! Keeps the records of the held groups equal to the kernel's entries, by its events.

use std::time::Duration;

use leasehold_dataplane_core::connection::{Id, Kind, Origin, Record, Source, State, Stored};
use leasehold_dataplane_core::service::SOURCE_PORT_RESTS_S;
use leasehold_dataplane_core::tickle::ClientConnection;
use leasehold_model::{BootNanos, GroupId};

use super::{Copies, HANDSHAKES_MAX};

impl Copies {
    /// Takes what the kernel says of a connection. [`State::Lost`] means that its entry is deleted.
    pub fn handle_event(&mut self, record: Record, source: Source, now: BootNanos) {
        let scopes = [(&self.scope, false), (&self.former_scope, true)];
        let admitted = scopes.into_iter().find_map(|(scope, only_closed)| {
            let (record, place) = scope.admit(record, source)?;
            let group = place.service.group;
            let is_new = record.state == State::Established && !record.kind.is_template();
            let template = is_new.then(|| scope.template(&record, place)).flatten();
            (self.held.contains_key(&group) && !(only_closed && self.open.contains_key(&group)))
                .then_some((record, place.key, group, template))
        });
        let Some((record, key, group, template)) = admitted else { return };
        let known = self.store.get(group, record.id());
        let is_written = record.state != State::Opening
            && known.is_some_and(|it| matches!(it.origin, Origin::Copy | Origin::Written));
        match record.state {
            State::Lost => return self.handle_deleted(group, &record, known, now),
            State::Closed | State::TimeWait => {
                self.scans.handle_closed(record.id());
                let left = Duration::from_secs(SOURCE_PORT_RESTS_S.into());
                self.held.entry(group).and_modify(|held| held.time_waits.add(&record, left, now));
                if is_written && source == Source::Conntrack && !self.scope.is_own(&record) {
                    self.upkeep.handle_closed_copy(group, &record);
                }
            }
            // Two processors can tell of the first FIN and of the end in the wrong order.
            State::HalfClosed if known.is_none() && source == Source::Conntrack => return,
            State::Opening | State::Established if record.kind == Kind::Tcp => {
                *self.replies.entry(key).or_default() += 1;
            }
            State::Opening | State::Established | State::HalfClosed | State::MaybeClosed => {}
        }
        let origin = if is_written { Origin::Written } else { Origin::Event };
        self.learn(group, &record, known, origin, now);
        if let Some(template) = template {
            self.learn(group, &template, self.store.get(group, template.id()), Origin::Event, now);
        }
    }

    /// A flush or a timeout may delete the entry of an open connection.
    fn handle_deleted(
        &mut self,
        group: GroupId,
        gone: &Record,
        known: Option<Stored>,
        now: BootNanos,
    ) {
        self.scans.handle_closed(gone.id());
        let Some(Stored { record, origin, .. }) = known else { return };
        // That was an entry from an earlier lease, in whose place the record is written.
        if origin == Origin::Copy && self.held[&group].restore.is_some() {
            return;
        }
        match (record.kind, record.state) {
            (_, State::Lost) => {}
            (Kind::Tcp, State::Established) => {
                self.tell(&record);
                self.lose(group, &record, now);
            }
            (_, _) => self.remove(group, &record, now),
        }
    }

    /// Stores `record` if there is room for it.
    pub(super) fn learn(
        &mut self,
        group: GroupId,
        record: &Record,
        known: Option<Stored>,
        origin: Origin,
        now: BootNanos,
    ) {
        let was_opening = known.map(|known| known.record.state == State::Opening);
        let is_opening = record.state == State::Opening;
        let is_full = match is_opening {
            true => self.store.handshakes() >= HANDSHAKES_MAX,
            false => self.store.others() >= self.records_max,
        };
        if is_full && !record.state.is_closed() && was_opening != Some(is_opening) {
            self.full_at = if is_opening { self.full_at } else { Some(now) };
            self.remove(group, record, now);
        } else {
            self.put(group, record, origin, now);
        }
    }

    /// Call this if the kernel had no room for some of conntrack's events.
    pub fn handle_lost_events(&mut self) {
        // Any service may have had a reply.
        for key in self.scope.table.keys().filter(|key| self.scope.learns(key)) {
            *self.replies.entry(*key).or_default() += 1;
        }
        self.scans.request();
    }

    /// Takes connections that the balancer has ended. Their clients are told whatever `tickle` is,
    /// since that setting is about failovers.
    pub fn handle_ended(&mut self, ended: Vec<ClientConnection>, now: BootNanos) {
        for &ClientConnection { vip, port, client, client_port } in &ended {
            let Some(&group) = self.scope.vips.get(&vip) else { continue };
            let id = Id::new(Kind::Tcp, (client, client_port).into(), (vip, port).into());
            if self.held.contains_key(&group)
                && let Some(known) = self.store.get(group, id)
            {
                self.lose(group, &known.record, now);
            }
        }
        self.told.extend(ended);
    }
}
