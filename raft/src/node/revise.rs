//! Commits a configuration in entries that are small enough for a slow link.

use std::sync::Arc;

use leasehold_model::{Config, NodeId};
use leasehold_raft_core::state::{Command, NextStep, Note, Outcome, State, is_small};
use tonic::Status;

use super::{ProposeError, Proposed, RaftNode};
use crate::blocking::blocking;

impl RaftNode {
    /// Makes `next` the current configuration, if this node leads and the revision of `base` is
    /// still current. Calls must not overlap, and each caller must [confirm](Self::confirm) before
    /// it reads `base`. The change is abandoned if `is_wanted` returns false between entries.
    /// The command that activates the configuration passes through `wrap`.
    ///
    /// [`Outcome::Stale`] means that the change ended early and had no effect.
    pub async fn propose_config(
        &self,
        base: Arc<State>,
        next: Config,
        note: Note,
        wrap: impl Fn(Command) -> Command,
        is_wanted: impl Fn() -> bool,
    ) -> Result<Proposed, ProposeError> {
        if is_small(&next) {
            return match self
                .propose_local(wrap(Command::apply_whole(next, Some(base.revision), note)))
                .await
            {
                Err(ProposeError::NotLeader { .. }) => {
                    Ok(Proposed { outcome: Outcome::Stale, index: 0 })
                }
                end => end,
            };
        }
        let limit = self.settings().part_bytes();
        let parts = blocking(move || Ok(base.parts(&next, note, limit))).await;
        let parts = parts.map_err(|error| ProposeError::Rejected(error.to_string()))?;
        let mut follows = None;
        let mut unsupported = None;
        for mut part in parts.into_iter().take_while(|_| is_wanted()) {
            part.follows = follows;
            let is_last = matches!(part.then, NextStep::Commit { .. });
            let command = Command::Revise(part);
            // Another attempt would fail in the same way.
            unsupported = self.inner.state.borrow().unsupported_reason(&command);
            if unsupported.is_some() {
                break;
            }
            match self.propose_local(if is_last { wrap(command) } else { command }).await {
                Ok(Proposed { outcome: Outcome::Done, index }) => follows = Some(index),
                // Only the last part can change the current configuration.
                Err(error) if !is_last || error.is_definite() => break,
                end => return end,
            }
        }
        // If this fails too, the next leader's first entry drops the draft.
        let index = self.propose_local(Command::Discard).await.map_or(0, |done| done.index);
        match unsupported {
            Some(why) => Err(ProposeError::Rejected(why)),
            None => Ok(Proposed { outcome: Outcome::Stale, index }),
        }
    }

    /// Sends `message` to a member without delaying heartbeats. Returns the id that the member
    /// passes to [`collect`](Self::collect).
    pub async fn upload(&self, to: NodeId, address: &str, message: Vec<u8>) -> Result<u64, Status> {
        self.engine().peers.upload(to, address, message).await
    }

    /// Takes a message that a member has [uploaded](Self::upload).
    pub async fn collect(&self, id: u64) -> Result<Vec<u8>, Status> {
        self.inner.inbox.collect(id).await
    }
}
