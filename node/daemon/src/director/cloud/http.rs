//! Sends requests to a provider's API and metadata service.
//!
//! Each request has a new connection, since a move of an address can cut the old connections.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::time::Duration;

use anyhow::{Context, anyhow, ensure};
use futures::future::select_ok;
use http_body_util::{BodyExt, Limited};
use hyper::header::{self, HeaderValue};
use hyper::{Request, Response, StatusCode};
use hyper_util::rt::TokioIo;
use leasehold_dataplane::Sources;
use leasehold_dataplane::health::system_tls_connector;
use leasehold_model::SecretUrl;
use socket2::SockRef;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::{TcpStream, lookup_host};
use tokio::sync::{OnceCell, watch};
use tokio::task::spawn_blocking;
use tokio::time::{sleep, timeout};
use tokio_rustls::TlsConnector;

use super::provider::Permit;

/// The metadata service of both AWS and Hetzner.
pub(super) const METADATA_URL: &str = "http://169.254.169.254";

/// The limit of a request, from the DNS lookup to the end of the response.
const TIMEOUT: Duration = Duration::from_secs(8);

/// How long to wait for DNS if a name's last addresses are known. The resolver may be on the VIP.
const REFRESH_TIMEOUT: Duration = Duration::from_millis(100);

/// The pause before the next address is tried too (RFC 8305, 5).
const NEXT_ADDRESS_AFTER: Duration = Duration::from_millis(250);

const BODY_MAX: usize = 4 << 20;

pub(super) struct Reply {
    pub(super) status: StatusCode,
    pub(super) body: String,
}

pub(super) struct Client {
    sources: Sources,
    /// The last known addresses of each host and port.
    known: watch::Sender<BTreeMap<(String, u16), Vec<SocketAddr>>>,
}

/// The configured URL or else `default`, without a final slash.
pub(super) fn origin<'a>(configured: Option<&'a SecretUrl>, default: &'a str) -> &'a str {
    configured.map_or(default, SecretUrl::reveal).trim_end_matches('/')
}

/// The part of a provider's error code that is safe to show.
pub(super) fn printable(code: &str) -> String {
    code.chars().filter(|c| c.is_ascii_alphanumeric() || "._-".contains(*c)).take(60).collect()
}

impl Client {
    pub(super) fn new(sources: Sources) -> Self {
        Self { sources, known: watch::Sender::default() }
    }

    /// A request with a `permit` is sent only if that is still valid once the connection is up.
    pub(super) async fn send(
        &self,
        request: Request<String>,
        permit: Option<&Permit>,
    ) -> anyhow::Result<Reply> {
        let host = request.uri().host().unwrap_or_default().trim_matches(['[', ']']).to_owned();
        let result = timeout(TIMEOUT, self.connect_and_send(&host, request, permit)).await;
        let result = result.unwrap_or_else(|_| Err(anyhow!("no reply within {TIMEOUT:?}")));
        result.with_context(|| format!("calling {host}"))
    }

    async fn connect_and_send(
        &self,
        host: &str,
        request: Request<String>,
        permit: Option<&Permit>,
    ) -> anyhow::Result<Reply> {
        let is_https = request.uri().scheme_str() == Some("https");
        let port = request.uri().port_u16().unwrap_or(if is_https { 443 } else { 80 });
        let addresses = self.resolve(host, port).await?;
        let stream = self.connect(&addresses).await?;
        if is_https {
            let stream = tls().await?.connect(host.to_owned().try_into()?, stream).await?;
            exchange(stream, request, permit).await
        } else {
            exchange(stream, request, permit).await
        }
    }

    async fn resolve(&self, host: &str, port: u16) -> anyhow::Result<Vec<SocketAddr>> {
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
                self.sources.connect(*address).await
            }));
        }
        let (stream, _) = select_ok(attempts).await?;
        stream.set_nodelay(true)?;
        // Otherwise the kernel would deliver an abandoned request after a partition.
        SockRef::from(&stream).set_linger(Some(Duration::ZERO))?;
        Ok(stream)
    }
}

async fn exchange(
    stream: impl AsyncRead + AsyncWrite + Unpin,
    mut request: Request<String>,
    permit: Option<&Permit>,
) -> anyhow::Result<Reply> {
    let url = std::mem::take(request.uri_mut()).into_parts();
    *request.uri_mut() = url.path_and_query.context("the URL has no path")?.into();
    let host = url.authority.context("the URL has no host")?;
    let agent = HeaderValue::from_static(concat!("leasehold/", env!("CARGO_PKG_VERSION")));
    request.headers_mut().insert(header::HOST, host.as_str().parse()?);
    request.headers_mut().insert(header::USER_AGENT, agent);
    let (mut sender, connection) =
        hyper::client::conn::http1::handshake(TokioIo::new(stream)).await?;
    permit.map(Permit::check).transpose()?;
    let response = async {
        let (head, body) = sender.send_request(request).await.map(Response::into_parts)?;
        let body =
            Limited::new(body, BODY_MAX).collect().await.map_err(anyhow::Error::from_boxed)?;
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
    CONNECTOR.get_or_try_init(|| async { spawn_blocking(system_tls_connector).await? }).await
}
