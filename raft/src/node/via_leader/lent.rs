//! Lends the state machine to openraft. When openraft stops and drops it, the state machine is
//! returned for the next engine.

use std::io;

use futures::Stream;
use openraft::storage::{EntryResponder, RaftStateMachine};
use openraft::type_config::alias::{LogIdOf, SnapshotMetaOf, SnapshotOf, StoredMembershipOf};
use tokio::sync::oneshot;

use crate::TypeConfig as C;
use crate::store::StateMachine;

/// A state machine that is sent back to its owner on drop. The option is `None` only during `drop`.
pub(crate) struct LentStateMachine(Option<(StateMachine, oneshot::Sender<StateMachine>)>);

impl LentStateMachine {
    pub(crate) fn new(machine: StateMachine) -> (Self, oneshot::Receiver<StateMachine>) {
        let (owner, returned) = oneshot::channel();
        (Self(Some((machine, owner))), returned)
    }

    fn machine(&mut self) -> &mut StateMachine {
        &mut self.0.as_mut().expect("only `drop` takes it").0
    }
}

impl Drop for LentStateMachine {
    fn drop(&mut self) {
        if let Some((machine, owner)) = self.0.take() {
            // The send fails only if the Raft node has shut down.
            let _ = owner.send(machine);
        }
    }
}

impl RaftStateMachine<C> for LentStateMachine {
    type SnapshotData = Vec<u8>;
    type SnapshotBuilder = <StateMachine as RaftStateMachine<C>>::SnapshotBuilder;

    async fn applied_state(&mut self) -> io::Result<(Option<LogIdOf<C>>, StoredMembershipOf<C>)> {
        self.machine().applied_state().await
    }

    async fn apply<Strm>(&mut self, entries: Strm) -> io::Result<()>
    where
        Strm: Stream<Item = io::Result<EntryResponder<C>>> + Unpin + Send,
    {
        self.machine().apply(entries).await
    }

    async fn get_snapshot_builder(&mut self) -> Self::SnapshotBuilder {
        self.machine().get_snapshot_builder().await
    }

    async fn install_snapshot(
        &mut self,
        meta: &SnapshotMetaOf<C>,
        snapshot: Self::SnapshotData,
    ) -> io::Result<()> {
        self.machine().install_snapshot(meta, snapshot).await
    }

    async fn get_current_snapshot(
        &mut self,
    ) -> io::Result<Option<SnapshotOf<C, Self::SnapshotData>>> {
        self.machine().get_current_snapshot().await
    }
}
