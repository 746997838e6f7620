//! Handles `Export` and `History`: the current configuration, and its earlier revisions.

use leasehold_model::Revision;
use leasehold_node_config::document;
use leasehold_proto::control::control_client::ControlClient;
use leasehold_proto::control::{
    self, ExportRequest, ExportResponse, HistoryRequest, HistoryResponse,
};
use leasehold_raft::network::Transport;
use leasehold_raft::state::RevisionView;
use tonic::{Response, Status};

use crate::api::grpc::control::ControlService;
use crate::api::grpc::forwarding::leader::Leaders;
use crate::api::grpc::forwarding::reply;

/// The advice in the error message if no leader can be confirmed.
pub(super) const LOCAL_HISTORY_HINT: &str =
    "read this node's copy with `leasehold history --local`";

impl ControlService {
    pub(crate) async fn read_document(
        &self,
        request: ExportRequest,
    ) -> Result<Response<ExportResponse>, Status> {
        if !request.local {
            let otherwise = "read this node's copy with `leasehold export --local`";
            if let Some(mut leader) = self.confirmed_leader(Leaders::Any, otherwise).await?
                && !self.has_document(&mut leader, request.revision).await?
// An export may be applied again, so it must not come from a witness.
&& let Some(mut leader) = self.confirmed_leader(Leaders::OnlyDirectors, otherwise).await?
            {
                return reply::read_only(leader.export(request).await);
            }
        }
        let state = self.state();
        let revised = match request.revision {
            None => state.current_revision(),
            Some(asked) => state
                .find_revision(Revision(asked))
                .map_err(|why| Status::not_found(why.to_string()))?,
        };
        Ok(Response::new(ExportResponse {
            toml: document::to_toml(revised.config),
            revision: revised.revision.0,
            origin: Some(to_proto(&revised)),
        }))
    }

    /// Whether this follower can serve `revision` from its own state. `None` means the current
    /// revision. A local read is preferred: on a slow link, fetching a large document from the
    /// leader would delay heartbeats.
    async fn has_document(
        &self,
        leader: &mut ControlClient<Transport>,
        revision: Option<u64>,
    ) -> Result<bool, Status> {
        let latest = leader.history(HistoryRequest { local: false, limit: 1 }).await;
        let latest = reply::read_only(latest)?.into_inner().revisions;
        let latest = Revision(latest.first().map_or(0, |newest| newest.number));
        let mut state = self.raft.state();
        let arrived = state.wait_for(|state| state.revision >= latest);
        let Ok(Ok(state)) = tokio::time::timeout(self.raft.timing().ttl, arrived).await else {
            return Ok(false);
        };
        Ok(revision.is_none_or(|asked| state.find_revision(Revision(asked)).is_ok()))
    }

    pub(crate) async fn read_history(
        &self,
        request: HistoryRequest,
    ) -> Result<Response<HistoryResponse>, Status> {
        if !request.local
            && let Some(mut leader) =
                self.confirmed_leader(Leaders::Any, LOCAL_HISTORY_HINT).await?
        {
            return reply::read_only(leader.history(request).await);
        }
        let limit = match request.limit {
            0 => usize::MAX,
            limit => usize::try_from(limit).unwrap_or(usize::MAX),
        };
        let state = self.state();
        let revisions =
            state.revisions().rev().take(limit).map(|revised| to_proto(&revised)).collect();
        let incoming_percent = state.draft.as_ref().map(|draft| draft.percent.into());
        Ok(Response::new(HistoryResponse {
            revisions,
            dropped: state.dropped().0,
            incoming_percent,
        }))
    }
}

pub(super) fn to_proto(revised: &RevisionView<'_>) -> control::Revision {
    let number = revised.revision.0;
    let Some(origin) = revised.origin else {
        return control::Revision { number, ..control::Revision::default() };
    };
    control::Revision {
        number,
        author: origin.note.author.clone(),
        at_unix_ms: origin.at_unix_ms,
        message: origin.note.message.clone(),
        bytes: origin.note.bytes,
    }
}
