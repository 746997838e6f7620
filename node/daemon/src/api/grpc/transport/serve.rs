//! Serves the gRPC services on the node's TLS port and on its Unix socket.

use std::sync::Arc;

use anyhow::Context;
use leasehold_model::NodeId;
use leasehold_node_lease::{LeaseService, calling_node};
use leasehold_proto::control::control_server::ControlServer;
use leasehold_proto::peer::admission_server::AdmissionServer;
use leasehold_proto::peer::copies_server::CopiesServer;
use leasehold_proto::peer::lease_server::LeaseServer;
use leasehold_proto::peer::tickles_server::TicklesServer;
use leasehold_raft::identity::{Authenticator, Caller};
use leasehold_raft::network::server_builder;
use leasehold_raft::state::State;
use tokio::net::{TcpListener, UnixListener};
use tokio::sync::{mpsc, watch};
use tokio_stream::wrappers::UnixListenerStream;
use tonic::Request;
use tonic::service::Interceptor;
use tonic::service::interceptor::InterceptedService;
use tonic::transport::Server;
use tonic_health::pb::health_server::{Health, HealthServer};

use super::limiter::{self, ConnectionLimiter};
use super::on_runtime::OnRuntime;
use super::rights::RoleCheck;
use super::{revoked, standard_services};
use crate::api::grpc::control::ControlService;
use crate::api::grpc::members::admission::AdmissionService;
use crate::api::limits::MESSAGE_LIMIT;
use crate::api::status::view::View;
use crate::director::connections::exchange::CopyReceiver;
use crate::director::tickles::exchange::ListReceiver;

/// The size limit of a join request, which has only a token, a name, an address and a CSR.
pub(crate) const JOIN_LIMIT: usize = 16 * 1024;

/// The maximum number of concurrent calls on one connection.
const STREAMS: u32 = 256;

pub(crate) struct Services {
    pub(crate) lease: LeaseService,
    pub(crate) lists: ListReceiver,
    pub(crate) copies: CopyReceiver,
    pub(crate) admission: AdmissionService,
    pub(crate) control: ControlService,
    /// The runtime for control API calls.
    pub(crate) operators: tokio::runtime::Handle,
}

/// Wraps the authenticator `gate`. The wrapper also refuses revoked certificates, and marks an accepted
/// call's connection as authenticated in `limiter`.
fn marking_authenticated<M>(
    limiter: &ConnectionLimiter,
    state: watch::Receiver<Arc<State>>,
    mut gate: Authenticator<M>,
) -> impl Interceptor + Clone + use<M>
where
    M: Fn(NodeId) -> bool + Clone,
{
    let limiter = limiter.clone();
    move |request: Request<()>| {
        let request = gate.call(request)?;
        let ends = request.local_addr().zip(request.remote_addr());
        if let (Some(ends), Some(caller)) = (ends, request.extensions().get::<Caller>()) {
            revoked::refuse(&state.borrow(), caller)?;
            limiter.mark_authenticated(ends, caller);
        }
        Ok(request)
    }
}

/// Serves the TLS port until `stop` resolves. The caller binds the listeners, so that a port in use
/// fails the daemon's start.
pub(crate) async fn peers(
    listeners: mpsc::Receiver<TcpListener>,
    services: Services,
    health: HealthServer<impl Health>,
    stop: impl Future<Output = ()>,
) -> anyhow::Result<()> {
    let View { raft, identity, .. } = services.control.view.clone();
    let limiter = ConnectionLimiter::default();
    tokio::spawn(revoked::disconnect(raft.state(), limiter.clone()));
    let state = raft.state();
    let is_member = move |node| state.borrow().accepts(node);
    let nodes =
        marking_authenticated(&limiter, raft.state(), identity.require_node(is_member.clone()));
    let anyone = marking_authenticated(&limiter, raft.state(), identity.require_any(is_member));
    let consensus = raft.raft_service(Some(Arc::new(calling_node)));
    let lease = LeaseServer::new(services.lease).max_decoding_message_size(MESSAGE_LIMIT);
    let lists = TicklesServer::new(services.lists);
    let lists = OnRuntime { service: lists, runtime: services.operators.clone() };
    let control = ControlServer::new(services.control).max_decoding_message_size(MESSAGE_LIMIT);
    let control = OnRuntime { service: control, runtime: services.operators };
    let control = RoleCheck { service: control, own: identity.rights() };
    let admission = AdmissionServer::new(services.admission).max_decoding_message_size(JOIN_LIMIT);
    server_builder()
        .max_concurrent_streams(Some(STREAMS))
        .add_service(InterceptedService::new(consensus, nodes.clone()))
        .add_service(InterceptedService::new(lists, nodes.clone()))
        .add_service(InterceptedService::new(CopiesServer::new(services.copies), nodes.clone()))
        .add_service(InterceptedService::new(lease, nodes))
        .add_service(admission)
        .add_service(InterceptedService::new(control, anyone.clone()))
        .add_service(InterceptedService::new(health, anyone.clone()))
        .add_service(InterceptedService::new(standard_services::reflection()?, anyone))
        .serve_with_incoming_shutdown(identity.accept_tls(limiter::open(listeners, limiter)), stop)
        .await
        .context("serving peers")
}

pub(crate) async fn local(
    listener: UnixListener,
    control: ControlService,
    health: HealthServer<impl Health>,
    stop: impl Future<Output = ()>,
) -> anyhow::Result<()> {
    // Re-register the listener on this runtime, so that it does not wake Raft's threads.
    let listener = listener
        .into_std()
        .and_then(UnixListener::from_std)
        .context("registering the control socket")?;
    let identity = control.view.identity.clone();
    let service = ControlServer::new(control).max_decoding_message_size(MESSAGE_LIMIT);
    let control = RoleCheck { service, own: identity.rights() };
    Server::builder()
        .add_service(InterceptedService::new(control, identity.require_any(|_| false)))
        .add_service(health)
        .add_service(standard_services::reflection()?)
        .serve_with_incoming_shutdown(UnixListenerStream::new(listener), stop)
        .await
        .context("serving the control socket")
}
