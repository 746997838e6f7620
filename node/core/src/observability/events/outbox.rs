//! A member's events that are not committed yet. Without a quorum they stay in this queue, where
//! readers can still see them.

use std::collections::VecDeque;

use leasehold_raft_core::state::{Event, EventKind, JournalRecord};

/// The maximum length of the queue. When it is full, the oldest item is dropped.
const QUEUE_MAX: usize = 256;

/// The maximum number of queued [routine](What::is_routine) events. Further ones are only counted.
const ROUTINE_MAX: usize = 32;

/// Limits for one log entry: the number of items, and the approximate number of instance names.
const ITEMS_PER_ENTRY: usize = 48;
const NAMES_PER_ENTRY: usize = 1000;

#[derive(Clone, Debug, Default)]
pub struct Outbox {
    queue: VecDeque<JournalRecord>,
    omitted: u64,
}

impl Outbox {
    pub fn push(&mut self, news: JournalRecord) {
        if matches!(&news, JournalRecord::Event(event) if event.what.is_routine())
            && self.events().filter(|queued| queued.what.is_routine()).count() >= ROUTINE_MAX
        {
            self.omitted += 1;
            return;
        }
        if self.queue.len() >= QUEUE_MAX {
            self.queue.pop_front();
        }
        self.queue.push_back(news);
    }

    /// The items for the next log entry. While a disk is full, only events about lost and returned
    /// members are included, because the disk reserve is kept for leases.
    #[must_use]
    pub fn next_entry(&self, has_full_disk: bool) -> Vec<JournalRecord> {
        let mut names = 0;
        let fits = |news: &&JournalRecord| {
            let has_room = names < NAMES_PER_ENTRY;
            names += match news {
                JournalRecord::Event(event) => event.what.instances().len(),
                JournalRecord::Outage { instances, .. } => instances.len(),
                JournalRecord::Account { .. } => 0,
            };
            has_room
        };
        let due = self.queue.iter().filter(|news| !has_full_disk || news.is_presence());
        due.take(ITEMS_PER_ENTRY).take_while(fits).cloned().collect()
    }

    /// Removes the committed items from the queue. If `node` dropped events, queues a new event
    /// that reports how many.
    pub fn handle_recorded(&mut self, recorded: &[JournalRecord], node: &str, unix_ms: u64) {
        self.queue.retain(|news| !recorded.contains(news));
        let count = std::mem::take(&mut self.omitted);
        if count > 0 {
            let what = EventKind::Omitted { node: node.to_owned(), count };
            self.queue.push_back(JournalRecord::Event(Event::new(unix_ms, what)));
        }
    }

    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.queue.is_empty()
    }

    pub fn events(&self) -> impl Iterator<Item = &Event> {
        self.queue.iter().filter_map(|news| match news {
            JournalRecord::Event(event) => Some(event),
            JournalRecord::Account { .. } | JournalRecord::Outage { .. } => None,
        })
    }
}
