//! Restarts openraft with other election timeouts, which it reads only at startup.
//!
//! Until Raft is [patient](RaftSettings::is_patient), those timeouts depend on the timing. Each
//! member then stops its engine and starts another on the same stores. For Raft this is a restart of
//! a few milliseconds. Leases, the applied state and the record of acknowledgements survive it.

use std::sync::atomic::Ordering;
use std::sync::{Arc, Weak};
use std::time::Duration;

use openraft::async_runtime::watch::WatchReceiver;
use openraft::error::Fatal;
use openraft::storage::RaftLogStorage;
use tokio::sync::{oneshot, watch};

use crate::leadership::Reason;
use crate::node::engine::EngineContext;
use crate::node::{Engine, Inner, Leadership, RaftNode, RaftSettings, StartError};
use crate::store::StateMachine;

impl EngineContext {
    /// Replaces the engine whenever the log changes the settings, until Raft is patient. `None` if
    /// Raft has stopped.
    pub(in crate::node) async fn restart_until_patient(
        &mut self,
        inner: &Weak<Inner>,
        engines: &watch::Sender<Arc<Engine>>,
        mut returned: oneshot::Receiver<StateMachine>,
    ) -> Option<()> {
        let mut state = inner.upgrade()?.state.clone();
        loop {
            let running = self.settings.borrow().clone();
            if running.is_patient {
                return Some(());
            }
            let wanted = state.wait_for(|state| running.updated_by(state) != running).await;
            let wanted = wanted.map(|state| running.updated_by(&state).timing).ok()?;
            // Give holders time to renew with the new ttl, so that their leases survive the
            // restarts.
            let pause = running.timing.election_max.max(wanted.election_max);
            tokio::time::sleep(pause).await;
            RaftNode { inner: inner.upgrade()? }.hand_over_before_restart(pause).await;
            let settings = running.updated_by(&state.borrow());
            if settings == running {
                continue;
            }
            tracing::info!("restarting Raft with the timing {}", settings.timing);
            let old = engines.borrow().clone();
            old.is_replaced.store(true, Ordering::SeqCst);
            old.stop().await;
            if old.raft.metrics().borrow_watched().running_state != Err(Fatal::Stopped) {
                return None;
            }
            // Clear the leadership only on the leader. A follower keeps renewing with its leader
            // during the restart.
            self.leadership.send_if_modified(|now| {
                let led = now.is_leader;
                if led {
                    *now = Leadership { term: now.term, since: now.since, ..Leadership::default() };
                }
                led
            });
            let started = self.restart(settings, returned.await.ok()?).await;
            let (engine, lent) = started.inspect_err(|error| tracing::error!("{error}")).ok()?;
            returned = lent;
            engines.send_replace(engine);
        }
    }

    async fn restart(
        &mut self,
        settings: RaftSettings,
        machine: StateMachine,
    ) -> Result<(Arc<Engine>, oneshot::Receiver<StateMachine>), StartError> {
        // openraft assumes that the log is durable at startup, but the old engine may have left
        // appends in the queue. Writes complete in order, so saving the vote again waits for those
        // appends.
        if let Some(vote) = self.vote().await? {
            self.log.save_vote(&vote).await.map_err(StartError::Store)?;
        }
        self.settings.send_replace(settings);
        self.start(machine).await
    }
}

impl RaftNode {
    /// On the leader, waits for the followers to restart, and then transfers the leadership to one
    /// of them.
    async fn hand_over_before_restart(&self, pause: Duration) {
        if !self.leadership().borrow().is_leader {
            return;
        }
        tokio::time::sleep(pause).await;
        if let Err(error) = self.change_leader(Reason::Stopping).await {
            tracing::info!(%error, "cannot transfer the leadership before restarting Raft");
        }
    }
}
