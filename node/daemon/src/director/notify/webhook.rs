//! Posts notifications to one webhook URL, in order.

use std::sync::Arc;
use std::time::Duration;

use base64::prelude::{BASE64_STANDARD, Engine};
use http_body_util::Full;
use hyper::Uri;
use hyper::body::Bytes;
use hyper_util::rt::TokioIo;
use leasehold_model::SecretUrl;
use percent_encoding::percent_decode_str;
use tokio::net::TcpStream;
use tokio::task::JoinSet;

use super::Sink;
use super::notification::Notification;
use super::queue::Queue;

/// The time limit for one attempt, from the DNS lookup to the response headers.
const TIMEOUT: Duration = Duration::from_secs(5);

const TRIES: u32 = 3;

/// The delay between two attempts.
const PAUSE: Duration = Duration::from_secs(1);

#[derive(Debug, thiserror::Error)]
enum PostError {
    #[error("{0}: {1}")]
    Url(SecretUrl, &'static str),
    #[error("can't connect to {0}: {1}")]
    Connect(String, std::io::Error),
    #[error("no reply within {TIMEOUT:?}")]
    Timeout,
    #[error("the daemon is stopping and the server did not reply in time")]
    Stopping,
    #[error("the server replied with HTTP status {0}")]
    Status(u16),
    #[error(transparent)]
    Http(#[from] hyper::Error),
    #[error("can't build the HTTP request: {0}")]
    Request(#[from] hyper::http::Error),
}

struct Target {
    /// host:port
    address: String,
    path: String,
    authorization: Option<String>,
}

/// Posts every notification in `queue`, until the queue is closed and empty.
pub(super) async fn run(url: SecretUrl, queue: Arc<Queue<Arc<Notification>>>) {
    let target = match target(&url) {
        Ok(target) => target,
        Err(error) => return tracing::error!("webhook: {error}"),
    };
    while let Some(notification) = queue.pop().await {
        if let Err(error) = deliver(&target, &notification, &queue).await {
            Sink::Webhook.failed();
            tracing::warn!("webhook {url}: could not deliver `{}`: {error}", notification.line);
            if matches!(error, PostError::Stopping) {
                return;
            }
        }
    }
}

/// Posts one notification, with retries. A stopping daemon waits for this, so there are no retries
/// once the queue is closed.
async fn deliver(
    target: &Target,
    notification: &Notification,
    queue: &Queue<Arc<Notification>>,
) -> Result<(), PostError> {
    let mut tried = 0;
    loop {
        let post = tokio::time::timeout(TIMEOUT, post(target, notification.json.clone()));
        let posted = queue.run_unless_closed(post).await.ok_or(PostError::Stopping)?;
        tried += 1;
        match posted.unwrap_or(Err(PostError::Timeout)) {
            Err(error) if tried < TRIES && !queue.is_closed() => {
                tracing::debug!(%error, "retrying a webhook");
                queue.sleep(PAUSE).await;
            }
            outcome => return outcome,
        }
    }
}

async fn post(target: &Target, body: String) -> Result<(), PostError> {
    let stream = TcpStream::connect(&target.address).await;
    let stream = stream.map_err(|error| PostError::Connect(target.address.clone(), error))?;
    let (mut client, connection) =
        hyper::client::conn::http1::handshake(TokioIo::new(stream)).await?;
    let mut request = hyper::Request::post(&target.path);
    if let Some(authorization) = &target.authorization {
        request = request.header(hyper::header::AUTHORIZATION, authorization);
    }
    let request = request
        .header(hyper::header::HOST, &target.address)
        .header(hyper::header::USER_AGENT, "leasehold")
        .header(hyper::header::CONTENT_TYPE, "application/json")
        .header(hyper::header::CONNECTION, "close")
        .body(Full::new(Bytes::from(body)))?;
    // Dropping the `JoinSet` closes the connection, however this function returns.
    let mut carrier = JoinSet::new();
    carrier.spawn(connection);
    let answer = client.send_request(request).await?;
    match answer.status().is_success() {
        true => Ok(()),
        false => Err(PostError::Status(answer.status().as_u16())),
    }
}

fn target(url: &SecretUrl) -> Result<Target, PostError> {
    let bad = |why| PostError::Url(url.clone(), why);
    let uri: Uri = url.reveal().parse().map_err(|_| bad("not a valid URL"))?;
    if uri.scheme_str() != Some("http") {
        return Err(bad("only http:// is supported; for https, use a local proxy"));
    }
    let host = uri.host().ok_or_else(|| bad("the URL has no host"))?;
    let path = uri.path_and_query().map_or("/", |path| path.as_str()).to_owned();
    let user = uri.authority().and_then(|authority| authority.as_str().rsplit_once('@'));
    let authorization = user.map(|(user, _)| {
        let no_password = (!user.contains(':')).then_some(b':');
        let credentials: Vec<u8> = percent_decode_str(user).chain(no_password).collect();
        format!("Basic {}", BASE64_STANDARD.encode(credentials))
    });
    Ok(Target { address: format!("{host}:{}", uri.port_u16().unwrap_or(80)), path, authorization })
}
