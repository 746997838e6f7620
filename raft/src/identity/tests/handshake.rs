//! Tests of authentication, with real TLS and gRPC over loopback.

use std::net::SocketAddr;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex};

use leasehold_proto::peer::Signed;
use leasehold_proto::peer::admission_client::AdmissionClient;
use leasehold_proto::peer::admission_server::{Admission, AdmissionServer};
use leasehold_proto::peer::lease_client::LeaseClient;
use leasehold_proto::peer::lease_server::{Lease, LeaseServer};
use leasehold_proto::peer::*;
use tokio::net::TcpListener;
use tokio_stream::wrappers::TcpListenerStream;
use tonic::transport::{Channel, Endpoint, Server};
use tonic::{Code, Request, Response, Status};

use super::*;

/// A `Lease` service that accepts every renewal and records its caller.
#[derive(Clone, Default)]
struct Service {
    callers: Arc<Mutex<Vec<Caller>>>,
}

#[tonic::async_trait]
impl Lease for Service {
    async fn renew_with_voter(
        &self,
        _: Request<VoterRenewal>,
    ) -> Result<Response<VoterReply>, Status> {
        Err(Status::unimplemented("not here"))
    }

    async fn renew(
        &self,
        request: Request<RenewRequest>,
    ) -> Result<Response<RenewResponse>, Status> {
        let caller = request.extensions().get::<Caller>().cloned().unwrap();
        self.callers.lock().unwrap().push(caller);
        Ok(Response::new(RenewResponse::default()))
    }
    async fn propose(
        &self,
        _: Request<ProposeRequest>,
    ) -> Result<Response<ProposeResponse>, Status> {
        Err(Status::unimplemented(""))
    }
    async fn deliver_statement(
        &self,
        _: Request<SignedStatement>,
    ) -> Result<Response<DeliverStatementResponse>, Status> {
        Err(Status::unimplemented("not here"))
    }
    async fn serving(
        &self,
        _: Request<ServingRequest>,
    ) -> Result<Response<ServingResponse>, Status> {
        Err(Status::unimplemented(""))
    }
    async fn daemon_died(
        &self,
        _: Request<DaemonDiedRequest>,
    ) -> Result<Response<DaemonDiedResponse>, Status> {
        Err(Status::unimplemented(""))
    }
}

struct JoinService(Arc<Identity>);

#[tonic::async_trait]
impl Admission for JoinService {
    async fn inquire(&self, _: Request<Signed>) -> Result<Response<Signed>, Status> {
        Err(Status::failed_precondition("no cluster file"))
    }

    async fn enrol(&self, _: Request<Signed>) -> Result<Response<JoinResponse>, Status> {
        Err(Status::failed_precondition("no cluster file"))
    }

    async fn join(&self, request: Request<JoinRequest>) -> Result<Response<JoinResponse>, Status> {
        let csr = SigningRequest::parse(&request.get_ref().csr)
            .map_err(|error| Status::invalid_argument(error.to_string()))?;
        let answer = answer_join(
            &self.0,
            &csr,
            NodeId(7),
            Role::Director,
            NodeRights::Full,
            &[],
            &json!(null),
        );
        answer.map(Response::new).map_err(|error| Status::internal(error.to_string()))
    }
}

struct Node {
    _temp: tempfile::TempDir,
    identity: Arc<Identity>,
    address: SocketAddr,
    callers: Arc<Mutex<Vec<Caller>>>,
    removed: Arc<AtomicU64>,
}

/// Serves node 1 of a new cluster on loopback. `Lease` requires authentication; `Admission` does
/// not.
async fn serve(only_nodes: bool) -> Node {
    let temp = tempfile::tempdir().unwrap();
    let identity = found_in(&temp.path().join("1")).directory.identity();
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap();
    let service = Service::default();
    let callers = Arc::clone(&service.callers);
    let removed = Arc::new(AtomicU64::new(0));
    let seen = Arc::clone(&removed);
    let is_member = move |node: NodeId| node.0 != seen.load(Ordering::SeqCst);
    let gate =
        if only_nodes { identity.require_node(is_member) } else { identity.require_any(is_member) };
    let server = Server::builder()
        .add_service(LeaseServer::with_interceptor(service, gate))
        .add_service(AdmissionServer::new(JoinService(Arc::clone(&identity))));
    tokio::spawn(
        server.serve_with_incoming(identity.clone().accept_tls(TcpListenerStream::new(listener))),
    );
    Node { _temp: temp, identity, address, callers, removed }
}

impl Node {
    fn address(&self) -> String {
        self.address.to_string()
    }

    /// Another node of the same cluster.
    fn member(&self, node: u64) -> Arc<Identity> {
        let dir = self._temp.path().join(node.to_string());
        join_in(&dir, &self.identity, NodeId(node), Role::Director).identity()
    }
}

async fn renew(channel: Channel) -> Result<(), Status> {
    LeaseClient::new(channel).renew(RenewRequest::default()).await.map(|_| ())
}

/// Connects, expects a failure, and returns the error with its whole chain of causes.
async fn refused(endpoint: Endpoint) -> String {
    let mut text = String::new();
    let error = endpoint.connect().await.expect_err("the handshake should fail");
    let mut cause: Option<&dyn std::error::Error> = Some(&error);
    while let Some(error) = cause {
        text.push_str(&format!("{error}: "));
        cause = error.source();
    }
    text
}

#[tokio::test]
async fn a_member_is_authenticated_by_its_node_id() {
    let node = serve(true).await;
    let endpoint = node.member(7).endpoint(NodeId(1), &node.address()).unwrap();
    renew(endpoint.connect().await.unwrap()).await.unwrap();
    assert_eq!(*node.callers.lock().unwrap(), [Caller::Node(NodeId(7))]);
}

#[tokio::test]
async fn a_removed_member_is_refused_even_on_an_open_connection() {
    let node = serve(true).await;
    let endpoint = node.member(7).endpoint(NodeId(1), &node.address()).unwrap();
    let channel = endpoint.connect().await.unwrap();
    renew(channel.clone()).await.unwrap();
    node.removed.store(7, Ordering::SeqCst);
    let status = renew(channel).await.unwrap_err();
    assert_eq!(status.code(), Code::PermissionDenied);
    assert!(status.message().contains("id 7 is not a member"), "{status}");
}

#[tokio::test]
async fn another_node_at_the_address_is_noticed() {
    let node = serve(true).await;
    let endpoint = node.member(7).endpoint(NodeId(3), &node.address()).unwrap();
    let why = refused(endpoint).await;
    assert!(why.contains("node-3") || why.contains("NotValidForName"), "{why}");
}

#[tokio::test]
async fn nodes_of_different_clusters_refuse_each_other() {
    let (node, foreign) = (serve(true).await, serve(true).await);
    let there = node.identity.endpoint(NodeId(1), &foreign.address()).unwrap();
    assert!(refused(there).await.contains("certificate"));

    // A client from another cluster is refused even if it trusts the server's CA.
    let forged = ClientCertificate {
        ca_pem: node.identity.ca_pem.clone(),
        certificate_pem: foreign.identity.certificate().pem.clone(),
        key_pem: foreign.identity.key_pem.clone(),
    };
    let endpoint = forged.endpoint(&node.address()).unwrap();
    // In TLS 1.3, a client learns of the refusal only after its side of the handshake is complete.
    if let Ok(channel) = endpoint.connect().await {
        assert!(renew(channel).await.is_err());
    }
    assert!(node.callers.lock().unwrap().is_empty());
}

/// After a recovery that kept the CA, the TLS handshake succeeds, but the interceptor must refuse
/// the caller.
#[tokio::test]
async fn the_same_ca_under_another_name_is_another_cluster() {
    let node = serve(false).await;
    let key = node.identity.authority().unwrap().key_pem();
    let foreign = Authority::load("0123456789abcdef", &node.identity.ca_pem, &key).unwrap();
    let client = foreign.issue_client("ops", Rights::Administer).unwrap();
    let channel = client.endpoint(&node.address()).unwrap().connect().await.unwrap();
    let status = renew(channel).await.unwrap_err();
    assert_eq!(status.code(), Code::Unauthenticated);
    assert!(node.callers.lock().unwrap().is_empty());
}

#[tokio::test]
async fn an_unauthenticated_caller_can_only_join() {
    let node = serve(true).await;
    let temp = tempfile::tempdir().unwrap();
    let token = Token::new(node.identity.ca_fingerprint());
    let pending = prepare_join(temp.path(), "ds2", "192.0.2.2:7400", token).unwrap();
    let channel = pending.endpoint(&node.address()).unwrap().connect().await.unwrap();
    let status = renew(channel.clone()).await.unwrap_err();
    assert_eq!(status.code(), Code::Unauthenticated);
    let answer = AdmissionClient::new(channel).join(pending.request()).await.unwrap();
    let joined = complete_join(pending, answer.into_inner()).unwrap();
    let endpoint = joined.identity().endpoint(NodeId(1), &node.address()).unwrap();
    renew(endpoint.connect().await.unwrap()).await.unwrap();
}

#[tokio::test]
async fn a_token_of_another_cluster_stops_at_the_handshake() {
    let (node, foreign) = (serve(true).await, serve(true).await);
    let temp = tempfile::tempdir().unwrap();
    let token = Token::new(foreign.identity.ca_fingerprint());
    let pending = prepare_join(temp.path(), "ds2", "192.0.2.2:7400", token).unwrap();
    let why = refused(pending.endpoint(&node.address()).unwrap()).await;
    assert!(why.contains("it presented a different CA"), "{why}");
}

/// An impostor can present the real CA's certificate, which is public, together with its own leaf
/// certificate.
#[tokio::test]
async fn presenting_the_right_ca_certificate_is_not_enough() {
    let right = serve(true).await.identity;
    let temp = tempfile::tempdir().unwrap();
    let wrong = found_in(temp.path()).directory.identity();
    let client = right.authority().unwrap().issue_client("ops", Rights::Administer).unwrap();
    let pairs = [
        (wrong.certificate().pem.clone(), wrong.key_pem.clone()),
        (client.certificate_pem, client.key_pem),
    ];
    for (certificate, key) in pairs {
        let chain = format!("{certificate}{}", right.ca_pem);
        let own = tonic::transport::Identity::from_pem(chain, key);
        let tls = tonic::transport::ServerTlsConfig::new().identity(own);
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap().to_string();
        let server = Server::builder().tls_config(tls).unwrap();
        let server = { server }.add_service(AdmissionServer::new(JoinService(Arc::clone(&wrong))));
        tokio::spawn(server.serve_with_incoming(TcpListenerStream::new(listener)));
        let why = refused(any_node_endpoint(&address, right.trusted(), None).unwrap()).await;
        assert!(why.contains("certificate"), "{why}");
    }
}

#[tokio::test]
async fn a_client_may_command_but_not_pose_as_a_node() {
    let (open, closed) = (serve(false).await, serve(true).await);
    let client =
        open.identity.authority().unwrap().issue_client("ops", Rights::Administer).unwrap();
    let channel = client.endpoint(&open.address()).unwrap().connect().await.unwrap();
    renew(channel).await.unwrap();
    let (id, _) = describe_client(client.certificate_pem()).unwrap();
    assert_eq!(
        *open.callers.lock().unwrap(),
        [Caller::Client { name: "ops".into(), rights: Rights::Administer, id }]
    );

    let client =
        closed.identity.authority().unwrap().issue_client("ops", Rights::Administer).unwrap();
    let channel = client.endpoint(&closed.address()).unwrap().connect().await.unwrap();
    let status = renew(channel).await.unwrap_err();
    assert_eq!(status.code(), Code::PermissionDenied);
}

#[tokio::test]
async fn the_control_socket_needs_no_certificate() {
    let temp = tempfile::tempdir().unwrap();
    let directory = found_in(temp.path()).directory;
    let identity = directory.identity();
    let service = Service::default();
    let callers = Arc::clone(&service.callers);
    let gate = identity.require_any(|_| false);
    let incoming =
        tokio_stream::wrappers::UnixListenerStream::new(directory.listen_for_clients().unwrap());
    let server = Server::builder().add_service(LeaseServer::with_interceptor(service, gate));
    tokio::spawn(server.serve_with_incoming(incoming));
    let path = Directory::control_socket(temp.path()).unwrap();
    let endpoint = Endpoint::from_shared(format!("unix://{}", path.display())).unwrap();
    renew(endpoint.connect().await.unwrap()).await.unwrap();
    assert_eq!(*callers.lock().unwrap(), [Caller::Local]);
}

#[tokio::test]
async fn a_connection_without_tls_is_refused() {
    let node = serve(false).await;
    let endpoint = Endpoint::from_shared(format!("http://{}", node.address())).unwrap();
    if let Ok(channel) = endpoint.connect().await {
        assert!(renew(channel).await.is_err());
    }
    assert!(node.callers.lock().unwrap().is_empty());
}

#[tokio::test]
async fn a_joining_machine_gives_no_token_to_a_witness() {
    let node = serve(true).await;
    let witness =
        join_in(&node._temp.path().join("7"), &node.identity, NodeId(7), Role::Witness).identity();
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap().to_string();
    let server = Server::builder().add_service(AdmissionServer::new(JoinService(witness.clone())));
    tokio::spawn(server.serve_with_incoming(witness.accept_tls(TcpListenerStream::new(listener))));
    let why = refused(any_node_endpoint(&address, node.identity.trusted(), None).unwrap()).await;
    assert!(why.contains("is a witness"), "{why}");
}
