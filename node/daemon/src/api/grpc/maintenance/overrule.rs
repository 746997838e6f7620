//! Handles `leasehold overrule`.

use leasehold_proto::control::Done;
use leasehold_raft::state::{Command, ForkId, Verdict, VerdictKind};
use tonic::Status;

use crate::api::grpc::Reply;
use crate::api::grpc::control::{ControlService, done_if};
use crate::api::propose::propose_for;

impl ControlService {
    pub(crate) async fn overrule_fork(&self, fork: &str, author: &str) -> Reply<Done> {
        let id = ForkId::parse(fork);
        let forks = self.state().known_forks();
        let verdict = forks.verdicts.iter().find(|verdict| verdict.id() == id);
        let Some((fork, verdict)) = id.zip(verdict) else {
            return Err(Status::failed_precondition(ForkId::describe_unknown(fork)));
        };
        let is_new = !verdict.is_won();
        if is_new {
            propose_for(&self.raft, author, Command::Overrule { fork }).await?;
        }
        let losses = forks.verdicts.iter().filter(|other| match other.kind {
            VerdictKind::Lost => true,
            VerdictKind::AddedLater => !other.claims.is_disjoint(&verdict.claims),
            VerdictKind::Overruled => false,
        });
        let outcome = match losses.filter_map(Verdict::id).find(|other| *other != fork) {
            Some(other) => {
                format!("but has lost another too; to serve, run `leasehold overrule {other}`")
            }
            None => {
                format!("and the side of {} yields when it hears of that", verdict.winner.director)
            }
        };
        Ok(done_if(is_new, format!("this side wins the fork {fork}, {outcome}")))
    }
}
