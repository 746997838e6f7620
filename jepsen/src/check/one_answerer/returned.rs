//! Proof 3: a director replies again sooner than a VIP can move away and back.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BinaryHeap};
use std::net::IpAddr;

use super::{Answer, incident};
use crate::check::{Violation, ms};
use crate::history::Nanos;

/// Three replies: by one director, by another, and by the first again. Each certainly precedes the
/// next.
struct Return<'a> {
    before: &'a Answer,
    between: &'a Answer,
    again: &'a Answer,
}

/// Reports each director that loses the VIP and replies again in less than `quickest_ns`. A value
/// of 0 disables the check.
pub(super) fn judge(
    vip: IpAddr,
    answers: &[Answer],
    quickest_ns: Nanos,
    violations: &mut Vec<Violation>,
) {
    let mut incidents = Vec::new();
    for Return { before, between, again } in returns(answers) {
        // Use the longest duration that the timestamps allow, so a valid return is never reported.
        let took_ns = again.until_ns.saturating_sub(before.sent_ns);
        if took_ns < quickest_ns {
            let who = [before.by.clone(), between.by.clone()];
            incident::add(&mut incidents, who, again.sent_ns, || {
                format!(
                    "{vip}: {} replied, then {}, then {} again, all within {}; a VIP needs at \
                     least {} to move away and back",
                    before.by,
                    between.by,
                    again.by,
                    ms(took_ns),
                    ms(quickest_ns)
                )
            });
        }
    }
    violations.extend(incidents.into_iter().map(Violation::from));
}

/// How often the VIP returned to a director.
pub(super) fn count(answers: &[Answer]) -> usize {
    returns(answers).len()
}

/// Finds each return once, at its first reply. `answers` must be sorted by probe time.
fn returns(answers: &[Answer]) -> Vec<Return<'_>> {
    let mut found = Vec::new();
    // Maps each director to a pair. The first part is the index of R, the director's last reply
    // that certainly precedes the current probe. The second part has, for every director, the last
    // reply that certainly precedes R.
    let mut past: BTreeMap<&str, (usize, BTreeMap<&str, usize>)> = BTreeMap::new();
    let mut recent: BinaryHeap<Reverse<(Nanos, usize)>> = BinaryHeap::new();
    let mut preceding: BTreeMap<usize, BTreeMap<&str, usize>> = BTreeMap::new();
    // For each director, the first reply of its latest return.
    let mut counted: BTreeMap<&str, usize> = BTreeMap::new();
    for (at, answer) in answers.iter().enumerate() {
        while let Some(&Reverse((_, earlier))) = recent.peek() {
            let reply = &answers[earlier];
            if !reply.certainly_before(answer.sent_ns) {
                break;
            }
            recent.pop();
            let before = preceding.remove(&earlier).unwrap_or_default();
            if past.get(reply.by.as_str()).is_none_or(|(last, _)| *last < earlier) {
                past.insert(&reply.by, (earlier, before));
            }
        }
        let me = answer.by.as_str();
        let others = past.iter().filter(|(by, _)| **by != me);
        let between = others
            .filter_map(|(_, (between, before))| before.get(me).map(|before| (*between, *before)));
        if let Some((between, before)) = between.max()
            && counted.get(me).is_none_or(|again| before >= *again)
        {
            counted.insert(me, at);
            let (before, between) = (&answers[before], &answers[between]);
            found.push(Return { before, between, again: answer });
        }
        preceding.insert(at, past.iter().map(|(by, (last, _))| (*by, *last)).collect());
        recent.push(Reverse((answer.until_ns, at)));
    }
    found
}
