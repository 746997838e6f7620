//! Takes a pair's spare vote before a recovery, so that the lost director can't win it and serve alone.
//! A failing arbiter prevents no recovery.

use std::path::Path;
use std::sync::Arc;

use anyhow::ensure;
use leasehold_daemon::member::arbiter::{Arbiter, from_cluster_file, within};
use leasehold_daemon::support::out;
use leasehold_model::NodeId;
use leasehold_node_core::placement::timers::SLOW_ARBITER_CALL_WITHIN;
use leasehold_node_core::quorum::spare_vote::Record;
use leasehold_node_core::quorum::votes::current_spare;
use leasehold_raft::lease::StandIn;
use leasehold_raft::state::State;

const NOT_CLAIMED: &str = "The lost director may win the spare vote, so wipe it before it starts.";

/// A spare whose record is open, or could not be read.
pub(super) struct Unclaimed {
    arbiter: Arc<dyn Arbiter>,
    stand_in: StandIn,
    was_open: bool,
}

/// Tells the operator what the arbiter knows, and changes nothing. `state` must include the entries
/// that are not known to be committed.
pub(super) async fn inspect(file: Option<&Path>, state: &State, node: NodeId) -> Option<Unclaimed> {
    let stand_in = StandIn { spare: current_spare(state)?, host: node };
    let arbiter = match file.map_or(Ok(None), from_cluster_file) {
        Ok(arbiter) => arbiter.ok_or_else(|| "pass the --cluster-file that names it".to_owned()),
        Err(error) => Err(format!("{error:#}")),
    };
    let explain = |why| out::note(&format!("The arbiter is unknown: {why}. {NOT_CLAIMED}"));
    let arbiter = arbiter.map_err(explain).ok()?;
    let record = within(SLOW_ARBITER_CALL_WITHIN, arbiter.read(stand_in.spare)).await;
    match &record {
        Ok(Record::WonBy(winner)) if *winner != node => out::note(&has_won(state, *winner)),
        Ok(Record::Open | Record::WonBy(_)) if stand_in.is_in_use(&state.voters) => out::note(
            "This director can have the spare vote, so its daemon should serve without a recovery.",
        ),
        Ok(Record::Open | Record::WonBy(_)) => {}
        Ok(Record::Missing) => out::note(
            "The arbiter lacks the spare vote's record. The other director may have won it before.",
        ),
        Err(why) => out::note(&format!(
            "The arbiter fails, so it is unknown whether the other director has won the spare vote: {why}"
        )),
    }
    let was_open = record == Ok(Record::Open);
    (was_open || record.is_err()).then_some(Unclaimed { arbiter, stand_in, was_open })
}

impl Unclaimed {
    /// Fails only if the peer has won since [`inspect`], which shows that it is not lost.
    pub(super) async fn claim(self, state: &State) -> anyhow::Result<()> {
        let StandIn { spare, host } = self.stand_in;
        match within(SLOW_ARBITER_CALL_WITHIN, self.arbiter.claim(spare, host)).await {
            Ok(Record::WonBy(winner)) if winner != host => {
                ensure!(
                    !self.was_open,
                    "{} has just won the spare vote, so it still runs; nothing was changed",
                    state.name_of(winner)
                );
                out::note(&has_won(state, winner));
            }
            Ok(Record::WonBy(_) | Record::Missing) => {}
            Ok(Record::Open) => out::note(NOT_CLAIMED),
            Err(why) => out::note(&format!("The claim has failed: {why}. {NOT_CLAIMED}")),
        }
        Ok(())
    }
}

fn has_won(state: &State, winner: NodeId) -> String {
    format!(
        "{} has won the spare vote, and may have gone on alone. A recovery forks the history, and \
         lacks its later changes.",
        state.name_of(winner)
    )
}
