//! Tracks which other directors are reachable on a link, from the hello packets that they send.
//!
//! Every director sends one hello per round. Missed hellos are counted in the listener's rounds,
//! not in time. A listener that was stalled reads all queued hellos in one round, so it does not
//! mark any director as lost.

use std::collections::BTreeMap;

use leasehold_model::{HelloResults, NodeId};

/// The number of consecutive rounds after which a director counts as lost, or as reachable again.
pub const ROUNDS: u32 = 5;

/// After this many consecutive rounds without a hello, a director is reported neither as reachable
/// nor as lost.
///
/// When a switch fails, all directors reach this state before the first reports another as lost, so
/// none appears to be cut off alone. One missed hello is tolerated, because rounds on a busy
/// machine can be slightly longer.
const DOUBTED: u32 = 2;

/// Tracks the hellos received on one link.
#[derive(Clone, Debug, Default)]
pub struct HelloMonitor {
    voices: BTreeMap<NodeId, Neighbour>,
    rounds: u32,
    has_heard: bool,
}

#[derive(Clone, Copy, Debug)]
struct Neighbour {
    /// Identifies the run of the neighbour's daemon that sent the last hello.
    start: u32,
    /// A hello arrived in the current round.
    spoke: bool,
    heard: Steady,
}

/// A flag that changes only after [`ROUNDS`] consecutive results with the opposite value.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Steady {
    pub(crate) is: bool,
    /// The number of consecutive results with the opposite value.
    contrary: u32,
}

impl Steady {
    pub(crate) fn new(is: bool) -> Self {
        Self { is, contrary: 0 }
    }

    pub(crate) fn handle_round(&mut self, now: bool) {
        self.contrary = if now == self.is { 0 } else { self.contrary + 1 };
        if self.contrary >= ROUNDS {
            *self = Self::new(now);
        }
    }
}

impl HelloMonitor {
    /// Records a hello from run `start` of the daemon of `from`. A restarted director counts as
    /// reachable at once.
    pub fn handle_greeting(&mut self, from: NodeId, start: u32) {
        let fresh = Neighbour { start, spoke: true, heard: Steady::new(true) };
        let voice = self.voices.entry(from).or_insert(fresh);
        if voice.start != start {
            *voice = fresh;
        }
        voice.spoke = true;
        self.has_heard = true;
    }

    /// Whether a hello has ever arrived on this link.
    #[must_use]
    pub fn has_heard(&self) -> bool {
        self.has_heard
    }

    /// Ends a round, and forgets directors that `members` rejects. Returns `None` until [`ROUNDS`]
    /// rounds have passed.
    pub fn handle_round(&mut self, members: impl Fn(NodeId) -> bool) -> Option<HelloResults> {
        self.voices.retain(|node, _| members(*node));
        let mut hearing = HelloResults { never: !self.has_heard(), ..HelloResults::default() };
        for (node, voice) in &mut self.voices {
            voice.heard.handle_round(std::mem::take(&mut voice.spoke));
            let Steady { is: heard, contrary } = voice.heard;
            if heard && contrary < DOUBTED {
                hearing.directors.insert(*node);
            } else if !heard && contrary == 0 {
                hearing.lost.insert(*node);
            }
        }
        self.rounds = self.rounds.saturating_add(1);
        (self.rounds >= ROUNDS).then_some(hearing)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const PEERS: [NodeId; 2] = [NodeId(2), NodeId(3)];

    /// Runs `rounds` rounds in which the directors in `who` send hellos. Returns the last result.
    fn rounds(
        ear: &mut HelloMonitor,
        start: u32,
        rounds: u32,
        who: &[NodeId],
    ) -> Option<HelloResults> {
        let mut said = None;
        for _ in 0..rounds {
            who.iter().for_each(|one| ear.handle_greeting(*one, start));
            said = ear.handle_round(|_| true);
        }
        said
    }

    fn hears(some: &[NodeId], lost: &[NodeId]) -> Option<HelloResults> {
        let [directors, lost] = [some, lost].map(|all| all.iter().copied().collect());
        Some(HelloResults { directors, lost, never: false })
    }

    #[test]
    fn who_greets_is_heard_and_nothing_is_said_before_others_can_have_heard_this_one() {
        let mut ear = HelloMonitor::default();
        assert_eq!(rounds(&mut ear, 7, ROUNDS - 1, &PEERS), None);
        assert_eq!(rounds(&mut ear, 7, 1, &PEERS), hears(&PEERS, &[]));
    }

    #[test]
    fn silence_and_its_end_are_believed_after_a_while() {
        let mut ear = HelloMonitor::default();
        rounds(&mut ear, 7, ROUNDS, &PEERS);
        assert_eq!(rounds(&mut ear, 7, DOUBTED - 1, &PEERS[..1]), hears(&PEERS, &[]));
        let doubt = hears(&PEERS[..1], &[]);
        let left = ROUNDS - DOUBTED;
        assert_eq!(rounds(&mut ear, 7, left, &PEERS[..1]), doubt);
        assert_eq!(rounds(&mut ear, 7, 1, &PEERS[..1]), hears(&PEERS[..1], &PEERS[1..]));
        assert_eq!(rounds(&mut ear, 7, ROUNDS - 1, &PEERS), doubt);
        assert_eq!(rounds(&mut ear, 7, 1, &PEERS), hears(&PEERS, &[]));
    }

    #[test]
    fn one_that_started_again_is_heard_at_once_and_one_that_left_is_not_missed() {
        let mut ear = HelloMonitor::default();
        rounds(&mut ear, 7, ROUNDS, &PEERS);
        assert_eq!(rounds(&mut ear, 7, ROUNDS, &[]), hears(&[], &PEERS));
        assert_eq!(rounds(&mut ear, 8, 1, &PEERS[..1]), hears(&PEERS[..1], &PEERS[1..]));
        assert_eq!(ear.handle_round(|_| false), hears(&[], &[]));
    }
}
