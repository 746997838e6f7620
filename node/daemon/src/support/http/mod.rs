//! The HTTP client of webhooks, alerts, clouds and arbiters.
//!
//! Outside a [`Pool`], each request has a new connection, since a move of an address can cut the old connections.

mod pool;
pub(crate) mod proxy;
mod tls;

use std::collections::BTreeMap;
use std::convert::Infallible;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::time::Duration;

use anyhow::{Context, ensure};
use futures::FutureExt;
use futures::future::{BoxFuture, select_ok};
use http_body_util::{BodyExt, Limited};
use hyper::client::conn::http1::{SendRequest, handshake};
use hyper::header::{self, HeaderValue};
use hyper::{Request, Response, StatusCode, Uri};
use hyper_util::client::proxy::matcher::Intercept;
use hyper_util::rt::TokioIo;
use leasehold_dataplane::Sources;
use socket2::SockRef;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::{TcpStream, lookup_host};
use tokio::sync::watch;
use tokio::time::{sleep, timeout};

pub(crate) use pool::{Pool, Resend};

/// How long to wait for DNS if a name's last addresses are known. The resolver may be on the VIP.
const REFRESH_TIMEOUT: Duration = Duration::from_millis(100);

/// The pause before the next address is tried too (RFC 8305, 5).
const NEXT_ADDRESS_AFTER: Duration = Duration::from_millis(250);

pub(crate) struct Reply {
    pub(crate) status: StatusCode,
    pub(crate) etag: Option<String>,
    pub(crate) body: String,
}

#[derive(Clone, Default)]
pub(crate) struct Client {
    /// Without these, the kernel chooses the source address, which may be a VIP.
    sources: Option<Sources>,
    /// The certificates to trust instead of the system's.
    ca_file: Option<PathBuf>,
    /// The last known addresses of each host and port.
    known: watch::Sender<BTreeMap<(String, u16), Vec<SocketAddr>>>,
}

pub(crate) fn host_and_port(url: &Uri) -> (String, u16) {
    let default = if url.scheme_str() == Some("https") { 443 } else { 80 };
    (
        url.host().unwrap_or_default().trim_matches(['[', ']']).to_owned(),
        url.port_u16().unwrap_or(default),
    )
}

/// The part of a provider's error code that is safe to show.
pub(crate) fn printable(code: &str) -> String {
    code.chars().filter(|c| c.is_ascii_alphanumeric() || "._-".contains(*c)).take(60).collect()
}

impl Client {
    pub(crate) fn avoiding_vips(sources: Sources) -> Self {
        Self { sources: Some(sources), ..Self::default() }
    }

    pub(crate) fn trusting(self, ca_file: Option<PathBuf>) -> Self {
        Self { ca_file, ..self }
    }

    /// Sends `request` if `may_send` agrees once the connection is up. The caller limits the time.
    pub(crate) async fn send(
        &self,
        request: Request<String>,
        may_send: impl FnOnce() -> anyhow::Result<()>,
        body_max: usize,
    ) -> anyhow::Result<Reply> {
        let mut connection = self.open(request.uri(), true).await?;
        may_send()?;
        connection.exchange(request, Some(body_max)).await
    }

    /// Without `ends_with_reset`, the kernel would deliver an abandoned request after a partition.
    pub(crate) async fn open(
        &self,
        url: &Uri,
        ends_with_reset: bool,
    ) -> anyhow::Result<Connection> {
        let (host, port) = host_and_port(url);
        let addresses = self.resolve(&host, port).await?;
        let stream = self.connect(&addresses).await?;
        if ends_with_reset {
            SockRef::from(&stream).set_linger(Some(Duration::ZERO))?;
        }
        if url.scheme_str() == Some("https") {
            Connection::over(self.encrypt(&host, stream).await?).await
        } else {
            Connection::over(stream).await
        }
    }

    /// Falls back on the last known addresses.
    pub(crate) async fn resolve(&self, host: &str, port: u16) -> anyhow::Result<Vec<SocketAddr>> {
        let server = (host.to_owned(), port);
        let known = self.known.clone();
        let last = known.borrow().get(&server).cloned();
        // An answer that comes too late for this request serves the next.
        let lookup = tokio::spawn(async move {
            let addresses: Vec<_> = lookup_host(server.clone()).await?.collect();
            known.send_modify(|all| drop(all.insert(server, addresses.clone())));
            anyhow::Ok(addresses)
        });
        let Some(last) = last else { return lookup.await? };
        let fresh = timeout(REFRESH_TIMEOUT, lookup).await.ok().and_then(|ended| ended.ok()?.ok());
        Ok(fresh.unwrap_or(last))
    }

    pub(crate) async fn connect(&self, addresses: &[SocketAddr]) -> anyhow::Result<TcpStream> {
        ensure!(!addresses.is_empty(), "the name has no address");
        let mut attempts = Vec::new();
        for (nth, address) in (0..).zip(addresses) {
            attempts.push(Box::pin(async move {
                sleep(NEXT_ADDRESS_AFTER * nth).await;
                match &self.sources {
                    Some(sources) => sources.connect(*address).await,
                    None => TcpStream::connect(address).await,
                }
            }));
        }
        let (stream, _) = select_ok(attempts).await?;
        stream.set_nodelay(true)?;

        Ok(stream)
    }
}

/// It makes progress only while its owner awaits it, so nothing is sent after a drop.
pub(crate) struct Connection {
    sender: SendRequest<String>,
    /// Reads and writes the stream. If that fails, the sender gets the error.
    transfer: BoxFuture<'static, Infallible>,
    /// Set if the peer is a proxy that reads the requests.
    proxy: Option<Intercept>,
}

impl Connection {
    async fn over(
        stream: impl AsyncRead + AsyncWrite + Unpin + Send + 'static,
    ) -> anyhow::Result<Self> {
        let (sender, connection) = handshake::<_, String>(TokioIo::new(stream)).await?;
        let transfer = connection.then(|_| std::future::pending()).boxed();
        Ok(Self { sender, transfer, proxy: None })
    }

    /// False if the server has closed the connection.
    async fn is_ready(&mut self) -> bool {
        tokio::select! {
            biased;
            never = &mut self.transfer => match never {},
            ready = self.sender.ready() => ready.is_ok(),
        }
    }

    /// Without `body_max`, the reply's body is not awaited.
    pub(crate) async fn exchange(
        &mut self,
        mut request: Request<String>,
        body_max: Option<usize>,
    ) -> anyhow::Result<Reply> {
        let url = request.uri().clone().into_parts();
        match &self.proxy {
            Some(proxy) => proxy::log_in(&mut request, proxy),
            None => *request.uri_mut() = url.path_and_query.context("the URL has no path")?.into(),
        }
        let host = url.authority.context("the URL has no host")?;
        let agent = HeaderValue::from_static(concat!("leasehold/", env!("CARGO_PKG_VERSION")));
        request.headers_mut().insert(header::HOST, host.as_str().parse()?);
        request.headers_mut().insert(header::USER_AGENT, agent);
        let Self { sender, transfer, .. } = self;
        let response = async {
            let (head, body) = sender.send_request(request).await.map(Response::into_parts)?;
            let etag = head.headers.get(header::ETAG).and_then(|etag| etag.to_str().ok());
            let mut reply =
                Reply { status: head.status, etag: etag.map(str::to_owned), body: String::new() };
            if let Some(body_max) = body_max {
                let body = Limited::new(body, body_max)
                    .collect()
                    .await
                    .map_err(anyhow::Error::from_boxed)?;
                reply.body = String::from_utf8_lossy(&body.to_bytes()).into_owned();
            }
            Ok(reply)
        };
        tokio::select! {
            reply = response => reply,
            never = transfer => match never {},
        }
    }
}
