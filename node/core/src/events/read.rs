//! Gathers all the events that one member knows, and picks those that a reader wants.

use std::collections::BTreeSet;
use std::sync::Arc;

use leasehold_model::{Config, Revision};
use leasehold_raft_core::state::{Act, Event, Move, State, What};

use super::Outbox;
use crate::plan::summary;

/// The journal, the revisions later than `after`, and this member's own news, the oldest first.
#[must_use]
pub fn known(state: &State, outbox: &Outbox, after: Revision) -> Vec<Arc<Event>> {
    let mut all = revisions(state, after);
    all.extend(state.journal.events().cloned());
    // The log may have an event a moment before the outbox hears of that.
    let waiting: Vec<_> = outbox.events().cloned().map(Arc::new).collect();
    all.extend(unseen(&waiting, &all));
    all.sort_by_key(|event| event.at_unix_ms);
    all
}

/// Those of `events` that are not in `seen`, with or without their accounts.
#[must_use]
pub fn unseen(events: &[Arc<Event>], seen: &[Arc<Event>]) -> Vec<Arc<Event>> {
    let seen: BTreeSet<_> = seen.iter().map(|one| (one.at_unix_ms, &one.what)).collect();
    events.iter().filter(|one| !seen.contains(&(one.at_unix_ms, &one.what))).cloned().collect()
}

fn revisions(state: &State, after: Revision) -> Vec<Arc<Event>> {
    let empty = Config::default();
    // Where none was dropped, the oldest is the first there ever was.
    let mut previous = (state.dropped() == Revision(0)).then_some(&empty);
    let mut events = Vec::new();
    for one in state.revisions() {
        let before = previous.replace(one.config);
        let Some(origin) = one.origin.filter(|_| one.revision > after) else { continue };
        let what = What::Revised {
            revision: one.revision,
            author: Some(origin.note.author.clone()).filter(|author| !author.is_empty()),
            message: origin.note.message.clone(),
            summary: before.map(|before| summary(before, one.config)).unwrap_or_default(),
            instances: before.map(|before| changed(before, one.config)).unwrap_or_default(),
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

/// What concerns one instance or sync group: events that name it or its virtual servers, and those
/// of members and the quorum, which concern all.
#[derive(Debug)]
pub struct Filter {
    instances: BTreeSet<String>,
    virtual_servers: BTreeSet<String>,
}

impl Filter {
    /// Absent if neither the configuration nor an event has this name.
    #[must_use]
    pub fn new(state: &State, name: &str) -> Option<Self> {
        let group = state.group_named(name);
        let members = state.all_groups().filter(|(_, one)| Some(**one) == group);
        let mut instances: BTreeSet<String> = members.map(|(name, _)| name.clone()).collect();
        if instances.is_empty() {
            let mut named = state.journal.events().flat_map(|event| event.what.instances());
            instances.insert(named.find(|one| *one == name)?.clone());
        }
        let homes = state.config.homes();
        let served = state.config.virtual_servers.iter().filter(|server| {
            let mut all = homes.of_server(server).into_iter().filter_map(|(_, home)| home);
            all.any(|home| instances.contains(home))
        });
        let virtual_servers = served.map(|server| server.name()).collect();
        Some(Self { instances, virtual_servers })
    }

    /// The event if it passes, naming only the filter's instances.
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
