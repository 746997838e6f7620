//! Handles `Export` and `History`: the current configuration, and its earlier revisions.

use leasehold_model::Revision;
use leasehold_node_core::changes::plan::readable_toml;
use leasehold_proto::control::control_client::ControlClient;
use leasehold_proto::control::{
    self, ExportRequest, ExportResponse, HistoryRequest, HistoryResponse,
};
use leasehold_raft::lease::Timing;
use leasehold_raft::network::Transport;
use leasehold_raft::state::{RevisionView, State};
use tonic::{Response, Status};

use super::ConfigService;
use super::settings::cluster_section;
use crate::api::grpc::Reply;
use crate::api::grpc::forwarding::leader::{FoundLeader, Leaders};
use crate::api::grpc::forwarding::reply;
use crate::api::grpc::wait::reaches_state;

/// The advice in the error message if no leader can be confirmed.
pub(super) const LOCAL_HISTORY_HINT: &str =
    "read this member's copy with `leasehold history --local`";

pub(super) const STATUS_HINT: &str = "see `leasehold status`";

const LOCAL_EXPORT_HINT: &str = "read this member's copy with `leasehold export --local`";

impl ConfigService {
    pub(crate) async fn read_document(&self, request: ExportRequest) -> Reply<ExportResponse> {
        if !request.local
            && let Some(mut leader) = self.source_of(request.revision).await?
        {
            return reply::read_only(leader.export(request).await);
        }
        export(&self.state(), self.raft.timing(), request.revision).map(Response::new)
    }

    /// The leader, unless this node can export `revision` itself.
    async fn source_of(&self, revision: Option<u64>) -> FoundLeader {
        let find = |among| self.view.confirmed_leader_with(among, LOCAL_EXPORT_HINT, suggest_local);
        let Some(mut leader) = find(Leaders::Any).await? else { return Ok(None) };
        if self.has_document(&mut leader, revision).await.map_err(suggest_local)? {
            return Ok(None);
        }
        // A client would read an older leader's export with this version's defaults.
        if self.is_upgrading() {
            return self.catch_up().await.map(|()| None).map_err(suggest_local);
        }
        // An export may be applied again, so it must not come from a witness.
        find(Leaders::OnlyDirectors).await
    }

    /// Waits until this node has every revision that was acknowledged before the call.
    pub(super) async fn catch_up(&self) -> Result<(), Status> {
        let leader = self.view.confirmed_leader(Leaders::Any, STATUS_HINT).await?;
        let Some(mut leader) = leader else { return Ok(()) };
        if self.has_document(&mut leader, None).await? {
            return Ok(());
        }
        Err(Status::unavailable("this member lags behind the leader; try again"))
    }

    /// Waits for up to a ttl.
    pub(super) async fn has_revision_soon(&self, revision: Revision) -> bool {
        reaches_state(&self.raft, self.raft.timing().ttl, |state| state.revision >= revision).await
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
        Ok(self.has_revision_soon(latest).await
            && revision.is_none_or(|asked| self.state().find_revision(Revision(asked)).is_ok()))
    }

    pub(crate) async fn read_history(&self, request: HistoryRequest) -> Reply<HistoryResponse> {
        if !request.local
            && let Some(mut leader) =
                self.view.confirmed_leader(Leaders::Any, LOCAL_HISTORY_HINT).await?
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

/// A revision of `state`, by default the current one. The timing is `first` until the log changes it.
pub fn export(
    state: &State,
    first: Timing,
    revision: Option<u64>,
) -> Result<ExportResponse, Status> {
    let revised = match revision {
        None => state.current_revision(),
        Some(asked) => state
            .find_revision(Revision(asked))
            .map_err(|why| Status::not_found(why.to_string()))?,
    };
    Ok(ExportResponse {
        toml: readable_toml(revised.config, state),
        revision: revised.revision.0,
        origin: Some(to_proto(&revised)),
        cluster_section: cluster_section(state, first).to_toml(),
        hides_secrets: false,
    })
}

fn suggest_local(status: Status) -> Status {
    Status::new(status.code(), format!("{}; {LOCAL_EXPORT_HINT}", status.message()))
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
