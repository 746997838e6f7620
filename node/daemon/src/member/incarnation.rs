//! Tells the starts of a member apart, even if its data directory was rolled back or copied.

use std::sync::Arc;

use leasehold_model::NodeId;
use leasehold_raft::clock::unix_ms;
use leasehold_raft::identity::Directory;
use leasehold_raft::state::State;
use tokio::sync::watch;

use super::data_dir::DataDir;
use crate::support::thread::die;

/// Chooses the incarnation of this start, and saves it.
///
/// A counter would repeat after a rollback, and the daemon would take an old start in the log for
/// its own. So the incarnation follows the wall clock, in microseconds. The random part keeps it
/// unique if the clock is behind.
pub(crate) fn begin(directory: &mut Directory) -> anyhow::Result<()> {
    let previous = directory.settings().incarnation;
    let incarnation = previous.max(unix_ms() * 1000) + rand::random_range(1..=1 << 16);
    match directory.begin_incarnation(incarnation) {
        // The saved value matters only if the clock goes back: see `exit_if_superseded`.
        Err(error) if previous > 0 => tracing::warn!("starting anyway, although: {error}"),
        result => result?,
    }
    Ok(())
}

/// Ends the process if the log records a later start of this member, because this daemon could never
/// serve again. The next start gets a higher incarnation.
pub(crate) async fn exit_if_superseded(
    mut states: watch::Receiver<Arc<State>>,
    (node, incarnation): (NodeId, u64),
    directory: DataDir,
) -> Option<()> {
    let recorded = |state: &State| state.members.get(&node).map_or(0, |own| own.incarnation);
    let later = recorded(&**states.wait_for(|state| recorded(state) > incarnation).await.ok()?);
    if let Err(error) = directory.write(move |dir| dir.begin_incarnation(later)).await {
        tracing::warn!("{error:#}");
    }
    die(
        "the log records a later start of this member: a clone of it has run, or its disk and clock \
         were rolled back; switch any clone off, and start the daemon again",
    )
}
