//! Collects all events that one member knows of, and filters them for a reader.

use std::collections::BTreeSet;
use std::sync::Arc;

use leasehold_model::{Config, Revision};
use leasehold_raft_core::state::{Act, Event, Move, State, What};

use super::Outbox;
use crate::plan::summary;

/// All events, oldest first: the journal, the revisions later than `after`, and this member's
/// uncommitted events.
#[must_use]
pub fn known(state: &State, outbox: &Outbox, after: Revision) -> Vec<Arc<Event>> {
    let mut all = revisions(state, after);
    all.extend(state.journal.events().cloned());
    // An event can be in the journal a moment before it is removed from the outbox.
    let waiting: Vec<_> = outbox.events().cloned().map(Arc::new).collect();
    all.extend(unseen(&waiting, &all));
    all.sort_by_key(|event| event.at_unix_ms);
    all
}

/// The `events` that are not in `seen`. Details that the leader added later are not compared.
#[must_use]
pub fn unseen(events: &[Arc<Event>], seen: &[Arc<Event>]) -> Vec<Arc<Event>> {
    let seen: BTreeSet<_> = seen.iter().map(|event| (event.at_unix_ms, &event.what)).collect();
    events
        .iter()
        .filter(|event| !seen.contains(&(event.at_unix_ms, &event.what)))
        .cloned()
        .collect()
}

fn revisions(state: &State, after: Revision) -> Vec<Arc<Event>> {
    let empty = Config::default();
    // If no revision was dropped, the oldest is the very first, so compare it with an empty
    // configuration.
    let mut previous = (state.dropped() == Revision(0)).then_some(&empty);
    let mut events = Vec::new();
    for stored in state.revisions() {
        let before = previous.replace(stored.config);
        let Some(origin) = stored.origin.filter(|_| stored.revision > after) else { continue };
        let what = What::Revised {
            revision: stored.revision,
            author: Some(origin.note.author.clone()).filter(|author| !author.is_empty()),
            message: origin.note.message.clone(),
            summary: before.map(|before| summary(before, stored.config)).unwrap_or_default(),
            instances: before.map(|before| changed(before, stored.config)).unwrap_or_default(),
        };
        events.push(Arc::new(Event::new(origin.at_unix_ms, what)));
    }
    events
}

fn changed(before: &Config, after: &Config) -> Vec<String> {
    let names: BTreeSet<_> = before.instances.keys().chain(after.instances.keys()).collect();
    let differs = |name: &&String| before.instances.get(*name) != after.instances.get(*name);
    names.into_iter().filter(differs).cloned().collect()
}

/// Selects the events for one instance or sync group: events that name it or its virtual servers,
/// and all events about members and the quorum.
#[derive(Debug)]
pub struct Filter {
    instances: BTreeSet<String>,
    virtual_servers: BTreeSet<String>,
}

impl Filter {
    /// Returns `None` if `name` occurs neither in the configuration nor in an event.
    #[must_use]
    pub fn new(state: &State, name: &str) -> Option<Self> {
        let group = state.group_named(name);
        let members = state.all_groups().filter(|(_, id)| Some(**id) == group);
        let mut instances: BTreeSet<String> = members.map(|(name, _)| name.clone()).collect();
        if instances.is_empty() {
            let mut named = state.journal.events().flat_map(|event| event.what.instances());
            instances.insert(named.find(|instance| *instance == name)?.clone());
        }
        let homes = state.config.homes();
        let served = state.config.virtual_servers.iter().filter(|server| {
            let mut all = homes.of_server(server).into_iter().filter_map(|(_, home)| home);
            all.any(|home| instances.contains(home))
        });
        let virtual_servers = served.map(|server| server.name()).collect();
        Some(Self { instances, virtual_servers })
    }

    /// Returns the event if it matches, with its list of instances reduced to the filter's
    /// instances.
    #[must_use]
    pub fn pass(&self, event: &Event) -> Option<Event> {
        let mut event = event.clone();
        let passes = match &mut event.what {
            What::Moved(Move { instances, .. })
            | What::Lapsed { instances, .. }
            | What::Revised { instances, .. }
            | What::Asked { act: Act::Move { instances, .. } | Act::Unpin { instances }, .. } => {
                instances.retain(|name| self.instances.contains(name));
                !instances.is_empty()
            }
            What::RealServer { virtual_server, .. }
            | What::VirtualServer { virtual_server, .. }
            | What::Asked { act: Act::RealServer { virtual_server, .. }, .. } => {
                self.virtual_servers.contains(virtual_server)
            }
            What::MemberLost { .. }
            | What::MemberBack { .. }
            | What::QuorumLost { .. }
            | What::QuorumBack { .. }
            | What::Asked { .. } => true,
            What::Repaired { .. } | What::Omitted { .. } => false,
        };
        passes.then_some(event)
    }
}
