//! Waits with a timeout, for the members' reports or for a change of state.

use std::time::Duration;

use leasehold_dataplane::fence::boot_now;
use leasehold_raft::state::State;
use tonic::Status;

use super::control::ControlService;

pub(super) const POLL_INTERVAL: Duration = Duration::from_millis(20);

/// How long a call such as `move` or `drain` waits for its change to take effect.
pub(super) const COMPLETION_TIMEOUT: Duration = Duration::from_secs(10);

impl ControlService {
    /// Waits until every member has reported to this leader, for at most one ttl after the
    /// election. A new leader starts without reports.
    pub(super) async fn wait_for_reports(&self) {
        let elected = self.raft.leadership().borrow().since;
        while boot_now().since(elected) < self.raft.timing().ttl && !self.view.has_all_reports() {
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }

    /// Retries `check` for up to two ttls. Just after a start or an election, a check may fail
    /// merely because the members have not replied yet. The argument of `check` is the time since
    /// the first attempt.
    pub(super) async fn retry_check(
        &self,
        check: impl Fn(Duration) -> Result<(), Status>,
    ) -> Result<(), Status> {
        let begun = boot_now();
        loop {
            let elapsed = boot_now().since(begun);
            let answer = check(elapsed);
            if answer.is_ok() || elapsed >= self.raft.timing().ttl * 2 {
                return answer;
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }

    /// Waits for up to `limit`, and returns whether the state has passed `test`.
    pub(super) async fn reaches_state(
        &self,
        limit: Duration,
        test: impl Fn(&State) -> bool,
    ) -> bool {
        let mut states = self.raft.state();
        matches!(tokio::time::timeout(limit, states.wait_for(|state| test(state))).await, Ok(Ok(_)))
    }

    /// Waits for a state in which `find` returns a value.
    pub(super) async fn wait_for_state<T>(
        &self,
        find: impl Fn(&State) -> Option<T>,
        otherwise: impl Fn() -> String,
    ) -> Result<T, Status> {
        let mut states = self.raft.state();
        let found = async {
            let state = states.wait_for(|state| find(state).is_some()).await.ok()?;
            find(&state)
        };
        match tokio::time::timeout(COMPLETION_TIMEOUT, found).await {
            Ok(found) => found.ok_or_else(|| Status::unavailable("this node is stopping")),
            Err(_) => Err(Status::deadline_exceeded(format!(
                "{}; `leasehold explain` shows the reason",
                otherwise()
            ))),
        }
    }
}
