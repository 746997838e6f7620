//! Decides in which round a probe is judged. With a pace, it may be sent at any time, or not at all.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::time::Duration;

use crate::placement::timers::HELLO_INTERVAL;

/// An interface, and an address that is probed on it.
pub type Target = (String, IpAddr);

/// The probes that await their replies, and whether each was sent late in the current round.
#[derive(Debug, Default)]
pub struct SentProbes(BTreeMap<Target, bool>);

impl SentProbes {
    /// `delay` is the time since the round began.
    pub fn handle_sent(&mut self, target: Target, delay: Duration) {
        self.0.entry(target).or_insert(delay > HELLO_INTERVAL / 2);
    }

    /// Ends a round. Returns the probes that were answered, or have had the time for it.
    pub fn handle_round(&mut self, is_answered: impl Fn(&Target) -> bool) -> BTreeSet<Target> {
        let ended = self
            .0
            .extract_if(.., |target, is_late| !std::mem::take(is_late) || is_answered(target));
        ended.map(|(target, _)| target).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_late_probe_has_another_round_for_its_reply() {
        let target = |last: u8| ("eth0".to_owned(), IpAddr::from([192, 0, 2, last]));
        let mut sent = SentProbes::default();
        sent.handle_sent(target(1), Duration::ZERO);
        sent.handle_sent(target(2), HELLO_INTERVAL);
        sent.handle_sent(target(3), HELLO_INTERVAL);
        assert_eq!(sent.handle_round(|probed| *probed == target(2)), [target(1), target(2)].into());
        assert_eq!(sent.handle_round(|_| false), [target(3)].into());
        assert!(sent.handle_round(|_| true).is_empty());
    }
}
