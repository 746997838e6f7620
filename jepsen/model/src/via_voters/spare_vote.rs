//! A pair's arbiter, and the states that the scopes of a pair must reach.

use leasehold_raft_core::lease::StandIn;

use super::cluster::Cluster;
use super::log::Item;
use super::log::Name::{self, A, B};
use super::node::Node;
use super::steps::Action;
use super::{Protocol, Run};

/// A property that some state of a scope must have.
pub(super) type Goal = (&'static str, fn(&Protocol, &Option<Cluster>) -> bool);

pub(super) const STANDBY_TAKES_OVER: Goal =
    ("the standby wins, and answers as the sole voter without the old holder", |model, state| {
        is_reached(model, state, |run, cluster| {
            run.took_over_alone(cluster) && cluster.node(B).state(run).sole_voter() == Some(B.id())
        })
    });

pub(super) const EARLIER_PROMISE_COUNTS: Goal =
    ("a win opens the holder's fence without a new renewal", |model, state| {
        is_reached(model, state, |run, cluster| {
            let mut wins = run.possible_wins(cluster, cluster.node(A));
            !cluster.node(A).answers(run)
                && wins.any(|win| {
                    let mut after = cluster.clone();
                    run.step(&mut after, &win);
                    after.node(A).answers(run)
                })
        })
    });

pub(super) const JOINT_SET_REVERTED: Goal =
    ("the address moves in a log whose joint set ends in its old voters", |model, state| {
        is_reached(model, state, |run, cluster| {
            run.log.items.contains(&Item::Revert) && run.changed_hands(cluster)
        })
    });

pub(super) const WIN_FORGOTTEN: Goal = ("a restarted winner has no spare vote", |model, state| {
    is_reached(model, state, |_, cluster| {
        let mut winners = cluster.winners.values().map(|name| cluster.node(*name));
        winners.any(|node| node.renewals.is_some() && node.stand_in().is_none())
    })
});

pub(super) const RESTARTED_STANDBY_TAKES_OVER: Goal =
    ("a restarted standby wins, and answers without the old holder", |model, state| {
        is_reached(model, state, |run, cluster| {
            cluster.node(B).incarnation > 0 && run.took_over_alone(cluster)
        })
    });

pub(super) const BOTH_WIN: Goal =
    ("each director wins a spare, and the address moves", |model, state| {
        is_reached(model, state, |run, cluster| {
            cluster.winners.values().eq(&[A, B]) && run.changed_hands(cluster)
        })
    });

fn is_reached(
    model: &Protocol,
    state: &Option<Cluster>,
    condition: fn(Run<'_>, &Cluster) -> bool,
) -> bool {
    state.iter().any(|cluster| condition(model.run(cluster.log), cluster))
}

impl Run<'_> {
    /// A director may win any spare that its peer has not won, even before it has applied the spare's
    /// entry, or after the spare has left.
    pub(super) fn possible_wins(
        self,
        cluster: &Cluster,
        node: &Node,
    ) -> impl Iterator<Item = Action> {
        let can_win = move |spare: &usize| {
            node.renewals.is_some()
                && node.stand_in() != Some(self.stand_in(node.name, *spare))
                && cluster.winners.get(spare).is_none_or(|winner| *winner == node.name)
        };
        (0..self.log.spares.len()).filter(can_win).map(|spare| Action::Win(node.name, spare))
    }

    pub(super) fn stand_in(self, name: Name, spare: usize) -> StandIn {
        StandIn { spare: self.log.spares[spare], host: name.id() }
    }

    /// Whether B has won and has the address, while A has applied nothing.
    fn took_over_alone(self, cluster: &Cluster) -> bool {
        cluster.node(A).applied == 0
            && cluster.node(B).stand_in().is_some()
            && self.changed_hands(cluster)
    }
}
