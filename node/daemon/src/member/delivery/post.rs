//! Posts to a URL that may be secret. No error quotes the URL, or the body of the reply.

use std::time::Duration;

use anyhow::{Context, anyhow};
use base64::prelude::{BASE64_STANDARD, Engine};
use hyper::{Request, StatusCode, Uri, header};
use leasehold_model::SecretUrl;
use percent_encoding::percent_decode_str;

use super::{Delivery, Refused, read_secret};
use crate::support::http::host_and_port;

/// The time limit for one attempt, from the DNS lookup to the response headers.
const TIMEOUT: Duration = Duration::from_secs(5);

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
    pub(crate) async fn post(&self, url: &SecretUrl, post: Post) -> anyhow::Result<()> {
        let send = async {
            let url = read_url(url).await?;
            let reply = self.client.send(post.request(&url)?, || Ok(()), None).await;
            // Some services put the token into the host's name, which an error of TLS quotes.
            let host = format!("{:?}", host_and_port(&url).0);
            reply.map_err(|error| anyhow!(format!("{error:#}").replace(&host, "(hidden)")))
        };
        let reply = tokio::time::timeout(TIMEOUT, send).await;
        let status = reply.map_err(|_| anyhow!("no reply within {TIMEOUT:?}"))??.status;
        let why = format!("the server replied with HTTP status {status}");
        match status {
            _ if status.is_success() => Ok(()),
            _ if status.is_server_error() => Err(anyhow!(why)),
            StatusCode::REQUEST_TIMEOUT | StatusCode::TOO_MANY_REQUESTS => Err(anyhow!(why)),
            _ => Err(Refused(why).into()),
        }
    }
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
