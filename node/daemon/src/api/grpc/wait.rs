//! Waits with a timeout, for the members' reports or for a change of state.

use std::time::Duration;

use leasehold_dataplane::fence::boot_now;
use leasehold_raft::node::RaftNode;
use leasehold_raft::state::State;
use tonic::Status;

use super::control::ControlService;
use super::forwarding::leader::FoundLeader;
use crate::api::status::view::View;

pub(super) const POLL_INTERVAL: Duration = Duration::from_millis(20);

/// How long a call such as `move` or `drain` waits for its change to take effect.
pub(super) const COMPLETION_TIMEOUT: Duration = Duration::from_secs(10);

/// In how many terms a check may begin, if this node loses the leadership and is elected again.
const TERMS_MAX: usize = 3;

impl ControlService {
    /// The time in which every member that is well replies to a leader.
    pub(super) fn members_reply_within(&self) -> Duration {
        self.raft.timing().ttl * 2
    }

    /// Runs a check that needs the leader's knowledge. Returns `None` once it has passed here, or the
    /// next leader, to which the call must go, if the leadership moves meanwhile.
    ///
    /// A check may fail merely because the members have not replied yet, so it is retried until
    /// `limit`. Its argument is the time since its first attempt in this term.
    pub(super) async fn check_as_leader(
        &self,
        limit: Duration,
        check: impl Fn(Duration) -> Result<(), Status> + Sync,
    ) -> FoundLeader {
        for _ in 0..TERMS_MAX {
            if let Some(answer) = self.check_within_term(limit, &check).await {
                return answer.map(|()| None);
            }
            if let Some(leader) = self.view.leader().await? {
                return Ok(Some(leader));
            }
        }
        Err(Status::aborted("the leader changed meanwhile; try again"))
    }

    /// Returns `None` if this node's term as leader has ended, since reports and replies end with it.
    async fn check_within_term(
        &self,
        limit: Duration,
        check: impl Fn(Duration) -> Result<(), Status>,
    ) -> Option<Result<(), Status>> {
        let own_term = || self.raft.leadership().borrow().own_term();
        let term = own_term()?;
        tracing::debug!(term, "checking a request as the leader");
        let begun = boot_now();
        loop {
            let elapsed = boot_now().since(begun);
            let answer = check(elapsed);
            if own_term() != Some(term) {
                return None;
            }
            if answer.is_ok() || elapsed >= limit {
                return Some(answer);
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }
}

/// Waits until every member has reported to this leader, for at most one ttl after the
/// election. A new leader starts without reports.
pub(super) async fn wait_for_reports(view: &View) {
    let elected = view.raft.leadership().borrow().since;
    while boot_now().since(elected) < view.raft.timing().ttl && !view.has_all_reports() {
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

/// Waits for up to `limit`, and returns whether the state has passed `test`.
pub(super) async fn reaches_state(
    raft: &RaftNode,
    limit: Duration,
    test: impl Fn(&State) -> bool,
) -> bool {
    let mut states = raft.state();
    matches!(tokio::time::timeout(limit, states.wait_for(|state| test(state))).await, Ok(Ok(_)))
}

/// Waits for a state in which `find` returns a value.
pub(super) async fn wait_for_state<T>(
    raft: &RaftNode,
    find: impl Fn(&State) -> Option<T>,
    otherwise: impl Fn() -> String,
) -> Result<T, Status> {
    let mut states = raft.state();
    let found = async {
        let state = states.wait_for(|state| find(state).is_some()).await.ok()?;
        find(&state)
    };
    match tokio::time::timeout(COMPLETION_TIMEOUT, found).await {
        Ok(found) => found.ok_or_else(|| Status::unavailable("this member is stopping")),
        Err(_) => Err(Status::deadline_exceeded(format!(
            "{}; `leasehold explain` shows the reason",
            otherwise()
        ))),
    }
}
