//! The server side of TLS. tonic's own acceptor can't change its certificate while it runs.

use std::io;
use std::sync::Arc;

use futures::{Stream, StreamExt};
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use rustls::server::WebPkiClientVerifier;
use rustls::{RootCertStore, ServerConfig};
use tokio::io::{AsyncRead, AsyncWrite};
use tokio_rustls::TlsAcceptor;
use tokio_rustls::server::TlsStream;

use super::Identity;
use super::tls::{HANDSHAKE_TIMEOUT, provider};

impl Identity {
    /// Yields the `connections` that complete a handshake with the node's current certificate. The
    /// caller limits their number.
    ///
    /// A client certificate is optional. If a caller presents one, this cluster's CA must have signed
    /// it. [`super::Authenticator`] decides whether the caller is admitted.
    pub fn accept_tls<C: AsyncRead + AsyncWrite + Unpin + Send + 'static>(
        self: Arc<Self>,
        connections: impl Stream<Item = io::Result<C>>,
    ) -> impl Stream<Item = io::Result<TlsStream<C>>> {
        let handshakes = connections.map(move |connection| {
            let acceptor = self.certificate().acceptor.clone();
            tokio::spawn(async move {
                tokio::time::timeout(HANDSHAKE_TIMEOUT, acceptor.accept(connection?)).await?
            })
        });
        handshakes.buffer_unordered(usize::MAX).filter_map(|handshake| async {
            let failed = |error: &io::Error| tracing::debug!(%error, "a TLS handshake failed");
            handshake.ok()?.inspect_err(failed).ok().map(Ok)
        })
    }
}

pub(super) fn new(
    certificate_pem: &str,
    key_pem: &str,
    ca_pem: &str,
) -> Result<TlsAcceptor, Box<dyn std::error::Error>> {
    let provider = Arc::new(provider());
    // Send the CA's certificate too, because a joining node knows only that certificate's hash.
    let mut chain = vec![CertificateDer::from_pem_slice(certificate_pem.as_bytes())?];
    let mut roots = RootCertStore::empty();
    for ca in CertificateDer::pem_slice_iter(ca_pem.as_bytes()) {
        let ca = ca?;
        roots.add(ca.clone())?;
        chain.push(ca);
    }
    let verifier = WebPkiClientVerifier::builder_with_provider(roots.into(), provider.clone());
    let mut config = ServerConfig::builder_with_provider(provider)
        .with_safe_default_protocol_versions()?
        .with_client_cert_verifier(verifier.allow_unauthenticated().build()?)
        .with_single_cert(chain, PrivateKeyDer::from_pem_slice(key_pem.as_bytes())?)?;
    config.alpn_protocols = vec![b"h2".to_vec()];
    Ok(Arc::new(config).into())
}
