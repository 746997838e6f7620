//! Makes an arbiter's calls on another runtime, so that TLS and processes never delay Raft.

use std::sync::Arc;

use leasehold_model::NodeId;
use leasehold_node_core::quorum::spare_vote::Record;
use leasehold_node_lease::spare_vote::{Arbiter, Call};
use tokio::runtime::Handle;
use tokio::task::JoinSet;

pub(super) struct OnRuntime {
    pub(super) driver: Arc<dyn Arbiter>,
    pub(super) runtime: Handle,
    /// For a driver whose claim is one packet, with which a deaf director would win. The test of the
    /// store uses the bare driver, since the read would hide an ignored condition.
    pub(super) reads_before_claim: bool,
}

impl OnRuntime {
    fn spawn<T: Send + 'static>(
        &self,
        call: impl FnOnce(&Arc<dyn Arbiter>) -> Call<'_, T> + Send + 'static,
    ) -> Call<'_, T> {
        Box::pin(async move {
            // Dropping the set cancels the call.
            let mut task = JoinSet::new();
            let driver = self.driver.clone();
            task.spawn_on(async move { call(&driver).await }, &self.runtime);
            let result = task.join_next().await.and_then(Result::ok);
            result.unwrap_or_else(|| Err("the daemon is stopping".to_owned()))
        })
    }
}

impl Arbiter for OnRuntime {
    fn open(&self, spare: NodeId) -> Call<'_, ()> {
        self.spawn(move |driver| driver.open(spare))
    }

    fn claim(&self, spare: NodeId, node: NodeId) -> Call<'_, Record> {
        let reads_first = self.reads_before_claim;
        self.spawn(move |driver| {
            Box::pin(async move {
                let record = if reads_first { driver.read(spare).await? } else { Record::Open };
                if record == Record::Open { driver.claim(spare, node).await } else { Ok(record) }
            })
        })
    }

    fn read(&self, spare: NodeId) -> Call<'_, Record> {
        self.spawn(move |driver| driver.read(spare))
    }

    fn delete(&self, spare: NodeId) -> Call<'_, ()> {
        self.spawn(move |driver| driver.delete(spare))
    }
}
