//! Lists the actions that are enabled in a state, and applies them.

use leasehold_raft_core::lease::reached_by_quorum;
use leasehold_raft_core::model::NodeId;

use super::pair::{Director, Pair, Progress, last};
use super::voters::{NAMES, Name, Spare, Voters};
use super::{Fault, Replication};

/// An event, and the director at which it begins.
pub(super) type Action = (Name, Event);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Event {
    /// The next entry reaches the disk.
    Sync,
    /// The host loses power, and starts again.
    Restart,
    /// The director plays this spare from now on.
    Win(Spare),
    /// The director stands for the next term, and leads if a quorum votes for it.
    Campaign {
        reaches_peer: bool,
    },
    /// The director hears of its peer's later term.
    HearTerm,
    ChangeConfig,
    ChangeVoters(Voters),
    /// The peer drops the entries that conflict with the leader's, or else stores the next entry.
    Replicate,
}

impl Replication {
    pub(super) fn possible(&self, pair: &Pair, actions: &mut Vec<Action>) {
        for name in NAMES {
            let (own, peer) = (pair.director(name), pair.director(name.peer()));
            let mut allow = |event, is_enabled: bool| {
                actions.extend(is_enabled.then_some((name, event)));
            };
            let has_room = own.log.len() < self.scope.entries;
            allow(Event::Sync, own.synced < own.log.len());
            allow(Event::Restart, own.leading.is_some() || own.won.is_some());
            allow(Event::HearTerm, own.term < peer.term);
            for reaches_peer in [false, true] {
                allow(Event::Campaign { reaches_peer }, has_room && own.term < self.scope.terms);
            }
            if let Some(spare) = own.voters().spare().filter(|spare| own.won != Some(*spare)) {
                allow(Event::Win(spare), pair.can_win(name, spare) || self.has(Fault::TimeoutWins));
            }
            let Some(Progress { stored_by_peer, committed }) = own.leading else { continue };
            allow(Event::Replicate, peer.term <= own.term && stored_by_peer < own.log.len());
            allow(Event::ChangeConfig, has_room && pair.changes < self.scope.changes);
            let is_settled = committed > 0 && last(&own.log[..committed]).voters == own.voters();
            if has_room && is_settled {
                for voters in self.next_voters(pair, own.voters()) {
                    allow(Event::ChangeVoters(voters), true);
                }
            }
        }
    }

    /// Every result of the product's `next_voter_step`, whichever director leads.
    fn next_voters(&self, pair: &Pair, voters: Voters) -> Vec<Voters> {
        let unopened = (0..self.scope.spares).nth(pair.winners.len()).into_iter();
        match voters {
            Voters::Sole(_) if self.has(Fault::NoJointIn) => unopened.map(Voters::Armed).collect(),
            Voters::Sole(name) => unopened.map(|spare| Voters::Joint(name, spare)).collect(),
            Voters::Joint(name, spare) => vec![Voters::Sole(name), Voters::Armed(spare)],
            Voters::Armed(_) if self.has(Fault::NoJointOut) => NAMES.map(Voters::Sole).into(),
            Voters::Armed(spare) => NAMES.map(|name| Voters::Joint(name, spare)).into(),
        }
    }

    pub(super) fn step(&self, pair: &mut Pair, (name, event): Action) {
        let (own, peer) = pair.both_mut(name);
        match event {
            Event::Sync => own.synced += 1,
            Event::Restart => {
                own.log.truncate(own.synced);
                (own.leading, own.won) = (None, None);
            }
            Event::Win(spare) => {
                own.won = Some(spare);
                pair.winners[usize::from(spare)].get_or_insert(name);
            }
            Event::Campaign { reaches_peer } => {
                own.save_vote(own.term + 1);
                let is_granted =
                    reaches_peer && peer.term < own.term && peer.last_log_id() <= own.last_log_id();
                if is_granted {
                    peer.save_vote(own.term);
                }
                if self.by_quorum(name, own, |_| true, is_granted) {
                    own.leading = Some(Progress::default());
                    own.append(name, own.voters());
                }
            }
            Event::HearTerm => own.save_vote(peer.term),
            Event::ChangeConfig => {
                own.append(name, own.voters());
                pair.changes += 1;
            }
            Event::ChangeVoters(voters) => {
                let opens_spare = own.voters().spare().is_none();
                own.append(name, voters);
                pair.winners.extend(opens_spare.then_some(None));
            }
            Event::Replicate => replicate(own, peer),
        }
        self.commit(pair, name);
    }

    fn commit(&self, pair: &mut Pair, name: Name) {
        let (own, _) = pair.both_mut(name);
        let Some(progress) = own.leading else { return };
        let is_hasty = |voter: NodeId| voter.is_spare() && self.has(Fault::SpareBeforeSync);
        let stored = |voter| if is_hasty(voter) { own.log.len() } else { own.synced };
        let committed = self.by_quorum(name, own, stored, progress.stored_by_peer);
        if committed > progress.committed && last(&own.log[..committed]).term == own.term {
            own.leading = Some(Progress { committed, ..progress });
            pair.record_commit(name, committed);
        }
    }

    /// The greatest answer that a quorum has given the director. `local_answer` is that of a voter which
    /// the director plays: itself, or a spare that it has won.
    fn by_quorum<T: Ord + Copy + Default>(
        &self,
        name: Name,
        own: &Director,
        local_answer: impl Fn(NodeId) -> T,
        peer_answer: T,
    ) -> T {
        let spare = own.voters().spare();
        let won = if self.has(Fault::OldWinCounts) { own.won.and(spare) } else { own.won };
        if self.has(Fault::WinIsQuorum) && won.is_some() && won == spare {
            return local_answer(name.id());
        }
        let answer = |voter| match won.map_or(voter, |won| name.stand_in(won).speaker_for(voter)) {
            speaker if speaker == name.id() => Some(local_answer(voter)),
            speaker => (speaker == name.peer().id()).then_some(peer_answer),
        };
        reached_by_quorum(&own.voters().sets(), answer).unwrap_or_default()
    }
}

fn replicate(leader: &mut Director, peer: &mut Director) {
    let entries = leader.log.iter().zip(&peer.log);
    let common = entries.take_while(|(own, theirs)| own.term == theirs.term).count();
    if common < peer.log.len() {
        peer.log.truncate(common);
    } else {
        peer.log.extend(leader.log.get(common));
    }
    peer.save_vote(leader.term);
    if let Some(progress) = &mut leader.leading {
        progress.stored_by_peer = peer.synced;
    }
}
