//! Links between test nodes. A link that is cut stalls without an error, as on a real network.

use std::collections::BTreeSet;
use std::io;
use std::pin::Pin;
use std::sync::{Arc, Mutex};
use std::task::{Context, Poll, Waker, ready};

use hyper_util::rt::TokioIo;
use leasehold_model::NodeId;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::net::TcpStream;
use tonic::transport::{Endpoint, Uri};
use tower::service_fn;

use crate::network::{ChannelError, Channels, Transport, into_transport};

/// All links of one cluster.
#[derive(Debug, Default)]
pub(super) struct Wires {
    inner: Mutex<Inner>,
}

#[derive(Debug, Default)]
struct Inner {
    cut: BTreeSet<(NodeId, NodeId)>,
    running: BTreeSet<NodeId>,
    waiting: Vec<Waker>,
    sent: usize,
}

impl Wires {
    /// Cuts `node` off from everyone, in both directions.
    pub(super) fn isolate(&self, node: NodeId, others: impl IntoIterator<Item = NodeId>) {
        let mut inner = self.inner.lock().unwrap();
        for other in others {
            inner.cut.insert((node, other));
            inner.cut.insert((other, node));
        }
    }

    /// Cuts the connections that other nodes open to `node`. Its outgoing connections keep working.
    pub(super) fn shut(&self, node: NodeId, others: impl IntoIterator<Item = NodeId>) {
        self.inner.lock().unwrap().cut.extend(others.into_iter().map(|other| (other, node)));
    }

    pub(super) fn heal(&self) {
        let mut inner = self.inner.lock().unwrap();
        inner.cut.clear();
        inner.waiting.drain(..).for_each(Waker::wake);
    }

    pub(super) fn record_start(&self, node: NodeId) {
        self.inner.lock().unwrap().running.insert(node);
    }

    pub(super) fn record_death(&self, node: NodeId) {
        self.inner.lock().unwrap().running.remove(&node);
    }

    /// Whether a request of `from` gets a reply from `to`.
    pub(super) fn passes(&self, from: NodeId, to: NodeId) -> bool {
        let Inner { running, cut, .. } = &*self.inner.lock().unwrap();
        running.contains(&from) && running.contains(&to) && !cut.contains(&(from, to))
    }

    /// The bytes of all requests so far.
    pub(super) fn sent(&self) -> usize {
        self.inner.lock().unwrap().sent
    }

    fn is_cut(&self, link: (NodeId, NodeId), context: &Context<'_>) -> bool {
        let mut inner = self.inner.lock().unwrap();
        let cut = inner.cut.contains(&link);
        if cut {
            inner.waiting.push(context.waker().clone());
        }
        cut
    }
}

/// One node's channels over the test links, without TLS.
#[derive(Debug)]
pub(super) struct Plain {
    pub(super) me: NodeId,
    pub(super) wires: Arc<Wires>,
}

impl Channels for Plain {
    fn endpoint(&self, node: NodeId, address: &str) -> Result<Endpoint, ChannelError> {
        Endpoint::from_shared(format!("http://{address}")).map_err(|error| ChannelError {
            node,
            address: address.to_owned(),
            reason: error.to_string(),
        })
    }

    fn connect(&self, node: NodeId, endpoint: Endpoint) -> Transport {
        let (link, wires) = ((self.me, node), Arc::clone(&self.wires));
        let channel = endpoint.connect_with_connector_lazy(service_fn(move |uri: Uri| {
            let wires = Arc::clone(&wires);
            async move {
                let authority = uri.authority().ok_or(io::ErrorKind::InvalidInput)?;
                std::future::poll_fn(|context| match wires.is_cut(link, context) {
                    true => Poll::Pending,
                    false => Poll::Ready(()),
                })
                .await;
                let stream = TcpStream::connect(authority.as_str()).await?;
                stream.set_nodelay(true)?;
                Ok::<_, io::Error>(TokioIo::new(Wire { stream, link, wires }))
            }
        }));
        into_transport(channel)
    }
}

struct Wire {
    stream: TcpStream,
    link: (NodeId, NodeId),
    wires: Arc<Wires>,
}

impl AsyncRead for Wire {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        if self.wires.is_cut(self.link, context) {
            return Poll::Pending;
        }
        Pin::new(&mut self.stream).poll_read(context, buffer)
    }
}

impl AsyncWrite for Wire {
    fn poll_write(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        if self.wires.is_cut(self.link, context) {
            return Poll::Pending;
        }
        let written = ready!(Pin::new(&mut self.stream).poll_write(context, bytes))?;
        self.wires.inner.lock().unwrap().sent += written;
        Poll::Ready(Ok(written))
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_flush(context)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_shutdown(context)
    }
}
