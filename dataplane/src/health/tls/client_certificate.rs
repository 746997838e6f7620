//! The certificate that a check presents to its server.

use std::io;
use std::sync::Arc;

use rustls::SignatureScheme;
use rustls::client::ResolvesClientCert;
use rustls::crypto::CryptoProvider;
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use rustls::sign::CertifiedKey;

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Files {
    pub(super) certificate: String,
    pub(super) key: String,
}

/// Reads the files at each full handshake, so that a renewed certificate needs no restart.
#[derive(Debug)]
pub(super) struct Resolver {
    files: Files,
    provider: Arc<CryptoProvider>,
    /// Used while the files do not match, as in the middle of a renewal.
    first: Arc<CertifiedKey>,
}

impl Resolver {
    pub(super) fn new(files: Files, provider: Arc<CryptoProvider>) -> io::Result<Self> {
        Ok(Self { first: files.read(&provider)?, files, provider })
    }
}

impl Files {
    fn read(&self, provider: &CryptoProvider) -> io::Result<Arc<CertifiedKey>> {
        let Self { certificate, key } = self;
        let chain = CertificateDer::pem_file_iter(certificate).and_then(Iterator::collect);
        let chain = chain
            .map_err(|error| io::Error::other(format!("cannot read {certificate}: {error}")))?;
        // The parser's message could quote the key.
        let private = PrivateKeyDer::from_pem_file(key)
            .map_err(|_| io::Error::other(format!("cannot read a private key from {key}")))?;
        let both = CertifiedKey::from_der(chain, private, provider);
        both.map(Arc::new).map_err(|error| {
            io::Error::other(format!("cannot use {certificate} with {key}: {error}"))
        })
    }
}

impl ResolvesClientCert for Resolver {
    fn resolve(&self, _: &[&[u8]], _: &[SignatureScheme]) -> Option<Arc<CertifiedKey>> {
        Some(self.files.read(&self.provider).unwrap_or_else(|_| self.first.clone()))
    }

    fn has_certs(&self) -> bool {
        true
    }
}
