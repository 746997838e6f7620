//! Enumerates the ranking over all pairs of sides.

use super::*;
use crate::quorum::forks::rank::Standing;

/// Every side of `cluster` that the ranking can tell apart.
fn sides(cluster: &str, predecessor: Option<&str>, node: NodeId) -> Vec<(Side, Standing)> {
    let succession = |old: &str| Succession { cluster: old.to_owned(), ..Succession::default() };
    let mut all = Vec::new();
    for (members, machines) in [(2, 0), (2, 1), (2, 2), (3, 2)] {
        for bits in 0..64 {
            let has = |bit: u32| bits & (1 << bit) != 0;
            let side = Side {
                cluster: cluster.to_owned(),
                node,
                successions: Vec::from_iter(predecessor.map(succession)),
                has_quorum: true,
                machines,
                members,
                has_yielded: has(0),
                revisions: has(1).into(),
                ..Side::default()
            };
            let (overrules, is_disowned, is_late) = (has(2).into(), has(3), has(4));
            all.push((
                side,
                Standing {
                    has_lost_elsewhere: has(5),
                    overrules,
                    is_disowned,
                    is_late,
                    ranks_as_format_9: false,
                },
            ));
        }
    }
    all
}

#[test]
fn of_any_two_sides_exactly_one_wins_by_the_first_rule_that_tells_them_apart() {
    let kinds = [("old", None), ("new", Some("old")), ("other", Some("old"))];
    let all = |node| kinds.into_iter().flat_map(move |(name, old)| sides(name, old, node));
    let seconds: Vec<_> = all(DS2).collect();
    for (first, ours) in all(DS1) {
        for (second, theirs) in &seconds {
            let order = first.rank(second, ours).cmp(&second.rank(&first, *theirs));
            let is_stale = |side: &Side, other: &Side, standing: &Standing| {
                standing.is_disowned && side.succession_of(&other.cluster).is_some()
            };
            let is_chosen = |standing: &Standing| standing.overrules > 0 && !standing.is_late;
            let promised = (theirs.has_lost_elsewhere.cmp(&ours.has_lost_elsewhere))
                .then(is_chosen(&ours).cmp(&is_chosen(theirs)))
                .then(is_stale(second, &first, theirs).cmp(&is_stale(&first, second, &ours)))
                .then(theirs.is_late.cmp(&ours.is_late))
                .then(first.machines.cmp(&second.machines));
            assert!(
                order.is_ne() && (promised.is_eq() || promised == order),
                "{first:?} {ours:?} against {second:?} {theirs:?}"
            );
        }
    }
}
