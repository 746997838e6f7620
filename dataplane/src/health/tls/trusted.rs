//! A verifier that also accepts a trusted self-signed certificate as the server's own.
//!
//! `openssl req -x509` marks its certificate as an authority's. OpenSSL lets a server use such a
//! certificate, and webpki does not. Whoever has its key could sign any other certificate anyway.

use std::io;
use std::sync::Arc;

use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::client::{WebPkiServerVerifier, verify_server_name};
use rustls::crypto::CryptoProvider;
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::server::ParsedCertificate;
use rustls::{CertificateError, DigitallySignedStruct, Error, RootCertStore, SignatureScheme};

#[derive(Debug)]
pub(super) struct TrustedCertificate {
    roots: Arc<RootCertStore>,
    chains: Arc<WebPkiServerVerifier>,
}

impl TrustedCertificate {
    pub(super) fn new(roots: RootCertStore, provider: Arc<CryptoProvider>) -> io::Result<Self> {
        let roots = Arc::new(roots);
        let chains = WebPkiServerVerifier::builder_with_provider(roots.clone(), provider).build();
        Ok(Self { roots, chains: chains.map_err(io::Error::other)? })
    }

    /// An authority that may sign only some names does not count.
    fn is_root(&self, certificate: &CertificateDer<'_>) -> bool {
        webpki::anchor_from_trusted_cert(certificate)
            .is_ok_and(|own| own.name_constraints.is_none() && self.roots.roots.contains(&own))
    }
}

impl ServerCertVerifier for TrustedCertificate {
    fn verify_server_cert(
        &self,
        own: &CertificateDer<'_>,
        others: &[CertificateDer<'_>],
        name: &ServerName<'_>,
        ocsp: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        match self.chains.verify_server_cert(own, others, name, ocsp, now) {
            // webpki has checked the dates before it finds this, but not the key's usage.
            Err(Error::InvalidCertificate(CertificateError::Other(other)))
                if matches!(other.0.downcast_ref(), Some(webpki::Error::CaUsedAsEndEntity)) =>
            {
                if !self.is_root(own) {
                    let is_self_signed = webpki::EndEntityCert::try_from(own)
                        .is_ok_and(|parsed| parsed.issuer() == parsed.subject());
                    return Err(match is_self_signed {
                        true => CertificateError::UnknownIssuer.into(),
                        false => CertificateError::InvalidPurpose.into(),
                    });
                }
                verify_server_name(&ParsedCertificate::try_from(own)?, name)?;
                Ok(ServerCertVerified::assertion())
            }
            verified => verified,
        }
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        self.chains.verify_tls12_signature(message, certificate, signature)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        self.chains.verify_tls13_signature(message, certificate, signature)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.chains.supported_verify_schemes()
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use rcgen::{BasicConstraints, CertificateParams, IsCa, KeyPair, date_time_ymd};

    use super::*;

    fn authority() -> CertificateDer<'static> {
        let mut settings = CertificateParams::new(["nas".to_owned()]).expect("a name");
        settings.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        settings.not_after = date_time_ymd(2030, 1, 1);
        settings.self_signed(&KeyPair::generate().expect("a key")).expect("signed").der().clone()
    }

    #[test]
    #[expect(deprecated, reason = "the product's provider")]
    fn a_self_signed_authority_needs_trust_its_name_and_its_dates() {
        let (trusted, mut roots) = (authority(), RootCertStore::empty());
        roots.add(trusted.clone()).expect("an authority");
        let provider = rustls::crypto::ring::default_provider().into();
        let verifier = TrustedCertificate::new(roots, provider).expect("a verifier");
        let verify = |certificate, name: &'static str, year: u64| {
            let now = UnixTime::since_unix_epoch(Duration::from_secs((year - 1970) * 31_557_600));
            let name = name.try_into().expect("a name");
            format!("{:?}", verifier.verify_server_cert(certificate, &[], &name, &[], now))
        };
        let stranger = authority();
        assert!(verify(&trusted, "nas", 2027).starts_with("Ok"));
        assert!(verify(&trusted, "other", 2027).contains("NotValidForName"));
        assert!(verify(&trusted, "nas", 2031).contains("Expired"));
        assert!(verify(&stranger, "nas", 2027).contains("UnknownIssuer"));
    }
}
