//! The read-only calls: `Status`, `Explain`, `KernelTable`, `HostReport` and the failover preview.

use futures::future::OptionFuture;
use leasehold_proto::control::{
    ExplainRequest, ExplainResponse, HostReportResponse, KernelTableResponse, OutlookResponse,
    StatusRequest, StatusResponse,
};
use tonic::{Response, Status};

use super::control::ControlService;
use super::forwarding::reply;
use crate::api::errors::internal;
use crate::api::grpc::Reply;
use crate::api::grpc::forwarding::leader::Leaders;
use crate::api::grpc::wait::wait_for_reports;
use crate::api::status::host_report::HostReport;
use crate::api::status::kernel_table;
use crate::api::status::virtual_servers::Scope;

impl ControlService {
    pub(super) async fn read_status(&self, request: StatusRequest) -> Reply<StatusResponse> {
        let view = self.view.clone();
        let json = if request.members_only {
            view.members()
        } else if request.served_only {
            let last = view.last_results().await;
            tokio::task::spawn_blocking(move || view.served(&last)).await.map_err(internal)?
        } else if request.without_virtual_servers {
            let preview = view.fetch_failover_preview().await;
            view.status(preview.as_ref(), &view.last_results_of_tracked().await, Scope::None)
        } else {
            let holders =
                OptionFuture::from(request.with_holders.then(|| view.fetch_holder_views()));
            let (preview, holders) = tokio::join!(view.fetch_failover_preview(), holders);
            let scope = holders.as_ref().map_or(Scope::Own, Scope::WithHolders);
            view.status(preview.as_ref(), &view.last_results().await, scope)
        };
        let json = json.map_err(internal)?;
        Ok(Response::new(StatusResponse { json }))
    }

    pub(super) async fn explain_instance(&self, request: ExplainRequest) -> Reply<ExplainResponse> {
        let leader = self.view.find_leader(Leaders::Any).await;
        // A leader that has lost its quorum still considers itself the leader.
        if let (Ok(None) | Err(_), Some(lost)) = (&leader, self.view.no_quorum()) {
            return Err(Status::unavailable(format!(
                "{} has no quorum, so it can't explain {}: {}; see `leasehold status`",
                self.view.name, request.instance, lost.voters
            )));
        }
        if let Some(mut leader) = leader? {
            return reply::read_only(leader.explain(request).await);
        }
        wait_for_reports(&self.view).await;
        let explained = self.view.explain(&request).await;
        // The leader may have changed during the wait.
        if explained.is_err()
            && let Some(mut leader) = self.view.find_leader(Leaders::Any).await?
        {
            return reply::read_only(leader.explain(request).await);
        }
        explained.map(Response::new)
    }

    pub(super) async fn read_kernel_table(&self) -> Reply<KernelTableResponse> {
        let state = self.state();
        let read = tokio::task::spawn_blocking(move || kernel_table::read(&state.config)).await;
        let table = read
            .map_err(internal)?
            .map_err(|error| Status::failed_precondition(kernel_table::refusal(&error)))?;
        Ok(Response::new(KernelTableResponse { json: table.to_string() }))
    }

    pub(super) fn read_failover_preview(&self) -> Reply<OutlookResponse> {
        let outlook = self
            .view
            .compute_failover_preview()
            .ok_or_else(|| Status::unavailable("this member is not the leader"))?;
        let json = serde_json::to_string(&outlook).map_err(internal)?;
        Ok(Response::new(OutlookResponse { json }))
    }

    pub(super) async fn read_host_report(&self) -> Reply<HostReportResponse> {
        let cluster_file = self.config.file.as_ref().map(|file| &*file.path);
        let report = HostReport::read_in_daemon(cluster_file).await;
        let json = serde_json::to_string(&report).map_err(internal)?;
        Ok(Response::new(HostReportResponse { json }))
    }
}
