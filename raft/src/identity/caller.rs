//! Authenticates callers, for every service except those that unknown machines may call.

use std::net::SocketAddr;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::{Duration, Instant};

use leasehold_raft_core::model::NodeId;
use tonic::service::Interceptor;
use tonic::transport::server::UdsConnectInfo;
use tonic::{Request, Status};
use tracing::warn;

use super::names::{self, Claims, Principal};
use super::{Identity, NodeRights, Rights};

/// An authenticated caller: TLS has verified its certificate, or it came over the control socket.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Caller {
    /// A member with [full rights](NodeRights::Full).
    Node(NodeId),
    Witness(NodeId),
    /// Holds the client certificate with this `id`.
    Client {
        name: String,
        rights: Rights,
        id: String,
    },
    /// Connected over the control socket, which only the daemon's own user can open.
    Local,
}

/// Identifies the sender of `request`, which must have arrived over the control socket or over TLS
/// with [`Identity::accept_tls`].
pub fn caller<T>(request: &Request<T>, cluster: &str) -> Result<Caller, Status> {
    if request.extensions().get::<UdsConnectInfo>().is_some() {
        return Ok(Caller::Local);
    }
    let chain = request.peer_certs().unwrap_or_default();
    let Some(first) = chain.first() else {
        return Err(Status::unauthenticated(format!(
            "a member or client certificate of cluster {cluster} is required"
        )));
    };
    match names::of_certificate(first) {
        Some(Claims { subject, node_rights, id }) if subject.cluster == cluster => {
            Ok(match subject.principal {
                Principal::Node(node) if node_rights == NodeRights::Witness => {
                    Caller::Witness(node)
                }
                Principal::Node(node) => Caller::Node(node),
                Principal::Client(name, rights) => Caller::Client { name, rights, id },
            })
        }
        Some(_) | None => Err(Status::unauthenticated(format!(
            "the certificate is not for a member or client of cluster {cluster}"
        ))),
    }
}

/// An interceptor that admits authenticated callers, and stores the [`Caller`] in the request's
/// extensions.
#[derive(Clone)]
pub struct Authenticator<M> {
    cluster: Arc<str>,
    only_nodes: bool,
    is_member: M,
    refusals: Arc<RefusalLog>,
}

impl Identity {
    /// An interceptor that admits only nodes for which `is_member` is true (see
    /// [`State::accepts`](crate::state::State::accepts)). It checks every call, so a removed node is refused at once, even on
    /// open connections.
    pub fn require_node<M>(&self, is_member: M) -> Authenticator<M>
    where
        M: Fn(NodeId) -> bool + Clone,
    {
        self.authenticator(true, is_member)
    }

    /// An interceptor that admits clients, callers on the control socket, and nodes for which
    /// `is_member` is true.
    pub fn require_any<M>(&self, is_member: M) -> Authenticator<M>
    where
        M: Fn(NodeId) -> bool + Clone,
    {
        self.authenticator(false, is_member)
    }

    fn authenticator<M>(&self, only_nodes: bool, is_member: M) -> Authenticator<M> {
        let refusals = Arc::default();
        Authenticator { cluster: self.cluster.as_str().into(), only_nodes, is_member, refusals }
    }
}

impl<M: Fn(NodeId) -> bool> Authenticator<M> {
    fn authenticate<T>(&self, request: &Request<T>) -> Result<Caller, Status> {
        let caller = caller(request, &self.cluster)?;
        match &caller {
            Caller::Node(node) | Caller::Witness(node) if (self.is_member)(*node) => Ok(caller),
            Caller::Node(node) | Caller::Witness(node) => Err(Status::permission_denied(format!(
                "id {node} is not a member of cluster {}",
                self.cluster
            ))),
            Caller::Client { .. } | Caller::Local if self.only_nodes => {
                Err(Status::permission_denied("only members may call this service"))
            }
            Caller::Client { .. } | Caller::Local => Ok(caller),
        }
    }
}

impl<M: Fn(NodeId) -> bool> Interceptor for Authenticator<M> {
    fn call(&mut self, mut request: Request<()>) -> Result<Request<()>, Status> {
        match self.authenticate(&request) {
            Ok(caller) => {
                request.extensions_mut().insert(caller);
                Ok(request)
            }
            Err(status) => {
                self.refusals.log(request.remote_addr(), &status, Instant::now());
                Err(status)
            }
        }
    }
}

/// Rate-limits the logging of refused callers, so that an unauthenticated caller cannot fill the
/// log.
#[derive(Debug, Default)]
pub struct RefusalLog(Mutex<Recent>);

#[derive(Debug, Default)]
struct Recent {
    logged: Option<Instant>,
    unlogged: u64,
}

impl RefusalLog {
    const LOG_INTERVAL: Duration = Duration::from_secs(10);

    fn log(&self, from: Option<SocketAddr>, status: &Status, now: Instant) {
        if let Some(unlogged) = self.due(now) {
            let peer = from.map(|address| address.to_string()).unwrap_or_default();
            warn!(peer, why = status.message(), unlogged, "refused a caller");
        }
    }

    /// If a line may be logged now, returns the number of refusals suppressed since the last line.
    pub fn due(&self, now: Instant) -> Option<u64> {
        let mut recent = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        if recent.logged.is_some_and(|last| now.duration_since(last) < Self::LOG_INTERVAL) {
            recent.unlogged += 1;
            return None;
        }
        recent.logged = Some(now);
        Some(std::mem::take(&mut recent.unlogged))
    }
}

#[cfg(test)]
mod unit {
    use leasehold_raft_core::state::{Command, Entry, Outcome, State};

    use super::*;

    #[test]
    fn refusals_are_logged_at_most_every_ten_seconds() {
        let refusals = RefusalLog::default();
        let start = Instant::now();
        assert_eq!(refusals.due(start), Some(0));
        assert_eq!(refusals.due(start + Duration::from_secs(1)), None);
        assert_eq!(refusals.due(start + Duration::from_secs(9)), None);
        assert_eq!(refusals.due(start + Duration::from_secs(10)), Some(2));
    }

    #[test]
    fn an_unknown_node_is_refused_only_if_its_id_has_been_applied() {
        let entry = |command| Entry { at_unix_ms: 0, command };
        let mut state = State { applied: 1, ..State::default() };
        assert!(state.accepts(NodeId(1)), "the founder, to one who has not read of it yet");
        let (cluster, name) = ("0123456789abcdef".to_owned(), "ds1".to_owned());
        let found = Command::Found { cluster, name, address: "192.0.2.1:7400".to_owned() };
        assert_eq!(state.apply(2, &entry(found)), Outcome::Done);
        assert!(state.accepts(NodeId(1)), "the founder");
        assert!(!state.accepts(NodeId(2)), "removed, or never there");
        assert!(state.accepts(NodeId(3)), "not heard of yet");
    }
}
