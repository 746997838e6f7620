//! TLS through OpenSSL with its built-in defaults. This supports servers with
//! small RSA keys, CBC ciphers or no ECDHE. Certificates are not verified.

use std::net::SocketAddr;
use std::pin::Pin;
use std::sync::OnceLock;

use openssl::error::ErrorStack;
use openssl::ssl::{Ssl, SslContext, SslMethod, SslMode, SslOptions};
use rustls::pki_types::ServerName;
use tokio::net::TcpStream;
use tokio_openssl::SslStream;

use super::{CheckError, HTTP2, Stream, TlsFault, failed};

/// `SSL_OP_IGNORE_UNEXPECTED_EOF` of OpenSSL 3; the bit is unused in 1.1. Many servers close
/// without an alert, and HTTP detects a truncated response by itself.
const IGNORE_UNEXPECTED_EOF: SslOptions = SslOptions::from_bits_retain(1 << 7);

pub(super) async fn handshake(
    server: SocketAddr,
    stream: TcpStream,
    name: &ServerName<'_>,
    http2: bool,
) -> Result<Box<dyn Stream>, CheckError> {
    let mut stream = client(name, http2)
        .and_then(|ssl| SslStream::new(ssl, stream))
        .map_err(|error| CheckError::Unknown(server, error.into()))?;
    let fault = match Pin::new(&mut stream).connect().await.map_err(|error| error.into_io_error()) {
        Ok(()) if http2 && stream.ssl().selected_alpn_protocol() != Some(HTTP2) => {
            TlsFault::NoHttp2
        }
        Ok(()) => return Ok(Box::new(stream)),
        Err(Ok(broken)) => return Err(failed(server, name, broken)),
        Err(Err(error)) => {
            let reason = error.ssl_error().and_then(|stack| stack.errors().first()?.reason());
            TlsFault::Handshake(reason.unwrap_or("the server closed the connection"))
        }
    };
    Err(CheckError::Tls(server, fault))
}

fn client(name: &ServerName<'_>, http2: bool) -> Result<Ssl, ErrorStack> {
    let mut ssl = Ssl::new(context()?)?;
    if let ServerName::DnsName(name) = name {
        ssl.set_hostname(name.as_ref())?;
    }
    if http2 {
        ssl.set_alpn_protos(b"\x02h2")?;
    }
    Ok(ssl)
}

fn context() -> Result<&'static SslContext, ErrorStack> {
    static CONTEXT: OnceLock<SslContext> = OnceLock::new();
    if let Some(context) = CONTEXT.get() {
        return Ok(context);
    }
    super::sys::initialise_without_configuration()?;
    let mut builder = SslContext::builder(SslMethod::tls_client())?;
    builder.set_options(IGNORE_UNEXPECTED_EOF);
    // `AsyncWrite` may retry a write with a different buffer.
    builder.set_mode(SslMode::ACCEPT_MOVING_WRITE_BUFFER | SslMode::ENABLE_PARTIAL_WRITE);
    Ok(CONTEXT.get_or_init(|| builder.build()))
}
