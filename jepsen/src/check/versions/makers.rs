//! Each revision must come from exactly one write. That write must have begun before any client saw
//! the revision.
//!
//! If no answered write claims a revision, the revision must come from a write in doubt. That is a
//! bipartite matching problem. Each write creates at most one revision, which has the write's
//! document. A `cas` creates only the revision right after its `if_revision`. Any matching will do,
//! since a write in doubt has no end time.
//!
//! A `cas` in doubt may name a revision that no client saw. Such a `cas` may follow another write
//! in doubt, since the client can only have guessed that revision.

use std::collections::BTreeMap;

use super::{Call, Known, Order, Relation, describe};
use crate::history::{F, Revision};

/// A write in doubt, which may have made a revision at any time after it began.
#[derive(Clone, Copy, Debug)]
pub(super) struct Doubtful<'a> {
    call: Call<'a>,
    value: u64,
    /// For a `cas`, its `if_revision`. The new revision must directly follow `if_revision`.
    after: Option<Revision>,
}

/// A revision that no answered write created.
struct Orphan<'a> {
    revision: Revision,
    value: Option<u64>,
    previous: Option<Revision>,
    /// A call that saw this revision or a newer revision. The revision had taken effect by the end
    /// of this call.
    proof: Call<'a>,
}

impl<'a> Doubtful<'a> {
    pub(super) fn of(call: Call<'a>) -> Option<Doubtful<'a>> {
        match call.f() {
            F::Write(write) => Some(Doubtful { call, value: write.value, after: None }),
            F::Cas(cas) => Some(Doubtful { call, value: cas.value, after: Some(cas.if_revision) }),
            F::Read(_)
            | F::Get(_)
            | F::Command(_)
            | F::Start(_)
            | F::Stop(_)
            | F::Voters(_)
            | F::Provisional(_) => None,
        }
    }

    fn can_make(&self, orphan: &Orphan<'_>, known: &BTreeMap<Revision, Known<'_>>) -> bool {
        let in_turn = self.after.is_none_or(|after| {
            if known.contains_key(&after) {
                orphan.previous == Some(after)
            } else {
                orphan.previous.is_none_or(|previous| previous < after) && after < orphan.revision
            }
        });
        in_turn
            && orphan.value.is_none_or(|value| value == self.value)
            && self.call.after() < orphan.proof.before()
    }
}

/// Reports each revision that two writes created, or that no write can have created.
pub(super) fn choose<'a>(
    order: &Order<'a>,
    latest: &BTreeMap<Revision, (Call<'a>, Revision)>,
) -> Vec<(Call<'a>, String)> {
    let mut violations = Vec::new();
    let mut orphans: Vec<Orphan<'a>> = Vec::new();
    let mut previous = None;
    for (revision, known) in &order.known {
        let before = previous.replace(*revision);
        if *revision == order.first.revision {
            continue;
        }
        if *revision < order.first.revision {
            // A local read may return an older revision: a member that has just joined or started
            // may have applied nothing yet.
            let others = known.mentions.iter().filter(|(part, _)| *part != Relation::SawLocally);
            let older = others.map(|(_, call)| {
                (
                    *call,
                    format!(
                        "saw revision {revision}, which is older than the run's first revision"
                    ),
                )
            });
            violations.extend(older);
            continue;
        }
        let Some((proof, _)) = latest.get(revision) else { continue };
        let by = |wanted: Relation| known.mentions.iter().filter(move |(part, _)| *part == wanted);
        let made: Vec<&Call<'a>> = by(Relation::Made).map(|(_, call)| call).collect();
        if let [first, second, ..] = made.as_slice() {
            let what =
                format!("created revision {revision}, which {} also created", describe(first));
            violations.push((**second, what));
        }
        if let Some(maker) = made.first() {
            if maker.after() > proof.before() {
                let what = format!(
                    "created revision {revision}, but began after {} had seen that revision or \
                     a newer one",
                    describe(proof)
                );
                violations.push((**maker, what));
            }
            continue;
        }
        // Several calls may have applied this document. Assume that the earliest call created the
        // revision, and that the revision already existed for the later calls.
        let applied = by(Relation::Applied).map(|(_, call)| call).min_by_key(|call| call.after());
        if applied.is_some_and(|call| call.after() < proof.before()) {
            continue;
        }
        let value = known.value.map(|(value, _)| value);
        orphans.push(Orphan { revision: *revision, value, previous: before, proof: *proof });
    }
    for nth in unmatched(&orphans, order) {
        let Orphan { revision, proof, .. } = orphans[nth];
        let what = format!(
            "shows that revision {revision} existed, but no write can have created it by then"
        );
        violations.push((proof, what));
    }
    violations
}

/// Finds a maximum matching of orphans to writes, using augmenting paths. Returns the orphans that
/// remain without a write.
fn unmatched(orphans: &[Orphan<'_>], order: &Order<'_>) -> Vec<usize> {
    let mut child_of: BTreeMap<usize, usize> = BTreeMap::new();
    let mut left = Vec::new();
    for nth in 0..orphans.len() {
        // For each write in doubt, the orphan from which the search reached that write.
        let mut reached: BTreeMap<usize, usize> = BTreeMap::new();
        let mut waiting = vec![nth];
        let mut free = None;
        while let (Some(orphan), None) = (waiting.pop(), free) {
            for (maker, write) in order.doubtful.iter().enumerate() {
                if reached.contains_key(&maker) || !write.can_make(&orphans[orphan], &order.known) {
                    continue;
                }
                reached.insert(maker, orphan);
                match child_of.get(&maker) {
                    Some(child) => waiting.push(*child),
                    None => free = Some(maker),
                }
            }
        }
        let Some(mut maker) = free else {
            left.push(nth);
            continue;
        };
        // Reassign the writes along the augmenting path, back to the unmatched orphan.
        loop {
            let orphan = reached[&maker];
            let own = child_of.iter().find(|(_, child)| **child == orphan).map(|(own, _)| *own);
            child_of.insert(maker, orphan);
            match own.filter(|own| *own != maker) {
                Some(own) if orphan != nth => maker = own,
                Some(_) | None => break,
            }
        }
    }
    left
}
