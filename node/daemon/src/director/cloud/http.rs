//! Sends requests to a provider's API and metadata service.

use std::time::Duration;

use anyhow::{Context, anyhow};
use hyper::Request;
use leasehold_dataplane::Sources;
use leasehold_model::SecretUrl;
use tokio::time::timeout;

use super::provider::Permit;
use crate::support::http;
pub(super) use crate::support::http::{Reply, printable};

/// The metadata service of both AWS and Hetzner.
pub(super) const METADATA_URL: &str = "http://169.254.169.254";

/// The limit of a request, from the DNS lookup to the end of the response.
const TIMEOUT: Duration = Duration::from_secs(8);

const BODY_MAX: usize = 4 << 20;

pub(super) struct Client(http::Client);

/// The configured URL or else `default`, without a final slash.
pub(super) fn origin<'a>(configured: Option<&'a SecretUrl>, default: &'a str) -> &'a str {
    configured.map_or(default, SecretUrl::reveal).trim_end_matches('/')
}

impl Client {
    pub(super) fn new(sources: Sources) -> Self {
        Self(http::Client::avoiding_vips(sources))
    }

    /// A request with a `permit` is sent only if that is still valid once the connection is up.
    pub(super) async fn send(
        &self,
        request: Request<String>,
        permit: Option<&Permit>,
    ) -> anyhow::Result<Reply> {
        let (host, _) = http::host_and_port(request.uri());
        let may_send = || permit.map_or(Ok(()), Permit::check);
        let result = timeout(TIMEOUT, self.0.send(request, may_send, BODY_MAX)).await;
        let result = result.unwrap_or_else(|_| Err(anyhow!("no reply within {TIMEOUT:?}")));
        result.with_context(|| format!("calling {host}"))
    }
}
