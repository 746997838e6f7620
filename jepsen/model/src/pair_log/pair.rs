//! The model's state, and the properties that every state must satisfy.

use super::voters::{NAMES, Name, Spare, Voters};

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(super) struct Pair {
    directors: [Director; 2],
    /// The arbiter's record of each spare. `None` while the record is open.
    pub(super) winners: Vec<Option<Name>>,
    /// How many changes of the configuration were proposed.
    pub(super) changes: u8,
    /// The longest log that a leader has committed. Only the properties read it.
    pub(super) history: Vec<Entry>,
    /// A leader has committed a log that contradicts `history`.
    pub(super) is_forked: bool,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(super) struct Director {
    pub(super) term: u8,
    pub(super) log: Vec<Entry>,
    /// How many entries are on the disk.
    pub(super) synced: usize,
    pub(super) leading: Option<Progress>,
    /// The spare that this run of the daemon plays.
    pub(super) won: Option<Spare>,
}

/// What a leader has achieved in its term, in numbers of entries.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub(super) struct Progress {
    pub(super) stored_by_peer: usize,
    pub(super) committed: usize,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(super) struct Entry {
    pub(super) term: u8,
    /// Tells the entries of two leaders in one term apart. Only the properties read it.
    pub(super) author: Name,
    /// The voters from this entry on.
    pub(super) voters: Voters,
}

impl Pair {
    /// A leads, and both directors have the one committed entry.
    pub(super) fn new(voters: Voters) -> Self {
        let log = vec![Entry { term: 1, author: Name::A, voters }];
        let follower = Director { term: 1, log: log.clone(), synced: 1, leading: None, won: None };
        let leading = Some(Progress { stored_by_peer: 1, committed: 1 });
        Self {
            directors: [Director { leading, ..follower.clone() }, follower],
            winners: voters.spare().map(|_| None).into_iter().collect(),
            changes: 0,
            history: log,
            is_forked: false,
        }
    }

    pub(super) fn director(&self, name: Name) -> &Director {
        &self.directors[name as usize]
    }

    /// The director and its peer.
    pub(super) fn both_mut(&mut self, name: Name) -> (&mut Director, &mut Director) {
        let [a, b] = &mut self.directors;
        if name == Name::A { (a, b) } else { (b, a) }
    }

    /// Whether the arbiter would answer a claim with the director's own id.
    pub(super) fn can_win(&self, name: Name, spare: Spare) -> bool {
        self.winners[usize::from(spare)].is_none_or(|winner| winner == name)
    }

    pub(super) fn record_commit(&mut self, name: Name, entries: usize) {
        let log = &self.directors[name as usize].log[..entries];
        match log.strip_prefix(self.history.as_slice()) {
            Some(new) => self.history.extend(new),
            None => self.is_forked |= !self.history.starts_with(log),
        }
    }

    /// After a power cut, some director has all committed entries, and so has each that could go on
    /// alone.
    pub(super) fn is_durable(&self) -> bool {
        let disk = |name| &self.director(name).log[..self.director(name).synced];
        let has_all = |name| disk(name).starts_with(&self.history);
        let needs_no_peer = |name| match last(disk(name)).voters {
            Voters::Sole(voter) => voter == name,
            Voters::Joint(voter, spare) => voter == name && self.can_win(name, spare),
            Voters::Armed(spare) => self.can_win(name, spare),
        };
        NAMES.into_iter().any(has_all)
            && NAMES.into_iter().all(|name| has_all(name) || !needs_no_peer(name))
    }

    pub(super) fn has_one_leader(&self) -> bool {
        let [a, b] = &self.directors;
        a.term != b.term || a.leading.is_none() || b.leading.is_none()
    }
}

impl Director {
    pub(super) fn voters(&self) -> Voters {
        last(&self.log).voters
    }

    pub(super) fn last_log_id(&self) -> (u8, usize) {
        (last(&self.log).term, self.log.len())
    }

    pub(super) fn save_vote(&mut self, term: u8) {
        (self.term, self.synced, self.leading) = (term, self.log.len(), None);
    }

    pub(super) fn append(&mut self, author: Name, voters: Voters) {
        self.log.push(Entry { term: self.term, author, voters });
    }
}

/// No log is empty.
pub(super) fn last(log: &[Entry]) -> Entry {
    log[log.len() - 1]
}
