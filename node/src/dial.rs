//! Connections to peers: with this node's certificate, and never from a VIP.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use hyper_util::rt::TokioIo;
use leasehold_dataplane::Sources;
use leasehold_model::NodeId;
use leasehold_raft::identity::Identity;
use leasehold_raft::network::{ChannelError, Channels, Way, over};
use tokio::net::{TcpStream, lookup_host};
use tonic::transport::{Endpoint, Uri};
use tower::service_fn;

/// For name lookup, TCP and TLS together.
const ESTABLISHED_WITHIN: Duration = Duration::from_secs(10);

pub(crate) struct Dialer {
    pub(crate) identity: Arc<Identity>,
    pub(crate) sources: Sources,
}

impl Channels for Dialer {
    fn endpoint(&self, node: NodeId, address: &str) -> Result<Endpoint, ChannelError> {
        Channels::endpoint(&*self.identity, node, address)
    }

    fn place(&self, node: NodeId, address: &str) -> String {
        Channels::place(&*self.identity, node, address)
    }

    fn connect(&self, _: NodeId, endpoint: Endpoint) -> Way {
        // The endpoint's limit is meant for TCP. Around a connector, tonic would apply it to TLS too.
        let limit = endpoint.get_connect_timeout().unwrap_or(ESTABLISHED_WITHIN);
        let sources = self.sources.clone();
        let connector = service_fn(move |uri| dial(sources.clone(), uri, limit));
        over(endpoint.connect_timeout(ESTABLISHED_WITHIN).connect_with_connector_lazy(connector))
    }
}

/// Tries each address of the host for `limit`.
pub(crate) async fn dial(
    sources: Sources,
    uri: Uri,
    limit: Duration,
) -> io::Result<TokioIo<TcpStream>> {
    let authority = uri.authority().map(ToString::to_string).unwrap_or_default();
    let mut failure = io::Error::other(format!("{authority} has no address"));
    for address in lookup_host(authority).await? {
        match tokio::time::timeout(limit, sources.connect(address)).await {
            Ok(Ok(stream)) => {
                stream.set_nodelay(true)?;
                return Ok(TokioIo::new(stream));
            }
            Ok(Err(error)) => failure = error,
            Err(late) => failure = late.into(),
        }
    }
    Err(failure)
}
