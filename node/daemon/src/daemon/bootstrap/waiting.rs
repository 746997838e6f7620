//! What an empty host serves while it waits: inquiries from the other hosts, and the reason for the
//! wait on its control socket.

use std::convert::Infallible;
use std::future::ready;
use std::path::Path;

use leasehold_node_config::cluster_file::ListedMember;
use leasehold_node_core::quorum::bootstrap::HostState;
use leasehold_proto::peer::admission_server::{Admission, AdmissionServer};
use leasehold_proto::peer::{JoinRequest, JoinResponse, Signed};
use leasehold_raft::identity::{Directory, SharedSecret, anonymous_server_config};
use leasehold_raft::network::server_builder;
use sd_notify::NotifyState;
use tokio::sync::watch;
use tokio::task::JoinHandle;
use tokio_stream::wrappers::{TcpListenerStream, UnixListenerStream};
use tonic::body::Body;
use tonic::transport::{Error, Server};
use tonic::{Request, Response, Status};

use crate::api::grpc::serve::JOIN_LIMIT;
use crate::member::cluster_file::reply_to_inquiry;
use crate::member::listen;

/// Tells the log, systemd and every command why this host is not in a cluster yet.
pub(super) struct Progress {
    why: watch::Sender<String>,
    server: JoinHandle<Result<(), Error>>,
}

impl Progress {
    pub(super) fn serve(data_dir: &Path) -> anyhow::Result<Self> {
        let socket = UnixListenerStream::new(Directory::listen_while_empty(data_dir)?);
        let (why, read) = watch::channel("it is asking the other hosts".to_owned());
        let refuse = tower::service_fn(move |_| {
            let why = format!("this host is waiting for its cluster: {}", *read.borrow());
            ready(Ok::<_, Infallible>(Status::failed_precondition(why).into_http::<Body>()))
        });
        let server = tokio::spawn(Server::builder().serve_with_incoming(refuse, socket));
        // `systemctl start` must return, or nobody would get to start the next host.
        let _ = sd_notify::notify(&[NotifyState::Ready]);
        Ok(Self { why, server })
    }

    pub(super) fn set(&mut self, why: String) {
        if self.why.send_replace(why.clone()) != why {
            tracing::info!("waiting for the cluster: {why}");
            let _ = sd_notify::notify(&[NotifyState::Status(&why)]);
        }
    }
}

impl Drop for Progress {
    fn drop(&mut self) {
        self.server.abort();
        let _ = sd_notify::notify(&[NotifyState::Status("")]);
    }
}

/// Answers inquiries on the address that this host will have as a member.
pub(super) struct InquiryServer {
    own: ListedMember,
    members: Vec<ListedMember>,
    state: watch::Sender<HostState>,
    secret: watch::Sender<SharedSecret>,
    server: JoinHandle<Result<(), Error>>,
}

impl InquiryServer {
    pub(super) fn start(
        own: &ListedMember,
        members: &[ListedMember],
        secret: &SharedSecret,
    ) -> anyhow::Result<Self> {
        let listener = TcpListenerStream::new(listen::bind(&own.address)?);
        let state = watch::Sender::new(empty(members));
        let secret = watch::Sender::new(secret.clone());
        let host = EmptyHost {
            name: own.name.clone(),
            state: state.subscribe(),
            secret: secret.subscribe(),
        };
        let service = AdmissionServer::new(host).max_decoding_message_size(JOIN_LIMIT);
        let mut server = server_builder().tls_config(anonymous_server_config()?)?;
        let server = tokio::spawn(server.add_service(service).serve_with_incoming(listener));
        Ok(Self { own: own.clone(), members: members.to_vec(), state, secret, server })
    }

    pub(super) fn is_for(&self, own: &ListedMember, members: &[ListedMember]) -> bool {
        self.own == *own && self.members == members
    }

    pub(super) fn set_secret(&self, secret: &SharedSecret) {
        self.secret.send_replace(secret.clone());
    }

    pub(super) fn set_joining(&self) {
        self.state.send_replace(HostState::Joining);
    }

    /// After a failed attempt to join, the host is empty with a new run.
    pub(super) fn end_joining(&self) {
        if *self.state.borrow() == HostState::Joining {
            self.state.send_replace(empty(&self.members));
        }
    }

    /// Returns once the port is free. Open connections never report this host as empty again.
    pub(super) async fn stop(self) {
        self.state.send_replace(HostState::Joining);
        self.server.abort();
        drop(self.server.await);
    }
}

fn empty(members: &[ListedMember]) -> HostState {
    HostState::Empty { run: rand::random(), members: members.to_vec() }
}

struct EmptyHost {
    name: String,
    state: watch::Receiver<HostState>,
    secret: watch::Receiver<SharedSecret>,
}

#[tonic::async_trait]
impl Admission for EmptyHost {
    async fn inquire(&self, request: Request<Signed>) -> Result<Response<Signed>, Status> {
        let secret = self.secret.borrow().clone();
        let state = self.state.borrow().clone();
        reply_to_inquiry(&secret, request.get_ref(), &self.name, state).map(Response::new)
    }

    async fn join(&self, _: Request<JoinRequest>) -> Result<Response<JoinResponse>, Status> {
        Err(Status::unavailable("this host is not in a cluster yet"))
    }

    async fn enrol(&self, _: Request<Signed>) -> Result<Response<JoinResponse>, Status> {
        Err(Status::unavailable("this host is not in a cluster yet"))
    }
}
