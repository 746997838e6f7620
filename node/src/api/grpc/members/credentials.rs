//! Issues join tokens.

use leasehold_model::Role;
use leasehold_proto::control::{CreateTokenRequest, CreateTokenResponse};
use leasehold_raft::clock::unix_ms;
use leasehold_raft::identity::Token;
use leasehold_raft::state::Command;
use tonic::{Response, Status};

use crate::api::grpc::control::ControlService;
use crate::api::grpc::errors::check_proposal;

/// The longest lifetime of a join token: a week.
const TOKEN_SECONDS_MAX: u64 = 604_800;

impl ControlService {
    pub(crate) async fn issue_token(
        &self,
        request: CreateTokenRequest,
    ) -> Result<Response<CreateTokenResponse>, Status> {
        let role = match request.role.as_str() {
            "director" => Role::Director,
            "witness" => Role::Witness,
            other => {
                let why = format!("unknown role {other}; use director or witness");
                return Err(Status::invalid_argument(why));
            }
        };
        if !(1..=TOKEN_SECONDS_MAX).contains(&request.ttl_seconds) {
            let why = format!("a token's lifetime must be 1 to {TOKEN_SECONDS_MAX} seconds");
            return Err(Status::invalid_argument(why));
        }
        let token = Token::new(self.ca);
        let hash = token.secret_hash();
        let expires_unix_ms = unix_ms().saturating_add(request.ttl_seconds.saturating_mul(1000));
        check_proposal(self.raft.propose(Command::AddToken { hash, role, expires_unix_ms }).await)?;
        Ok(Response::new(CreateTokenResponse { token: token.reveal() }))
    }
}
