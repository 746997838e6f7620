//! Passes each change of a real server or a quorum from the health thread to the notify thread,
//! through a queue that never blocks the sender.

use std::collections::{BTreeMap, BTreeSet};

use leasehold_dataplane::checker::{
    Cause, Event, Facts, Health, Name, RealServerState, Reporter, Subject, served,
};
use leasehold_model::{Config, Epoch, GroupId, Overrides, RealName, RealServer, VirtualServer};
use leasehold_node_core::lease::member::OpenLeases;

use super::summary::Reasons;
use crate::director::notify::{ServerChange, ServerChangeSender};

pub(super) struct ChangeReporter {
    reporter: Reporter,
    server_changes: ServerChangeSender,
    /// The virtual servers that this node serves.
    served: BTreeSet<Name>,
    /// For each virtual server: the lease groups that it belongs to.
    serving_groups: BTreeMap<Name, BTreeSet<GroupId>>,
    /// The epochs of the leases that are open here.
    open: BTreeMap<GroupId, Epoch>,
    /// The epoch under which each virtual server was served at the last `report_all`. Events need
    /// this epoch after the lease has ended or the virtual server has left the configuration.
    served_by: BTreeMap<Name, Epoch>,
}

/// The current facts from which events are derived.
#[derive(Clone, Copy)]
pub(super) struct HealthSnapshot<'a> {
    pub(super) config: &'a Config,
    pub(super) groups: &'a BTreeMap<String, GroupId>,
    pub(super) health: &'a Health,
    pub(super) overrides: &'a Overrides,
    pub(super) reasons: &'a Reasons,
}

impl ChangeReporter {
    pub(super) fn new(server_changes: ServerChangeSender) -> Self {
        Self {
            reporter: Reporter::default(),
            server_changes,
            served: BTreeSet::new(),
            serving_groups: BTreeMap::new(),
            open: BTreeMap::new(),
            served_by: BTreeMap::new(),
        }
    }

    /// Sends the last events of virtual servers that have left the configuration.
    pub(super) fn handle_removed(&mut self, names: &BTreeSet<Name>) {
        self.reporter.handle_removed(names);
        self.send_events(&Reasons::new());
        for name in names {
            self.serving_groups.remove(name);
            self.served.remove(name);
            self.served_by.remove(name);
        }
    }

    /// Handles a change of the virtual servers in the excerpt `config`, or of their lease groups.
    pub(super) fn handle_config(&mut self, config: &Config, groups: &BTreeMap<String, GroupId>) {
        let homes = config.vip_index();
        for server in &config.virtual_servers {
            let mine = homes.of_server(server).into_iter().filter_map(|(_, home)| home);
            let mine = mine.filter_map(|home| groups.get(home)).copied().collect();
            self.serving_groups.insert(server.key(), mine);
            self.served.remove(&server.key());
        }
        self.served.extend(served(config, groups, &self.open()));
    }

    /// If the open leases or their epochs have changed, sends the resulting events and returns
    /// true.
    pub(super) fn handle_open(&mut self, snapshot: HealthSnapshot<'_>, open: &OpenLeases) -> bool {
        let open: BTreeMap<_, _> =
            open.iter().map(|(group, lease)| (*group, lease.epoch)).collect();
        // Most updates only extend the deadlines.
        if self.open == open {
            return false;
        }
        // A new epoch means that the old lease ended unnoticed. First send the events for the end
        // of the old lease.
        let mut lasting = open.clone();
        lasting.retain(|group, epoch| self.open.get(group).is_none_or(|known| known == epoch));
        if lasting.len() < open.len() {
            self.set_open(snapshot, lasting);
        }
        self.set_open(snapshot, open);
        true
    }

    fn set_open(&mut self, snapshot: HealthSnapshot<'_>, open: BTreeMap<GroupId, Epoch>) {
        self.open = open;
        self.served = served(snapshot.config, snapshot.groups, &self.open());
        self.report_all(snapshot);
    }

    /// The groups whose leases are open here.
    pub(super) fn open(&self) -> BTreeSet<GroupId> {
        self.open.keys().copied().collect()
    }

    /// Sends an event for every change of the virtual servers in `snapshot.config`.
    pub(super) fn report_all(&mut self, snapshot: HealthSnapshot<'_>) {
        self.reporter.handle_facts(&facts(snapshot, &self.served));
        self.send_events(snapshot.reasons);
        for name in snapshot.config.virtual_servers.iter().map(VirtualServer::key) {
            match self.open_epoch(&name) {
                Some(epoch) => self.served_by.insert(name, epoch),
                None => self.served_by.remove(&name),
            };
        }
    }

    /// Like `report_all`, but only for one real server and its virtual server's quorum.
    pub(super) fn report_real_server(
        &mut self,
        snapshot: HealthSnapshot<'_>,
        server: &VirtualServer,
        real: &RealServer,
    ) {
        self.reporter.handle_real_server(&facts(snapshot, &self.served), server, real);
        self.send_events(snapshot.reasons);
    }

    fn send_events(&mut self, reasons: &Reasons) {
        while let Some(event) = self.reporter.poll_event() {
            let cause = cause(&event, reasons);
            let epoch = self.epoch(&event);
            self.server_changes.push(ServerChange::new(event, cause, epoch));
        }
    }

    /// The epoch of the lease under which this director serves the event's virtual server. If that
    /// lease has ended, returns the last such epoch, or 0 if there was none.
    fn epoch(&self, event: &Event) -> Epoch {
        let epoch = match event.cause {
            Cause::GivenUp | Cause::Removed => self.served_by.get(&event.server).copied(),
            Cause::State(_) | Cause::Initial | Cause::Quorum => self.open_epoch(&event.server),
        };
        epoch.unwrap_or_default()
    }

    /// The highest epoch of the open leases that serve this virtual server, if any.
    fn open_epoch(&self, name: &Name) -> Option<Epoch> {
        let homes = self.serving_groups.get(name).into_iter().flatten();
        homes.filter_map(|group| self.open.get(group)).copied().max()
    }
}

fn facts<'a>(snapshot: HealthSnapshot<'a>, served: &'a BTreeSet<Name>) -> Facts<'a> {
    let HealthSnapshot { config, health, overrides, .. } = snapshot;
    Facts { config, health, overrides, served }
}

/// The event's cause as text, with the reason if a health check failed.
fn cause(event: &Event, reasons: &Reasons) -> String {
    let (service, protocol) = event.server.clone();
    if let Cause::State(RealServerState::Failed) = event.cause
        && let Subject::RealServer(address) = event.subject
        && let Some(why) = reasons.get(&RealName { service, protocol, address })
    {
        return format!("{}: {why}", event.cause);
    }
    event.cause.to_string()
}

#[cfg(test)]
mod tests;
