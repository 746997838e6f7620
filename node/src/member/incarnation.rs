//! Tells the starts of a member apart, even if its data directory was rolled back or copied.

use std::sync::Arc;
use std::time::Duration;

use anyhow::bail;
use leasehold_model::NodeId;
use leasehold_raft::clock::unix_ms;
use leasehold_raft::identity::{Directory, Settings};
use leasehold_raft::state::State;
use tokio::sync::watch;

use super::dial::Dialer;
use super::{address, own_address};
use crate::support::thread::die;

/// How long a start looks for another machine that runs as this member.
const ORIGINAL_ANSWERS_WITHIN: Duration = Duration::from_secs(1);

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

/// Fails if another machine runs as this member. The start of a copy would end the original's leases.
pub(crate) async fn refuse_copy(settings: &Settings, dialer: &Dialer) -> anyhow::Result<()> {
    let (name, address) = (&settings.name, settings.address());
    let known = dialer.identity.host_addresses().get(address);
    let own = own_address::own_addresses();
    if known.is_some_and(|all| all.iter().all(|socket| own.contains(&socket.ip()))) {
        return Ok(());
    }
    if dialer.answers(settings.node, address, ORIGINAL_ANSWERS_WITHIN).await {
        bail!(
            "{name} already runs at {address}, so this machine is a clone of it; to make this \
             machine a member too, empty its data directory and join under another name"
        );
    }
    Ok(())
}

/// Ends the process if the log records a later start of this member, because this daemon could never
/// serve again. The next start gets a higher incarnation.
pub(crate) async fn exit_if_superseded(
    mut states: watch::Receiver<Arc<State>>,
    (node, incarnation): (NodeId, u64),
    directory: address::Handle,
) -> Option<()> {
    let recorded = |state: &State| state.members.get(&node).map_or(0, |own| own.incarnation);
    let later = recorded(&**states.wait_for(|state| recorded(state) > incarnation).await.ok()?);
    if let Err(error) = directory.save_incarnation(later).await {
        tracing::warn!("{error:#}");
    }
    die(
        "the log records a later start of this member: a clone of it has run, or its disk and clock \
         were rolled back; switch any clone off, and start the daemon again",
    )
}
