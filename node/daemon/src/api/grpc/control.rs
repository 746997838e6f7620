//! The table of the control API's calls. Each method identifies the author of a change, and passes
//! the request to a handler in a sibling module.

use std::sync::Arc;

use leasehold_model::Revision;
use leasehold_proto::control::change_member_request::Change;
use leasehold_proto::control::control_server::Control;
use leasehold_proto::control::{
    AlertResult, ApplyRequest, ApplyResponse, ChangeMemberRequest, CompareClusterFileRequest,
    CompareClusterFileResponse, ConfirmRequest, CountConnectionsRequest, CountConnectionsResponse,
    CreateTokenRequest, CreateTokenResponse, Done, DrainRequest, EditRequest, EventsRequest,
    ExplainRequest, ExplainResponse, ExportRequest, ExportResponse, HistoryRequest,
    HistoryResponse, HostReportRequest, HostReportResponse, InspectHostRequest,
    InspectHostResponse, KernelTableRequest, KernelTableResponse, ListCredentialsRequest,
    ListCredentialsResponse, MigrateRequest, MigrateResponse, MoveRequest, OutlookRequest,
    OutlookResponse, OverrideRealServerRequest, OverruleRequest, PauseRequest, PreflightRequest,
    PreflightResponse, RegisterCertificateRequest, ReloadRequest, RevokeCertificateRequest,
    RevokeTokenRequest, RollbackRequest, SendAlertRequest, SetQuorumRequest, SetTimingRequest,
    SilenceRequest, StatusRequest, StatusResponse, SurveyRequest, SurveyResponse,
    TestAlertsRequest, TestAlertsResponse, WatchRequest,
};
use leasehold_raft::identity::Caller;
use leasehold_raft::node::RaftNode;
use leasehold_raft::state::State;
use tonic::{Request, Response};

use super::config::apply::retry;
use super::config::{ConfigService, watch};
use super::transport::author::Authors;
use super::transport::rights::require_role;
use super::{Reply, events};
use crate::api::alerts::AlertSender;
use crate::api::peers::Peers;
use crate::api::status::view::View;
use crate::api::timing::ClusterTiming;

#[derive(Clone)]
pub(crate) struct ControlService {
    pub(crate) raft: RaftNode,
    pub(crate) view: View,
    pub(crate) peers: Arc<Peers>,
    pub(crate) authors: Authors,
    pub(crate) watching: watch::Watchers,
    pub(crate) config: ConfigService,
    pub(crate) alerts: AlertSender,
    pub(crate) timing: ClusterTiming,
}

#[tonic::async_trait]
impl Control for ControlService {
    async fn status(&self, request: Request<StatusRequest>) -> Reply<StatusResponse> {
        self.read_status(request.into_inner()).await
    }

    async fn kernel_table(&self, _: Request<KernelTableRequest>) -> Reply<KernelTableResponse> {
        self.read_kernel_table().await
    }

    async fn count_connections(
        &self,
        request: Request<CountConnectionsRequest>,
    ) -> Reply<CountConnectionsResponse> {
        self.count_open_connections(request.into_inner()).await.map(Response::new)
    }

    async fn host_report(&self, _: Request<HostReportRequest>) -> Reply<HostReportResponse> {
        self.read_host_report().await
    }

    async fn explain(&self, request: Request<ExplainRequest>) -> Reply<ExplainResponse> {
        self.explain_instance(request.into_inner()).await
    }

    type EventsStream = events::Stream;

    async fn events(&self, request: Request<EventsRequest>) -> Reply<events::Stream> {
        self.read_events(request.into_inner())
    }

    async fn failover_preview(&self, _: Request<OutlookRequest>) -> Reply<OutlookResponse> {
        self.read_failover_preview()
    }

    async fn outlook(&self, _: Request<OutlookRequest>) -> Reply<OutlookResponse> {
        self.read_failover_preview()
    }

    async fn export(&self, request: Request<ExportRequest>) -> Reply<ExportResponse> {
        match require_role(&request, "Export") {
            Ok(()) => self.config.read_document(request.into_inner()).await,
            Err(_) if request.get_ref().may_hide_secrets => {
                self.config.read_public_document(request.into_inner()).await
            }
            Err(refusal) => Err(refusal),
        }
    }

    async fn apply(&self, request: Request<ApplyRequest>) -> Reply<ApplyResponse> {
        match require_role(&request, "Apply") {
            Ok(()) => {}
            Err(_) if request.get_ref().dry_run => {
                return self.config.plan_publicly(request.into_inner()).await.map(Response::new);
            }
            Err(refusal) => return Err(refusal),
        }
        let author = self.authors.of(&request, &request.get_ref().author).await?;
        let ApplyRequest { preflight, keep_serving, .. } = *request.get_ref();
        let preflight = self.may_try(&request, keep_serving)? && preflight;
        let change = self
            .config
            .parse_change(ApplyRequest { author, preflight, ..request.into_inner() })
            .await?;
        self.config.apply_change(&change).await.map(Response::new)
    }

    async fn reload(&self, request: Request<ReloadRequest>) -> Reply<ApplyResponse> {
        let author = self.authors.of(&request, "").await?;
        if self.view.is_director {
            self.config.allow_preflight(&request)?;
        }
        self.config.reload_file(&author, request.get_ref()).await.map(Response::new)
    }

    async fn compare_cluster_file(
        &self,
        request: Request<CompareClusterFileRequest>,
    ) -> Reply<CompareClusterFileResponse> {
        Ok(Response::new(
            self.config.compare_file(Revision(request.get_ref().after_revision)).await,
        ))
    }

    async fn confirm(&self, request: Request<ConfirmRequest>) -> Reply<Done> {
        let author = self.authors.of(&request, "").await?;
        self.config.confirm_change(request.into_inner(), &author).await
    }

    async fn edit(&self, request: Request<EditRequest>) -> Reply<ApplyResponse> {
        let author = self.authors.of(&request, &request.get_ref().author).await?;
        let EditRequest { preflight, keep_serving, .. } = *request.get_ref();
        let preflight = self.may_try(&request, keep_serving)? && preflight;
        let request = EditRequest { author, preflight, ..request.into_inner() };
        self.config.edit_item(&request).await.map(Response::new)
    }

    async fn preflight(&self, request: Request<PreflightRequest>) -> Reply<PreflightResponse> {
        self.config.serve_preflight(request).await
    }

    async fn migrate(&self, request: Request<MigrateRequest>) -> Reply<MigrateResponse> {
        self.config.allow_preflight(&request)?;
        let author = self.authors.of(&request, "").await?;
        self.config.advance_migration(request.into_inner(), author).await
    }

    async fn inspect_host(
        &self,
        request: Request<InspectHostRequest>,
    ) -> Reply<InspectHostResponse> {
        self.config.allow_preflight(&request)?;
        self.config.serve_inspection(request.into_inner()).await
    }

    async fn history(&self, request: Request<HistoryRequest>) -> Reply<HistoryResponse> {
        self.config.read_history(request.into_inner()).await
    }

    async fn rollback(&self, request: Request<RollbackRequest>) -> Reply<ApplyResponse> {
        let author = self.authors.of(&request, &request.get_ref().author).await?;
        let RollbackRequest { preflight, keep_serving, .. } = *request.get_ref();
        let preflight = self.may_try(&request, keep_serving)? && preflight;
        let request = RollbackRequest { author, preflight, ..request.into_inner() };
        retry(|| self.config.try_rollback(&request)).await.map(Response::new)
    }

    type WatchStream = watch::Events;

    async fn watch(&self, request: Request<WatchRequest>) -> Reply<watch::Events> {
        self.watching.begin(Revision(request.into_inner().from_revision))
    }

    async fn r#move(&self, request: Request<MoveRequest>) -> Reply<Done> {
        let author = self.authors.of(&request, &request.get_ref().author).await?;
        self.move_instance(MoveRequest { author, ..request.into_inner() }).await
    }

    async fn drain(&self, request: Request<DrainRequest>) -> Reply<Done> {
        let author = self.authors.of(&request, "").await?;
        self.drain_node(request.into_inner(), &author).await
    }

    async fn override_real_server(
        &self,
        request: Request<OverrideRealServerRequest>,
    ) -> Reply<Done> {
        let author = self.authors.of(&request, &request.get_ref().author).await?;
        self.set_override(OverrideRealServerRequest { author, ..request.into_inner() }).await
    }

    async fn override_keeping_service(
        &self,
        request: Request<OverrideRealServerRequest>,
    ) -> Reply<Done> {
        let author = self.authors.of(&request, &request.get_ref().author).await?;
        let request = OverrideRealServerRequest { author, ..request.into_inner() };
        self.set_override_if_serving(request).await
    }

    async fn pause(&self, request: Request<PauseRequest>) -> Reply<Done> {
        let author = self.authors.of(&request, "").await?;
        self.set_pause(request.into_inner(), &author).await
    }

    async fn overrule(&self, request: Request<OverruleRequest>) -> Reply<Done> {
        let author = self.authors.of(&request, "").await?;
        self.overrule_fork(&request.get_ref().fork, &author).await
    }

    async fn silence(&self, request: Request<SilenceRequest>) -> Reply<Done> {
        let author = self.authors.of(&request, "").await?;
        self.set_silence(request.into_inner(), &author).await
    }

    async fn test_alerts(&self, _: Request<TestAlertsRequest>) -> Reply<TestAlertsResponse> {
        self.send_test_alerts().await
    }

    async fn send_alert(&self, request: Request<SendAlertRequest>) -> Reply<AlertResult> {
        self.send_for_peer(request.into_inner()).await
    }

    async fn measure_timing(&self, request: Request<SurveyRequest>) -> Reply<SurveyResponse> {
        self.read_measurement(request.into_inner()).await
    }

    async fn survey(&self, request: Request<SurveyRequest>) -> Reply<SurveyResponse> {
        self.read_measurement(request.into_inner()).await
    }

    async fn set_timing(&self, request: Request<SetTimingRequest>) -> Reply<Done> {
        let author = self.authors.of(&request, "").await?;
        self.change_timing(request.into_inner(), &author).await
    }

    async fn set_quorum(&self, request: Request<SetQuorumRequest>) -> Reply<Done> {
        let author = self.authors.of(&request, "").await?;
        self.change_quorum(request.into_inner(), &author).await
    }

    async fn create_token(
        &self,
        request: Request<CreateTokenRequest>,
    ) -> Reply<CreateTokenResponse> {
        let author = self.authors.of(&request, "").await?;
        self.issue_token(request.into_inner(), &author).await
    }

    async fn list_credentials(
        &self,
        _: Request<ListCredentialsRequest>,
    ) -> Reply<ListCredentialsResponse> {
        Ok(Response::new(self.credentials()))
    }

    async fn register_certificate(
        &self,
        request: Request<RegisterCertificateRequest>,
    ) -> Reply<Done> {
        let author = self.authors.of(&request, "").await?;
        self.add_client(request.into_inner(), &author).await
    }

    async fn revoke_token(&self, request: Request<RevokeTokenRequest>) -> Reply<Done> {
        let author = self.authors.of(&request, "").await?;
        self.remove_token(request.into_inner(), &author).await
    }

    async fn revoke_certificate(&self, request: Request<RevokeCertificateRequest>) -> Reply<Done> {
        let author = self.authors.of(&request, "").await?;
        self.revoke_client(request.into_inner(), &author).await
    }

    async fn change_member(&self, request: Request<ChangeMemberRequest>) -> Reply<Done> {
        self.limit_witness(request.extensions().get::<Caller>(), request.get_ref())?;
        // Do not forward an address change: a member with a new address may not know the leader.
        if request.get_ref().change() == Change::Address {
            return self.change_address(request.into_inner()).await;
        }
        let author = self.authors.of(&request, &request.get_ref().author).await?;
        self.change_membership(ChangeMemberRequest { author, ..request.into_inner() }).await
    }
}

impl ControlService {
    /// Whether the directors may try this caller's change. Fails if they may not, but must.
    fn may_try<T>(&self, request: &Request<T>, is_required: bool) -> tonic::Result<bool> {
        match self.config.allow_preflight(request) {
            Err(refusal) if is_required => Err(refusal),
            allowed => Ok(allowed.is_ok()),
        }
    }

    pub(super) fn state(&self) -> Arc<State> {
        self.raft.state().borrow().clone()
    }
}

pub(super) fn done(message: String) -> Response<Done> {
    done_if(true, message)
}

/// The reply to a request that may have found nothing to change.
pub(super) fn done_if(changed: bool, message: String) -> Response<Done> {
    Response::new(Done { message, unchanged: !changed })
}
