//! The HTTP client of webhooks, alerts and clouds.
//!
//! Each request has a new connection, since a move of an address can cut the old connections.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::time::Duration;

use anyhow::{Context, ensure};
use futures::future::select_ok;
use http_body_util::{BodyExt, Limited};
use hyper::header::{self, HeaderValue};
use hyper::{Request, Response, StatusCode, Uri};
use hyper_util::rt::TokioIo;
use leasehold_dataplane::Sources;
use leasehold_dataplane::health::tls_connector;
use leasehold_model::Trust;
use socket2::SockRef;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::{TcpStream, lookup_host};
use tokio::sync::{OnceCell, watch};
use tokio::task::spawn_blocking;
use tokio::time::{sleep, timeout};
use tokio_rustls::TlsConnector;

/// How long to wait for DNS if a name's last addresses are known. The resolver may be on the VIP.
const REFRESH_TIMEOUT: Duration = Duration::from_millis(100);

/// The pause before the next address is tried too (RFC 8305, 5).
const NEXT_ADDRESS_AFTER: Duration = Duration::from_millis(250);

pub(crate) struct Reply {
    pub(crate) status: StatusCode,
    pub(crate) body: String,
}

#[derive(Clone, Default)]
pub(crate) struct Client {
    /// Without these, the kernel chooses the source address, which may be a VIP.
    sources: Option<Sources>,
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

impl Client {
    pub(crate) fn avoiding_vips(sources: Sources) -> Self {
        Self { sources: Some(sources), ..Self::default() }
    }

    /// Sends `request` if `may_send` agrees once the connection is up. Without `body_max`, the reply's
    /// body is not awaited. The caller limits the time.
    pub(crate) async fn send(
        &self,
        request: Request<String>,
        may_send: impl FnOnce() -> anyhow::Result<()>,
        body_max: Option<usize>,
    ) -> anyhow::Result<Reply> {
        let (host, port) = host_and_port(request.uri());
        let addresses = self.resolve(&host, port).await?;
        let stream = self.connect(&addresses).await?;
        if body_max.is_some() {
            // Otherwise the kernel would deliver an abandoned request after a partition. Where the body is
            // not awaited, the reset could cut the server off while it writes.
            SockRef::from(&stream).set_linger(Some(Duration::ZERO))?;
        }
        if request.uri().scheme_str() == Some("https") {
            let stream = tls().await?.connect(host.try_into()?, stream).await?;
            exchange(stream, request, may_send, body_max).await
        } else {
            exchange(stream, request, may_send, body_max).await
        }
    }

    /// Falls back on the last known addresses.
    pub(crate) async fn resolve(&self, host: &str, port: u16) -> anyhow::Result<Vec<SocketAddr>> {
        let (server, known) = ((host.to_owned(), port), self.known.clone());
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

    async fn connect(&self, addresses: &[SocketAddr]) -> anyhow::Result<TcpStream> {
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

async fn exchange(
    stream: impl AsyncRead + AsyncWrite + Unpin,
    mut request: Request<String>,
    may_send: impl FnOnce() -> anyhow::Result<()>,
    body_max: Option<usize>,
) -> anyhow::Result<Reply> {
    let url = std::mem::take(request.uri_mut()).into_parts();
    *request.uri_mut() = url.path_and_query.context("the URL has no path")?.into();
    let host = url.authority.context("the URL has no host")?;
    let agent = HeaderValue::from_static(concat!("leasehold/", env!("CARGO_PKG_VERSION")));
    request.headers_mut().insert(header::HOST, host.as_str().parse()?);
    request.headers_mut().insert(header::USER_AGENT, agent);
    let (mut sender, connection) =
        hyper::client::conn::http1::handshake(TokioIo::new(stream)).await?;
    may_send()?;
    let response = async {
        let (head, body) = sender.send_request(request).await.map(Response::into_parts)?;
        let Some(body_max) = body_max else {
            return Ok(Reply { status: head.status, body: String::new() });
        };
        let body =
            Limited::new(body, body_max).collect().await.map_err(anyhow::Error::from_boxed)?;
        Ok(Reply {
            status: head.status,
            body: String::from_utf8_lossy(&body.to_bytes()).into_owned(),
        })
    };
    // If the connection fails too early, the response has the error.
    let connection = async {
        let _ = connection.await;
        std::future::pending().await
    };
    tokio::select! {
        reply = response => reply,
        never = connection => never,
    }
}

async fn tls() -> std::io::Result<&'static TlsConnector> {
    static CONNECTOR: OnceCell<TlsConnector> = OnceCell::const_new();
    CONNECTOR
        .get_or_try_init(|| async { spawn_blocking(|| tls_connector(Trust::System)).await? })
        .await
}
