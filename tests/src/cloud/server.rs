//! The HTTP and HTTPS server of the fake provider.

use std::collections::BTreeMap;
use std::io::{Read, Write};
use std::net::{IpAddr, TcpListener, TcpStream};
use std::os::fd::AsRawFd;
use std::sync::Arc;
use std::thread;

use anyhow::{Result, bail};
use leasehold_lab::Host;
use nix::sys::socket::{Shutdown, shutdown};
use percent_encoding::percent_decode_str;
use rustls::{ServerConfig, ServerConnection, StreamOwned};

use super::GATEWAY;

pub(super) struct Request {
    /// The index of the member that sent it.
    pub(super) director: usize,
    /// The method and the path, as in `GET /`.
    pub(super) target: String,
    /// The headers in lower case, and the parameters of the query or the form.
    fields: BTreeMap<String, String>,
    pub(super) body: String,
}

impl Request {
    pub(super) fn field(&self, name: &str) -> &str {
        self.fields.get(name).map_or("", String::as_str)
    }
}

pub(super) type Response = (u16, String);

/// Serves until it is dropped.
pub(super) struct Server(TcpListener);

/// The settings of a TLS server, and its self-signed certificate.
#[expect(deprecated, reason = "ring lacks only post-quantum algorithms")]
pub(super) fn tls() -> Result<(Arc<ServerConfig>, String)> {
    let issued = rcgen::generate_simple_self_signed([GATEWAY.to_owned()])?;
    let config =
        ServerConfig::builder_with_provider(rustls::crypto::ring::default_provider().into())
            .with_safe_default_protocol_versions()?
            .with_no_client_auth()
            .with_single_cert(vec![issued.cert.der().clone()], issued.signing_key.into())?;
    Ok((config.into(), issued.cert.pem()))
}

impl Server {
    /// If `answer` returns `None`, the connection stays silent until the client gives up.
    pub(super) fn start(
        host: &Host,
        tls: Option<Arc<ServerConfig>>,
        answer: impl Fn(&Request) -> Option<Response> + Clone + Send + 'static,
    ) -> Result<Self> {
        let listener =
            host.enter(|| TcpListener::bind((GATEWAY, if tls.is_some() { 443 } else { 80 })))??;
        let server = Self(listener.try_clone()?);
        let serve = move |stream: TcpStream, director| match tls {
            Some(tls) => {
                exchange(StreamOwned::new(ServerConnection::new(tls)?, stream), director, answer)
            }
            None => exchange(stream, director, answer),
        };
        thread::spawn(move || {
            while let Ok((stream, peer)) = listener.accept() {
                let (IpAddr::V4(peer), Ok(())) = (peer.ip(), stream.set_nodelay(true)) else {
                    continue;
                };
                let serve = serve.clone();
                thread::spawn(move || serve(stream, usize::from(peer.octets()[3]) - 1));
            }
        });
        Ok(server)
    }
}

impl Drop for Server {
    fn drop(&mut self) {
        let _ = shutdown(self.0.as_raw_fd(), Shutdown::Both);
    }
}

fn exchange(
    mut stream: impl Read + Write,
    director: usize,
    answer: impl Fn(&Request) -> Option<Response>,
) -> Result<()> {
    let (mut received, mut buffer) = (Vec::new(), [0; 4096]);
    loop {
        let length @ 1.. = stream.read(&mut buffer)? else { bail!("the client has left") };
        received.extend(&buffer[..length]);
        if let Some((status, body)) =
            parse(&received, director).and_then(|request| answer(&request))
        {
            let response =
                format!("HTTP/1.1 {status} -\r\nContent-Length: {}\r\n\r\n{body}", body.len());
            return Ok(stream.write_all(response.as_bytes())?);
        }
    }
}

/// `None` until the request is complete.
fn parse(received: &[u8], director: usize) -> Option<Request> {
    let mut headers = [httparse::EMPTY_HEADER; 16];
    let mut head = httparse::Request::new(&mut headers);
    let httparse::Status::Complete(start) = head.parse(received).ok()? else { return None };
    let text = |bytes| String::from_utf8_lossy(bytes).into_owned();
    let (body, (path, query)) =
        (text(&received[start..]), head.path?.split_once('?').unwrap_or((head.path?, "")));
    let pairs = query.split('&').chain(body.split('&')).filter_map(|pair| pair.split_once('='));
    let pairs = pairs.map(|(key, value)| {
        (key.to_owned(), percent_decode_str(value).decode_utf8_lossy().into_owned())
    });
    let fields = head
        .headers
        .iter()
        .map(|header| (header.name.to_lowercase(), text(header.value)))
        .chain(pairs)
        .collect();
    let request = Request { director, target: format!("{} {path}", head.method?), fields, body };
    (request.body.len() >= request.field("content-length").parse().unwrap_or(0)).then_some(request)
}
