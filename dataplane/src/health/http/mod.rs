//! `HTTP_GET` and `SSL_GET`: fetches pages and checks the responses.
//!
//! Each page is fetched on its own connection. Its request is built once and reused for every
//! probe. A connection is closed as soon as the verdict is known.

mod body;
mod chunked;
mod http1;
mod http2;

use std::io;
use std::net::SocketAddr;

use leasehold_model::{HttpCheck, HttpVersion, SecretUrl, Url};
use tokio::io::{AsyncRead, AsyncWrite};

use super::tls::Tls;
use super::{CheckError, Target, is_local, tcp};

const USER_AGENT: &str = "leasehold";

/// What is wrong with a page.
#[derive(Debug, thiserror::Error)]
#[error("{server}{path}: {fault}")]
pub struct HttpError {
    pub server: SocketAddr,
    pub path: SecretUrl,
    pub fault: HttpFault,
}

#[derive(Debug, thiserror::Error)]
pub enum HttpFault {
    #[error("unexpected HTTP status {0}")]
    Status(u16),
    #[error("the body's digest {0} differs from the configured digest")]
    Digest(String),
    #[error("the body does not match the regex")]
    NoMatch,
    #[error("the body matches the regex, but must not match")]
    Match,
    #[error("the body is longer than {} bytes, the limit for matching a regex", body::BODY_LIMIT)]
    BodyTooLong,
    #[error("the response header is longer than {} bytes or 100 lines", http1::HEADER_LIMIT)]
    HeaderTooLong,
    #[error("the response is not HTTP")]
    Malformed,
    #[error("the connection closed before the response was complete")]
    Truncated,
    #[error("the connection failed: {0}")]
    Broken(#[from] io::Error),
    #[error("HTTP/2 failed: {0}")]
    Http2(h2::Error),
}

impl From<h2::Error> for HttpFault {
    fn from(error: h2::Error) -> Self {
        if !error.is_io() {
            return Self::Http2(error);
        }
        match error.into_io() {
            Some(error) => Self::Broken(error),
            None => Self::Truncated,
        }
    }
}

#[derive(Debug)]
pub(super) struct Pages {
    pages: Vec<Page>,
    tls: Option<Tls>,
}

/// One page of a check, with its prebuilt request.
#[derive(Debug)]
struct Page {
    path: SecretUrl,
    /// The host name sent to the server; `None`: the server's address.
    virtualhost: Option<String>,
    /// The prebuilt request, or why it could not be built.
    request: Result<Request, String>,
    /// Ranges of good status codes; empty: 200 to 299.
    status: Vec<(u16, u16)>,
    body: body::Requirements,
}

#[derive(Debug)]
enum Request {
    Http1(Box<[u8]>),
    Http2(http::Uri),
}

impl Pages {
    /// An invalid page does not fail here. Instead, each probe reports the page's error.
    pub(super) fn new(check: &HttpCheck, address: SocketAddr, virtualhost: Option<&str>) -> Self {
        let tls = check.tls.as_ref().map(|tls| Tls::new(tls, check.version));
        let page = |url: &Url| Page::new(url, check, address, virtualhost);
        Self { pages: check.urls.iter().map(page).collect(), tls }
    }

    pub(super) async fn probe(&self, target: &Target) -> Result<(), CheckError> {
        for page in &self.pages {
            let request = page.request.as_ref().map_err(|reason| {
                let reason = io::Error::new(io::ErrorKind::InvalidInput, reason.clone());
                CheckError::Unknown(target.address, reason)
            })?;
            let Some(tls) = &self.tls else {
                let stream = tcp::connect(target).await?;
                target.within(page.fetch(target, request, stream)).await?;
                continue;
            };
            let stream = tls.connect(target, page.virtualhost.as_deref()).await?;
            target.within(page.fetch(target, request, stream)).await?;
        }
        Ok(())
    }
}

impl Page {
    fn new(url: &Url, check: &HttpCheck, address: SocketAddr, virtualhost: Option<&str>) -> Self {
        let virtualhost = url.virtualhost.as_deref().or(virtualhost);
        let (body, fault) = match body::Requirements::new(url) {
            Ok(body) => (body, None),
            Err(error) => (
                body::Requirements::default(),
                Some(format!(
                    "the regex for {} is invalid: {error}",
                    SecretUrl::from(url.path.as_str())
                )),
            ),
        };
        let request = Request::new(url, check, address, virtualhost);
        Self {
            path: url.path.as_str().into(),
            virtualhost: virtualhost.map(str::to_owned),
            request: fault.map_or(request, Err),
            status: url.status_code.clone(),
            body,
        }
    }

    async fn fetch<S: AsyncRead + AsyncWrite + Unpin>(
        &self,
        target: &Target,
        request: &Request,
        mut stream: S,
    ) -> Result<(), CheckError> {
        let answer = match request {
            Request::Http1(request) => http1::exchange(&mut stream, request, self).await,
            Request::Http2(uri) => http2::exchange(stream, uri, self).await,
        };
        answer.map_err(|fault| self.failed(target, fault))
    }

    fn check_status(&self, status: u16) -> Result<(), HttpFault> {
        let good = match self.status.as_slice() {
            [] => (200..300).contains(&status),
            some => some.iter().any(|(first, last)| (*first..=*last).contains(&status)),
        };
        if good { Ok(()) } else { Err(HttpFault::Status(status)) }
    }

    fn failed(&self, target: &Target, fault: HttpFault) -> CheckError {
        let wrong =
            |fault| HttpError { server: target.address, path: self.path.clone(), fault }.into();
        let HttpFault::Broken(error) = fault else { return wrong(fault) };
        if is_local(&error) {
            CheckError::Unknown(target.address, error)
        } else {
            wrong(HttpFault::Broken(error))
        }
    }
}

impl Request {
    fn new(
        url: &Url,
        check: &HttpCheck,
        address: SocketAddr,
        virtualhost: Option<&str>,
    ) -> Result<Self, String> {
        let path = &url.path;
        let shown = SecretUrl::from(path.as_str());
        // `SocketAddr` would print a link-local address's zone, which only has local meaning.
        let host = virtualhost.map_or_else(
            || match address {
                SocketAddr::V4(address) => address.to_string(),
                SocketAddr::V6(address) => format!("[{}]:{}", address.ip(), address.port()),
            },
            str::to_owned,
        );
        let odd = |text: &str| text.bytes().any(|byte| byte <= b' ' || byte == 0x7f);
        if path.is_empty() || odd(path) {
            return Err(format!("invalid URL path {shown:?}; write spaces as %20"));
        }
        if odd(&host) {
            return Err(format!(
                "invalid virtual host {host:?}: it contains a space or control character"
            ));
        }
        let (version, close) = match check.version {
            HttpVersion::Http10 => ("1.0", ""),
            HttpVersion::Http10Close => ("1.0", "Connection: close\r\n"),
            HttpVersion::Http11 => ("1.1", "Connection: close\r\n"),
            HttpVersion::Http2 => {
                let uri = http::Uri::builder()
                    .scheme(if check.tls.is_some() { "https" } else { "http" })
                    .authority(host)
                    .path_and_query(path);
                let odd = |error| format!("cannot build an HTTP/2 request for {shown}: {error}");
                return uri.build().map(Self::Http2).map_err(odd);
            }
        };
        let request = format!(
            "GET {path} HTTP/{version}\r\nHost: {host}\r\nUser-Agent: {USER_AGENT}\r\n{close}\r\n"
        );
        Ok(Self::Http1(request.into_bytes().into()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn asked(version: HttpVersion, address: &str, virtualhost: Option<&str>) -> String {
        let check = HttpCheck { version, ..HttpCheck::default() };
        let url = Url { path: "/x?y".to_owned(), ..Url::default() };
        let address = address.parse().expect("an address");
        match Request::new(&url, &check, address, virtualhost).expect("it can be asked") {
            Request::Http1(request) => String::from_utf8(request.into()).expect("text"),
            Request::Http2(uri) => uri.to_string(),
        }
    }

    #[test]
    fn a_server_without_a_virtual_host_is_called_by_its_address() {
        let host = |address, virtualhost| {
            let request = asked(HttpVersion::Http11, address, virtualhost);
            request.lines().nth(1).expect("Host").to_owned()
        };
        assert_eq!(host("192.0.2.1:80", None), "Host: 192.0.2.1:80");
        assert_eq!(host("[2001:db8::1]:80", None), "Host: [2001:db8::1]:80");
        assert_eq!(host("[fe80::1%3]:80", None), "Host: [fe80::1]:80", "the zone is ours");
        assert_eq!(host("[fe80::1%3]:80", Some("a.example")), "Host: a.example");
        let two = asked(HttpVersion::Http2, "[fe80::1%3]:80", None);
        assert_eq!(two, "http://[fe80::1]:80/x?y");
    }
}
