//! Proposes commands, and forwards them to the leader if necessary.

use std::time::Duration;

use leasehold_model::NodeId;
use leasehold_proto::peer::ProposeRequest;
use leasehold_proto::peer::lease_client::LeaseClient;
use leasehold_raft_core::state::{Command, Entry, Outcome, WITNESS_REFUSAL};
use openraft::error::{ClientWriteError, Fatal, RaftError};
use openraft::impls::ProgressResponder;
use openraft::raft::ClientWriteResponse;
use tokio::time::{Instant, timeout_at};
use tonic::{Code, Status};

use super::RaftNode;
use crate::clock::{boot_now, unix_ms};
use crate::network::Lane;
use crate::types::Proposal;
use crate::{CommittedLeaderId, TypeConfig, latency};

/// The pause between attempts while no leader responds.
const RETRY_PAUSE: Duration = Duration::from_millis(10);
const MESSAGE_LIMIT: usize = 64 << 20;
const OUTCOME_UNKNOWN: &str = "the outcome is unknown, and the change may still take effect: ";

pub(super) type WriteError = RaftError<TypeConfig, ClientWriteError<TypeConfig>>;

/// A command that was committed and applied.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Proposed {
    pub outcome: Outcome,
    /// The log index of its entry.
    pub index: u64,
}

/// Why a proposal failed. Use [`is_definite`](Self::is_definite) to learn whether the proposal may
/// still take effect.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ProposeError {
    #[error("this member is not the leader")]
    NotLeader { leader: Option<NodeId> },
    #[error("no leader accepted the change within {waited:?} ({last})")]
    NoLeader { waited: Duration, last: String },
    #[error("{0}")]
    Rejected(String),
    #[error("{OUTCOME_UNKNOWN}{0}")]
    Unknown(String),
}

impl ProposeError {
    /// Whether the command certainly did not and will not take effect.
    #[must_use]
    pub fn is_definite(&self) -> bool {
        match self {
            Self::NotLeader { .. } | Self::NoLeader { .. } | Self::Rejected(_) => true,
            Self::Unknown(_) => false,
        }
    }
}

impl From<ProposeError> for Status {
    fn from(error: ProposeError) -> Self {
        let code = match &error {
            ProposeError::NotLeader { .. } | ProposeError::NoLeader { .. } => {
                Code::FailedPrecondition
            }
            ProposeError::Rejected(_) => Code::InvalidArgument,
            ProposeError::Unknown(_) => Code::Unknown,
        };
        Self::new(code, error.to_string())
    }
}

/// The result of one attempt to propose.
enum Attempt {
    Done(Result<Proposed, ProposeError>),
    /// The attempt certainly had no effect, so it can be retried.
    Again(String),
}

impl RaftNode {
    /// Commits `command` through the current leader, and returns the outcome of applying it there.
    /// Attempts that certainly had no effect are retried until the timeout.
    pub async fn propose(&self, command: Command) -> Result<Proposed, ProposeError> {
        if self.lacks_rights_for(&command) {
            return Err(ProposeError::Rejected(WITNESS_REFUSAL.to_owned()));
        }
        let waited = self.settings().propose_limit();
        let until = Instant::now() + waited;
        let mut leadership = self.leadership();
        let mut last = "no leader is known".to_owned();
        loop {
            let known = leadership.wait_for(|current| current.leader.is_some());
            let known =
                timeout_at(until, known).await.map(|known| known.map(|current| current.clone()));
            let (leader, address) = match known {
                Ok(Ok(current)) => (current.leader, current.leader_address),
                Ok(Err(_)) => return Err(ProposeError::Rejected("Raft has stopped".to_owned())),
                Err(_) => return Err(ProposeError::NoLeader { waited, last }),
            };
            let attempt = match (leader, address) {
                (Some(leader), _) if leader == self.node() => {
                    match self.propose_as(None, command.clone(), until).await {
                        Err(ProposeError::NotLeader { .. }) => {
                            Attempt::Again("this member lost the leadership".to_owned())
                        }
                        done => Attempt::Done(done),
                    }
                }
                (Some(leader), _)
                    if command.needs_director()
                        && let Some(why) = self.replace_witness(leader).await =>
                {
                    Attempt::Again(why)
                }
                (Some(leader), Some(address)) => {
                    self.forward(leader, &address, &command, until).await
                }
                (Some(_), None) | (None, _) => {
                    Attempt::Again("the leader's address is not known yet".to_owned())
                }
            };
            match attempt {
                Attempt::Done(done) => return done,
                Attempt::Again(reason) => last = reason,
            }
            if Instant::now() >= until {
                return Err(ProposeError::NoLeader { waited, last });
            }
            // A change of leadership ends the pause early.
            let _ = tokio::time::timeout(RETRY_PAUSE, leadership.changed()).await;
        }
    }

    /// Commits `command` if this node is the leader, without forwarding it.
    pub async fn propose_local(&self, command: Command) -> Result<Proposed, ProposeError> {
        self.propose_as(None, command, Instant::now() + self.settings().propose_limit()).await
    }

    /// Commits `command` if this node still leads in `term`. A decision is valid only in the term
    /// in which it was made. For example, a lease that was expired in that term may have been
    /// renewed since.
    pub async fn propose_in(&self, term: u64, command: Command) -> Result<Proposed, ProposeError> {
        let until = Instant::now() + self.settings().propose_limit();
        self.propose_as(Some(term), command, until).await
    }

    fn lacks_rights_for(&self, command: &Command) -> bool {
        command.needs_director() && self.inner.signatures.is_restricted()
    }

    async fn write(
        &self,
        term: Option<u64>,
        proposal: Proposal,
    ) -> Result<ClientWriteResponse<TypeConfig>, WriteError> {
        let raft = &self.engine().raft;
        let Some(term) = term else { return raft.client_write(proposal).await };
        let (responder, done) = ProgressResponder::complete_only();
        let request = raft.write(proposal).responder(responder);
        request.with_leader(CommittedLeaderId { term }).await.map_err(RaftError::Fatal)?;
        match done.await {
            Ok(written) => written.map_err(RaftError::APIError),
            Err(_) => Err(RaftError::Fatal(Fatal::Stopped)),
        }
    }

    async fn propose_as(
        &self,
        term: Option<u64>,
        command: Command,
        until: Instant,
    ) -> Result<Proposed, ProposeError> {
        if self.lacks_rights_for(&command) {
            // The director that asked takes the leadership, and tries again.
            return Err(ProposeError::NotLeader { leader: None });
        }
        if let Some(why) = self.inner.state.borrow().unsupported_reason(&command) {
            return Err(ProposeError::Rejected(why));
        }
        let proposal = Proposal::new(Entry { at_unix_ms: unix_ms(), command });
        let begun = boot_now();
        let Ok(written) = timeout_at(until, self.write(term, proposal)).await else {
            return Err(ProposeError::Unknown("no quorum stored the change in time".to_owned()));
        };
        if written.is_ok() {
            latency::COMMIT.count(boot_now().since(begun));
        }
        match written {
            Ok(written) => match written.data.0 {
                Some(outcome) => Ok(Proposed { outcome, index: written.log_id.index }),
                None => Err(ProposeError::Unknown(
                    "the change's log entry returned no result".to_owned(),
                )),
            },
            Err(RaftError::APIError(ClientWriteError::ForwardToLeader(forward))) => {
                Err(ProposeError::NotLeader { leader: forward.leader_id.map(NodeId) })
            }
            Err(RaftError::APIError(ClientWriteError::LogEntryDiscarded(_))) => {
                Err(ProposeError::Unknown("the leader changed before the commit".to_owned()))
            }
            Err(RaftError::APIError(
                error @ (ClientWriteError::ChangeMembershipError(_)
                | ClientWriteError::PreconditionFailed(_)),
            )) => Err(ProposeError::Rejected(error.to_string())),
            Err(RaftError::Fatal(error)) => Err(ProposeError::Unknown(error.to_string())),
        }
    }

    async fn forward(
        &self,
        leader: NodeId,
        address: &str,
        command: &Command,
        until: Instant,
    ) -> Attempt {
        let channel = match self.engine().peers.channel(leader, address, Lane::Lease) {
            Ok(channel) => channel,
            Err(error) => return Attempt::Again(error.to_string()),
        };
        let mut service = LeaseClient::new(channel).max_encoding_message_size(MESSAGE_LIMIT);
        let command = serde_json::to_vec(command).expect("a command has no map keys JSON lacks");
        let history = Some(self.histories().own_position());
        let call = service.propose(ProposeRequest { command, history });
        let response = match timeout_at(until, call).await {
            Ok(Ok(response)) => response.into_inner(),
            Ok(Err(status)) => return refused(leader, &status),
            Err(_) => {
                return Attempt::Done(Err(ProposeError::Unknown(format!(
                    "the leader, member {leader}, did not reply in time"
                ))));
            }
        };
        Attempt::Done(match serde_json::from_slice(&response.outcome) {
            Ok(outcome) => Ok(Proposed { outcome, index: response.log_index }),
            Err(error) => {
                Err(ProposeError::Unknown(format!("cannot parse the leader's reply: {error}")))
            }
        })
    }
}

#[expect(clippy::wildcard_enum_match_arm, reason = "gRPC's list of codes is fixed")]
fn refused(leader: NodeId, status: &Status) -> Attempt {
    // `ProposeError::Unknown` adds this prefix again, so drop the leader's copy.
    let reason = status.message().trim_start_matches(OUTCOME_UNKNOWN);
    let message = format!("member {leader}: {reason}");
    if never_sent(status) {
        return Attempt::Again(message);
    }
    match status.code() {
        Code::FailedPrecondition => Attempt::Again(message),
        Code::InvalidArgument
        | Code::PermissionDenied
        | Code::Unauthenticated
        | Code::Unimplemented => Attempt::Done(Err(ProposeError::Rejected(message))),
        _ => Attempt::Done(Err(ProposeError::Unknown(message))),
    }
}

/// Whether connecting failed, so that the request was never sent.
fn never_sent(status: &Status) -> bool {
    std::iter::successors(std::error::Error::source(status), |error| error.source())
        .any(|error| error.is::<tonic::ConnectError>())
}
