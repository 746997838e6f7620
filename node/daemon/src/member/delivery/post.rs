//! Posts to a URL that may be secret. No error quotes the URL, or the body of the reply.

use std::time::Duration;

use anyhow::{Context, anyhow};
use base64::prelude::{BASE64_STANDARD, Engine};
use hyper::{Request, StatusCode, Uri, header};
use leasehold_model::SecretUrl;
use percent_encoding::percent_decode_str;
use tokio::time::{Instant, timeout};

use super::{Delivery, Refused, Unanswered, read_secret};
use crate::support::http::{Connection, proxy};

/// The limits for the DNS lookup and the handshakes.
const CONNECT_WITHIN: Duration = Duration::from_secs(5);
const CONNECT_BY_PROXY_WITHIN: Duration = Duration::from_secs(15);

/// A gateway that gives up after this long has probably waited for a slow receiver.
const SLOW_AFTER: Duration = Duration::from_secs(3);

pub(crate) struct Post {
    /// Added to the URL's path, unless that ends with it.
    pub(crate) path: &'static str,
    pub(crate) headers: Vec<(&'static str, String)>,
    pub(crate) body: String,
}

impl Post {
    pub(crate) fn json(body: String) -> Self {
        Self { path: "", headers: vec![("content-type", "application/json".to_owned())], body }
    }

    fn request(self, url: &Uri) -> anyhow::Result<Request<String>> {
        let authority = url.authority().context("the URL has no host")?.as_str();
        let (user, server) = authority.rsplit_once('@').unwrap_or(("", authority));
        let path = match url.path() {
            whole if whole.ends_with(self.path) => whole.to_owned(),
            base => format!("{}{}", base.trim_end_matches('/'), self.path),
        };
        let query = url.query().map(|query| format!("?{query}")).unwrap_or_default();
        let scheme = url.scheme_str().unwrap_or_default();
        let mut request = Request::post(format!("{scheme}://{server}{path}{query}"))
            .header(header::CONNECTION, "close");
        if !user.is_empty() {
            let no_password = (!user.contains(':')).then_some(b':');
            let login: Vec<u8> = percent_decode_str(user).chain(no_password).collect();
            request = request
                .header(header::AUTHORIZATION, format!("Basic {}", BASE64_STANDARD.encode(login)));
        }
        for (name, value) in self.headers {
            request = request.header(name, value);
        }
        Ok(request.body(self.body)?)
    }
}

impl Delivery {
    pub(crate) async fn post(
        &self,
        url: &SecretUrl,
        post: Post,
        reply_within: Duration,
    ) -> anyhow::Result<()> {
        let url = timeout(CONNECT_WITHIN, read_url(url)).await.context("reading the URL")??;
        let request = post.request(&url)?;
        let (mut connection, peer) = self.connect(request.uri()).await?;
        let sent_at = Instant::now();
        let reply = timeout(reply_within, connection.exchange(request, None)).await;
        let status = reply.map_err(|_| Unanswered(reply_within))?.map(|reply| reply.status);
        let is_given_up =
            status.as_ref().ok().is_none_or(|got| *got == StatusCode::GATEWAY_TIMEOUT);
        if is_given_up && sent_at.elapsed() >= SLOW_AFTER {
            return Err(Unanswered(Duration::from_secs(sent_at.elapsed().as_secs())).into());
        }
        let status = status?;
        let why = format!("{peer} replied with HTTP status {status}");
        match status {
            _ if status.is_success() => Ok(()),
            _ if status.is_server_error() => Err(anyhow!(why)),
            StatusCode::REQUEST_TIMEOUT | StatusCode::TOO_MANY_REQUESTS => Err(anyhow!(why)),
            _ => Err(Refused(why).into()),
        }
    }

    /// The proxy is the second choice, since it may refuse or drop what is meant for a server
    /// in the local network. Also says who will reply.
    async fn connect(&self, url: &Uri) -> anyhow::Result<(Connection, &'static str)> {
        let error = match within(CONNECT_WITHIN, self.client.open(url, false)).await {
            Ok(connection) => return Ok((connection, "the server")),
            Err(error) => error,
        };
        let Some(proxy) = proxy::for_url(url) else { return Err(error) };
        let opened = within(CONNECT_BY_PROXY_WITHIN, self.client.open_by_proxy(url, &proxy)).await;
        let opened =
            opened.map_err(|by_proxy| anyhow!("{error:#}; through the proxy: {by_proxy:#}"))?;
        Ok((opened, "the server or the proxy"))
    }
}

async fn within(
    limit: Duration,
    opening: impl Future<Output = anyhow::Result<Connection>>,
) -> anyhow::Result<Connection> {
    timeout(limit, opening).await.map_err(|_| anyhow!("no connection within {limit:?}"))?
}

pub(super) async fn read_url(url: &SecretUrl) -> anyhow::Result<Uri> {
    let text = match url.file() {
        Some(path) => read_secret(path).await?,
        None => url.reveal().to_owned(),
    };
    let parsed = text.trim().parse::<Uri>().ok();
    let parsed = parsed.filter(|url| matches!(url.scheme_str(), Some("http" | "https")));
    let place = url.file().unwrap_or("the setting");
    parsed.with_context(|| format!("{place} has no valid http:// or https:// URL"))
}
