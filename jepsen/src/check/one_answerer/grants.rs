//! Proof 2: checks replies against the grants that members reported.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet, BinaryHeap};
use std::net::IpAddr;

use super::Answer;
use crate::check::{Violation, ms};
use crate::history::{LeaseEvent, LeaseReport, Nanos};

/// The report channel whose timestamps say when a member applied a grant.
const APPLIED: &str = "log";

/// The reported grants of one group.
#[derive(Debug, Default)]
pub(super) struct Grants {
    holders: BTreeMap<u64, BTreeSet<String>>,
    /// For each epoch, when a member first logged that it applied the grant. No reply in that epoch
    /// can be earlier.
    applied: BTreeMap<u64, Nanos>,
    error_ns: Nanos,
    /// Pairs of an instant and an epoch, sorted by time. From that instant on, no director may
    /// reply under a lower epoch.
    floors: Vec<(Nanos, u64)>,
}

impl Grants {
    /// `error_ns` is the maximum error between a probe's timestamp and a report's.
    pub(super) fn of(reports: &[LeaseReport], group: &str, error_ns: Nanos) -> Grants {
        let mut grants = Grants { error_ns, ..Grants::default() };
        for report in reports.iter().filter(|report| report.group == group) {
            grants.holders.entry(report.epoch).or_default().insert(report.holder.clone());
            if report.source.channel == APPLIED {
                let first = grants.applied.entry(report.epoch).or_insert(report.seen_ns);
                *first = report.seen_ns.min(*first);
            }
            let floor = match report.word {
                // A revoked holder may answer until the revocation is cleared.
                LeaseEvent::Holds => continue,
                LeaseEvent::Cleared | LeaseEvent::Serves => report.epoch,
                LeaseEvent::Ended => report.epoch + 1,
            };
            grants.floors.push((report.seen_ns + error_ns, floor));
        }
        grants.floors.sort_unstable();
        grants
    }

    pub(super) fn is_empty(&self) -> bool {
        self.holders.is_empty()
    }

    /// Finds replies that none of the sender's epochs explains, and returns one violation for each
    /// series of such replies. `answers` must be sorted by probe time. `describe` formats the
    /// number of replies for the message, as in "2 replies".
    pub(super) fn unexplained(
        &self,
        vip: IpAddr,
        answers: &[Answer],
        describe: impl Fn(usize) -> String,
    ) -> Vec<Violation> {
        let mut runs: Vec<Unexplained> = Vec::new();
        let mut open: BTreeMap<&str, usize> = BTreeMap::new();
        let mut floors = self.floors.iter().peekable();
        let mut floor = 0;
        let mut whose: Option<&Answer> = None;
        // Replies that do not yet certainly precede the current probe, with their epochs.
        let mut recent: BinaryHeap<Reverse<(Nanos, u64, usize)>> = BinaryHeap::new();
        for (at, answer) in answers.iter().enumerate() {
            while let Some((_, epoch)) = floors.next_if(|(known_ns, _)| *known_ns < answer.sent_ns)
            {
                if *epoch > floor {
                    (floor, whose) = (*epoch, None);
                }
            }
            while let Some(&Reverse((_, epoch, earlier))) = recent.peek() {
                if !answers[earlier].certainly_before(answer.sent_ns) {
                    break;
                }
                recent.pop();
                if epoch >= floor {
                    (floor, whose) = (epoch, Some(&answers[earlier]));
                }
            }
            let mut later = self.holders.range(floor..);
            match later.find(|(epoch, holders)| {
                holders.contains(&answer.by) && self.could_be(**epoch, answer)
            }) {
                Some((epoch, _)) => {
                    recent.push(Reverse((answer.until_ns, *epoch, at)));
                    open.remove(answer.by.as_str());
                }
                None => {
                    let nth = *open.entry(&answer.by).or_insert(runs.len());
                    match runs.get_mut(nth) {
                        Some(run) => run.extend(answer),
                        None => runs.push(Unexplained::new(answer, floor, whose)),
                    }
                }
            }
        }
        runs.iter().map(|run| self.violation(vip, run, &describe(run.answers))).collect()
    }

    /// Whether the grant of `epoch` may have been applied before the reply's latest possible send
    /// time.
    fn could_be(&self, epoch: u64, answer: &Answer) -> bool {
        let applied = self.applied.get(&epoch);
        applied.is_none_or(|first_ns| first_ns.saturating_sub(self.error_ns) <= answer.until_ns)
    }

    fn violation(&self, vip: IpAddr, run: &Unexplained, packets: &str) -> Violation {
        let Unexplained { by, first_ns, last_ns, floor, after, .. } = run;
        let older = self.holders.range(..floor).rev();
        let own = older.filter(|(_, holders)| holders.contains(by)).map(|(epoch, _)| epoch).next();
        let own = own.map_or_else(
            || "it had no earlier grant".to_owned(),
            |epoch| format!("its last epoch was {epoch}"),
        );
        let after = after
            .as_ref()
            .map_or_else(String::new, |other| format!(" (shown by a reply from {other})"));
        Violation::new(
            *first_ns,
            format!(
                "{vip}: {by} sent {packets} in {} when the epoch was already at least \
                 {floor}{after}; {own}",
                ms(last_ns.saturating_sub(*first_ns))
            ),
        )
    }
}

/// Consecutive replies of one director that no grant explains.
struct Unexplained {
    by: String,
    first_ns: Nanos,
    last_ns: Nanos,
    answers: usize,
    floor: u64,
    /// The other director whose reply showed the newer epoch.
    after: Option<String>,
}

impl Unexplained {
    fn new(answer: &Answer, floor: u64, whose: Option<&Answer>) -> Unexplained {
        Unexplained {
            by: answer.by.clone(),
            first_ns: answer.sent_ns,
            last_ns: answer.sent_ns,
            answers: 1,
            floor,
            after: whose.filter(|other| other.by != answer.by).map(|other| other.by.clone()),
        }
    }

    fn extend(&mut self, answer: &Answer) {
        self.last_ns = answer.sent_ns;
        self.answers += 1;
    }
}
