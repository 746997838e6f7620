//! The read-only HTTP listener: metrics, probes, the status document and the page.
//!
//! The listener has its own thread, so that clients cannot slow down the rest of the daemon. Each
//! document is built by one request at a time and shared. Connections are limited in number and
//! duration.

mod cache;
mod routes;

use std::collections::VecDeque;
use std::convert::Infallible;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper_util::rt::TokioIo;
use tokio::net::{TcpListener, TcpStream};
use tokio::task::JoinHandle;

pub(crate) use routes::Site;

/// The maximum number of concurrent connections. At the limit, the oldest connection is closed, so
/// that hung clients cannot block health probes.
const CLIENTS: usize = 128;

/// The timeout for a request and its response together: Prometheus's default scrape timeout.
const SERVED_WITHIN: Duration = Duration::from_secs(10);

/// The size limit of a request's headers, in bytes. The body is never read.
const HEAD_MAX: usize = 16 * 1024;

/// The pause after `bind` fails. The port may become free, or the address may be added later.
const BIND_AGAIN: Duration = Duration::from_secs(5);

/// The pause after `accept` fails, usually for lack of file descriptors.
const ACCEPT_AGAIN: Duration = Duration::from_millis(100);

/// Serves HTTP as long as the daemon runs. An HTTP error never stops the daemon, because the daemon
/// holds the VIPs.
pub(crate) async fn run(address: SocketAddr, site: Arc<Site>) {
    let listener = bind(address).await;
    let mut clients: VecDeque<JoinHandle<()>> = VecDeque::new();
    loop {
        let Ok((stream, _)) = listener.accept().await else {
            tokio::time::sleep(ACCEPT_AGAIN).await;
            continue;
        };
        clients.retain(|client| !client.is_finished());
        if clients.len() >= CLIENTS
            && let Some(oldest) = clients.pop_front()
        {
            oldest.abort();
        }
        clients.push_back(tokio::spawn(serve(stream, site.clone(), address.ip().is_loopback())));
        // Yield to the new connection. Otherwise a burst of connections could evict it before it is
        // served.
        tokio::task::yield_now().await;
    }
}

async fn bind(address: SocketAddr) -> TcpListener {
    let mut is_logged = false;
    loop {
        match TcpListener::bind(address).await {
            Ok(listener) => {
                tracing::info!("metrics and the status page are at http://{address}/");
                return listener;
            }
            Err(_) if is_logged => {}
            Err(error) => tracing::warn!(
                "no metrics or status page until {address} can be bound ({error}); use --http to \
                 choose another address, or --http off"
            ),
        }
        is_logged = true;
        tokio::time::sleep(BIND_AGAIN).await;
    }
}

async fn serve(stream: TcpStream, site: Arc<Site>, is_loopback: bool) {
    let service = service_fn(|request| {
        let site = site.clone();
        async move { Ok::<_, Infallible>(site.answer(request.map(drop), is_loopback).await) }
    });
    let connection = http1::Builder::new()
        .keep_alive(false)
        .half_close(true)
        .max_buf_size(HEAD_MAX)
        .serve_connection(TokioIo::new(stream), service);
    // Errors and timeouts affect only this client, so they are ignored.
    let _ = tokio::time::timeout(SERVED_WITHIN, connection).await;
}
