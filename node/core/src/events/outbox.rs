//! A member's news that the log does not have yet. Without a quorum it waits here, and is shown
//! from here.

use std::collections::VecDeque;

use leasehold_raft_core::state::{Event, News, What};

/// News that may wait. The oldest gives way.
const WAITING: usize = 256;

/// [Routine](What::is_routine) events that may wait. More are only counted.
const ROUTINE_WAITING: usize = 32;

/// One log entry has at most so many news, and about so many names of instances.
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
            && self.events().filter(|one| one.what.is_routine()).count() >= ROUTINE_WAITING
        {
            self.omitted += 1;
            return;
        }
        if self.waiting.len() >= WAITING {
            self.waiting.pop_front();
        }
        self.waiting.push_back(news);
    }

    /// What the next log entry is to have. The reserve of a full disk is for leases, so most news
    /// waits then.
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

    /// The log has `recorded`. That makes room to say how much `node` left out.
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
