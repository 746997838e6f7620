//! The read-only HTTP listener: metrics, probes, the status document and the page.
//!
//! The listener has its own thread, so that clients cannot slow down the rest of the daemon. Each
//! document is built by one request at a time and shared. Connections are limited in number and
//! duration.

mod cache;
mod holder_probe;
mod routes;

use std::collections::VecDeque;
use std::convert::Infallible;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use futures::FutureExt;
use hyper::Request;
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper_util::rt::TokioIo;
use tokio::net::{TcpListener, TcpStream};
use tokio::task::JoinHandle;

pub(crate) use holder_probe::HolderProbe;
use routes::Answer;
pub(crate) use routes::Routes;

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
pub(crate) async fn run(address: SocketAddr, routes: Arc<Routes>) {
    let warn = |error| {
        tracing::warn!(
            "no metrics or status page until {address} can be bound ({error}); use --http to \
         choose another address, or --http off"
        )
    };
    let listener = bind(address, warn).await;
    tracing::info!("metrics and the status page are at http://{address}/");
    accept(listener, move |request| routes.clone().answer(request, address.ip().is_loopback()))
        .await;
}

async fn accept<F>(
    listener: TcpListener,
    answer: impl Fn(Request<()>) -> F + Clone + Send + 'static,
) where
    F: Future<Output = Answer> + Send + 'static,
{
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
        clients.push_back(tokio::spawn(serve(stream, answer.clone())));
        // Yield to the new connection. Otherwise a burst of connections could evict it before it is
        // served.
        tokio::task::yield_now().await;
    }
}

/// Tries until it succeeds, and passes the first error to `warn`.
async fn bind(address: SocketAddr, warn: impl FnOnce(std::io::Error)) -> TcpListener {
    match TcpListener::bind(address).await {
        Ok(listener) => return listener,
        Err(error) => warn(error),
    }
    loop {
        tokio::time::sleep(BIND_AGAIN).await;
        if let Ok(listener) = TcpListener::bind(address).await {
            return listener;
        }
    }
}

async fn serve<F: Future<Output = Answer>>(stream: TcpStream, answer: impl Fn(Request<()>) -> F) {
    let service = service_fn(move |request| answer(request.map(drop)).map(Ok::<_, Infallible>));
    let connection = http1::Builder::new()
        .keep_alive(false)
        .half_close(true)
        .max_buf_size(HEAD_MAX)
        .serve_connection(TokioIo::new(stream), service);
    // Errors and timeouts affect only this client, so they are ignored.
    let _ = tokio::time::timeout(SERVED_WITHIN, connection).await;
}
