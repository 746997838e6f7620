//! A member's events that are not committed yet. Without a quorum they stay in this queue, where
//! readers can still see them.

use std::collections::VecDeque;

use leasehold_raft_core::state::{Event, News, What};

/// The maximum length of the queue. When it is full, the oldest item is dropped.
const WAITING: usize = 256;

/// The maximum number of queued [routine](What::is_routine) events. Further ones are only counted.
const ROUTINE_WAITING: usize = 32;

/// Limits for one log entry: the number of items, and the approximate number of instance names.
const NEWS_TOGETHER: usize = 48;
const NAMES_TOGETHER: usize = 1000;

#[derive(Clone, Debug, Default)]
pub struct Outbox {
    waiting: VecDeque<News>,
    omitted: u64,
}

impl Outbox {
    pub fn push(&mut self, news: News) {
        if matches!(&news, News::Event(event) if event.what.is_routine())
            && self.events().filter(|queued| queued.what.is_routine()).count() >= ROUTINE_WAITING
        {
            self.omitted += 1;
            return;
        }
        if self.waiting.len() >= WAITING {
            self.waiting.pop_front();
        }
        self.waiting.push_back(news);
    }

    /// The items for the next log entry. While a disk is full, only events about lost and returned
    /// members are included, because the disk reserve is kept for leases.
    #[must_use]
    pub fn next_entry(&self, has_full_disk: bool) -> Vec<News> {
        let mut names = 0;
        let fits = |news: &&News| {
            let has_room = names < NAMES_TOGETHER;
            if let News::Event(event) = news {
                names += event.what.instances().len();
            }
            has_room
        };
        let due = self.waiting.iter().filter(|news| !has_full_disk || news.is_presence());
        due.take(NEWS_TOGETHER).take_while(fits).cloned().collect()
    }

    /// Removes the committed items from the queue. If `node` dropped events, queues an event with
    /// their number.
    pub fn handle_recorded(&mut self, recorded: &[News], node: &str, unix_ms: u64) {
        self.waiting.retain(|news| !recorded.contains(news));
        let count = std::mem::take(&mut self.omitted);
        if count > 0 {
            let what = What::Omitted { node: node.to_owned(), count };
            self.waiting.push_back(News::Event(Event::new(unix_ms, what)));
        }
    }

    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.waiting.is_empty()
    }

    pub fn events(&self) -> impl Iterator<Item = &Event> {
        self.waiting.iter().filter_map(|news| match news {
            News::Event(event) => Some(event),
            News::Account { .. } => None,
        })
    }
}
