//! Shuts out the clients whose certificates are revoked.

use std::sync::Arc;

use leasehold_raft::identity::Caller;
use leasehold_raft::state::State;
use tokio::sync::watch;
use tonic::Status;

use super::limiter::ConnectionLimiter;

pub(super) fn refuse(state: &State, caller: &Caller) -> Result<(), Status> {
    if let Caller::Client { name, id, .. } = caller
        && state.clients.as_ref().is_some_and(|clients| clients.is_revoked(id, name))
    {
        let why = format!("certificate {id} of {name} is revoked; ask for a new certificate");
        return Err(Status::permission_denied(why));
    }
    Ok(())
}

/// Closes a client's connections when its certificate is revoked, which also ends its streams.
pub(super) async fn disconnect(
    mut states: watch::Receiver<Arc<State>>,
    limiter: ConnectionLimiter,
) {
    let mut known = None;
    while let Ok(state) = states.wait_for(|state| state.clients != known).await {
        known.clone_from(&state.clients);
        limiter.disconnect(|caller| refuse(&state, caller).is_err());
    }
}
