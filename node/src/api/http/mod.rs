//! The read-only HTTP listener: metrics, probes, the status document and the page.
//!
//! It has a thread of its own, and nothing that a client does reaches another thread: answers are
//! made one at a time and shared, and connections are limited in number and in time.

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

/// Connections at a time. The oldest makes room, so that clients that hang keep no probe out.
const CLIENTS: usize = 128;

/// For the request and the answer together. It is Prometheus's default scrape timeout.
const SERVED_WITHIN: Duration = Duration::from_secs(10);

/// The longest head of a request, in bytes. No body is read.
const HEAD_MAX: usize = 16 * 1024;

/// After an error of `bind`: the port may become free, or the address may yet appear.
const BIND_AGAIN: Duration = Duration::from_secs(5);

/// After an error of `accept`, as a rule for want of file descriptors.
const ACCEPT_AGAIN: Duration = Duration::from_millis(100);

/// Serves as long as the daemon runs. No error here ends it: VIPs matter more than their metrics.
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
        // A burst of connections must not push out those that had no turn yet.
        tokio::task::yield_now().await;
    }
}

async fn bind(address: SocketAddr) -> TcpListener {
    let mut is_told = false;
    loop {
        match TcpListener::bind(address).await {
            Ok(listener) => {
                tracing::info!("metrics and the status page are at http://{address}/");
                return listener;
            }
            Err(_) if is_told => {}
            Err(error) => tracing::warn!(
                "no metrics or status page until {address} can be bound ({error}): --http names \
                 another address, or off"
            ),
        }
        is_told = true;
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
    // What goes wrong here is the client's matter.
    let _ = tokio::time::timeout(SERVED_WITHIN, connection).await;
}
