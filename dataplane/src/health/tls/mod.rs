//! TLS connections to real servers, with specific errors. Checks with the same trust settings share
//! one client config.
//!
//! If the check accepts any certificate, sessions are resumed to make handshakes cheap. If the
//! check verifies the certificate, every handshake is a full handshake. A resumed session shows no
//! certificate, so an expired certificate would go unnoticed while the ticket is valid.
//!
//! rustls supports only modern TLS. If its handshake fails and the check accepts any certificate,
//! [`legacy`] retries with OpenSSL.

mod any;
mod client_certificate;
mod legacy;
mod sessions;
mod sys;
mod trusted;

use std::io;
use std::net::SocketAddr;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, OnceLock, PoisonError, Weak};

use leasehold_model::{HttpVersion, Sni, TlsCheck, Trust};
use rustls::client::danger::ServerCertVerifier;
use rustls::client::{ClientConfig, Resumption};
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, ServerName};
use rustls::{AlertDescription, CertificateError, RootCertStore};
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::TcpStream;
use tokio_rustls::TlsConnector;

use super::{CheckError, Target, is_local, tcp};

/// Why the TLS handshake failed, or the certificate was rejected.
#[derive(Debug, thiserror::Error)]
pub enum TlsFault {
    #[error("the certificate expired {0} s ago")]
    Expired(u64),
    #[error("the certificate is not valid yet: it becomes valid in {0} s")]
    NotYetValid(u64),
    #[error("the certificate is not valid for {0}")]
    WrongName(String),
    #[error("the certificate is signed by an unknown issuer")]
    UnknownIssuer,
    #[error("the server does not support HTTP/2 over TLS")]
    NoHttp2,
    #[error("the connection was interrupted: {0}")]
    Broken(io::Error),
    #[error("the handshake failed: {0}")]
    Handshake(&'static str),
    #[error(transparent)]
    Other(rustls::Error),
}

/// A TLS connection of either rustls or OpenSSL.
pub(super) trait Stream: AsyncRead + AsyncWrite + Unpin + Send {}
impl<S: AsyncRead + AsyncWrite + Unpin + Send> Stream for S {}

/// The TLS client of one check.
#[derive(Debug)]
pub(super) struct Tls {
    key: Key,
    sni: Sni,
    settings: OnceLock<Settings>,
    /// The last handshake succeeded with OpenSSL, so the next handshake uses OpenSSL directly.
    is_legacy: AtomicBool,
}

#[derive(Debug)]
struct Settings {
    config: Arc<ClientConfig>,
    /// Keeps the shared config alive, so that other checks can reuse it.
    _shared: Arc<ClientConfig>,
}

/// Checks with equal keys share a client config.
#[derive(Clone, Debug, PartialEq, Eq)]
struct Key {
    trust: Trust,
    http2: bool,
    /// Whether the server name is sent in the handshake (SNI).
    sends_name: bool,
    client: Option<client_certificate::Files>,
}

impl Tls {
    pub(super) fn new(check: &TlsCheck, version: HttpVersion) -> Self {
        let http2 = version == HttpVersion::Http2;
        let client =
            check.client_certificate.clone().map(|certificate| client_certificate::Files {
                key: check.client_key.clone().unwrap_or_else(|| certificate.clone()),
                certificate,
            });
        let key =
            Key { trust: check.trust.clone(), http2, sends_name: check.sni != Sni::Off, client };
        Self { key, sni: check.sni.clone(), settings: OnceLock::new(), is_legacy: false.into() }
    }

    /// Connecting and the handshake each have the check's timeout.
    pub(super) async fn connect(
        &self,
        target: &Target,
        virtualhost: Option<&str>,
    ) -> Result<Box<dyn Stream>, CheckError> {
        let name = self.name(target.address, virtualhost);
        if !self.is_legacy.swap(false, Ordering::Relaxed) {
            match self.handshake(target, tcp::connect(target).await?, &name).await {
                Err(CheckError::Tls(_, TlsFault::Other(_) | TlsFault::Broken(_)))
                    if self.key.trust == Trust::Any && self.key.client.is_none() => {}
                done => return done,
            }
        }
        let stream = tcp::connect(target).await?;
        let step = legacy::handshake(target.address, stream, &name, self.key.http2);
        let stream = target.within(step).await?;
        self.is_legacy.store(true, Ordering::Relaxed);
        Ok(stream)
    }

    async fn handshake(
        &self,
        target: &Target,
        stream: TcpStream,
        name: &ServerName<'static>,
    ) -> Result<Box<dyn Stream>, CheckError> {
        let config = self.config().map_err(|error| CheckError::Unknown(target.address, error))?;
        let connector = TlsConnector::from(config.clone());
        let step = async {
            let stream = connector.connect(name.clone(), stream).await;
            stream.map_err(|error| failed(target.address, name, error))
        };
        let stream = target.within(step).await?;
        if self.key.http2 && stream.get_ref().1.alpn_protocol() != Some(HTTP2) {
            return Err(CheckError::Tls(target.address, TlsFault::NoHttp2));
        }
        Ok(Box::new(stream))
    }

    /// The name that the certificate must match: the SNI name, else the virtual host, else the
    /// address.
    fn name(&self, address: SocketAddr, virtualhost: Option<&str>) -> ServerName<'static> {
        let name = match (&self.sni, &self.key.trust) {
            (Sni::Name(name), Trust::Any | Trust::System | Trust::File(_)) => Some(name.as_str()),
            (Sni::Virtualhost, Trust::Any | Trust::System | Trust::File(_))
            | (Sni::Off, Trust::System | Trust::File(_)) => virtualhost.map(without_port),
            (Sni::Off, Trust::Any) => None,
        };
        let name = name.and_then(|name| ServerName::try_from(name.to_owned()).ok());
        name.unwrap_or_else(|| address.ip().into())
    }

    /// Builds the config on first use, and retries after a failure: the CA file may appear later.
    fn config(&self) -> io::Result<&Arc<ClientConfig>> {
        if let Some(settings) = self.settings.get() {
            return Ok(&settings.config);
        }
        let shared = shared(&self.key)?;
        let config = match &self.key.trust {
            // The verifier and the algorithms use the most memory, and they stay shared.
            Trust::Any => {
                let mut own = ClientConfig::clone(&shared);
                own.resumption = Resumption::store(Arc::new(sessions::Sessions::default()));
                Arc::new(own)
            }
            Trust::System | Trust::File(_) => shared.clone(),
        };
        Ok(&self.settings.get_or_init(|| Settings { config, _shared: shared }).config)
    }
}

const HTTP2: &[u8] = b"h2";

/// Strips the port from a virtual host, and the brackets from an IPv6 address.
fn without_port(host: &str) -> &str {
    if let Some((address, _)) = host.strip_prefix('[').and_then(|host| host.split_once(']')) {
        return address;
    }
    match host.split_once(':') {
        Some((name, port)) if port.bytes().all(|byte| byte.is_ascii_digit()) => name,
        Some(_) | None => host,
    }
}

/// The client configs that checks currently use.
static SHARED: Mutex<Vec<(Key, Weak<ClientConfig>)>> = Mutex::new(Vec::new());

/// The shared config for `key`. It lives as long as a check uses it.
fn shared(key: &Key) -> io::Result<Arc<ClientConfig>> {
    let mut shared = SHARED.lock().unwrap_or_else(PoisonError::into_inner);
    shared.retain(|(_, config)| config.strong_count() > 0);
    let found = shared.iter().find(|(known, _)| known == key);
    if let Some(config) = found.and_then(|(_, config)| config.upgrade()) {
        return Ok(config);
    }
    let config = Arc::new(build_config(key)?);
    shared.push((key.clone(), Arc::downgrade(&config)));
    Ok(config)
}

/// A client for HTTP/1 with the given `trust`. Reads files.
///
/// # Errors
/// If there are no CA certificates.
pub fn tls_connector(trust: Trust) -> io::Result<TlsConnector> {
    let key = Key { trust, http2: false, sends_name: true, client: None };
    Ok(Arc::new(build_config(&key)?).into())
}

fn build_config(key: &Key) -> io::Result<ClientConfig> {
    #[expect(
        deprecated,
        reason = "ring lacks only post-quantum algorithms; other providers compile C"
    )]
    let provider = Arc::new(rustls::crypto::ring::default_provider());
    let builder = ClientConfig::builder_with_provider(provider.clone())
        .with_safe_default_protocol_versions()
        .map_err(io::Error::other)?
        .dangerous();
    let roots = match &key.trust {
        Trust::Any => None,
        Trust::System => Some(system()?),
        Trust::File(path) => Some(file(path)?),
    };
    let verifier: Arc<dyn ServerCertVerifier> = match roots {
        None => Arc::new(any::AnyCertificate(provider.clone())),
        Some(roots) => Arc::new(trusted::TrustedCertificate::new(roots, provider.clone())?),
    };
    let mut config = builder.with_custom_certificate_verifier(verifier).with_no_client_auth();
    if let Some(files) = key.client.clone() {
        config.client_auth_cert_resolver =
            Arc::new(client_certificate::Resolver::new(files, provider)?);
    }
    config.resumption = Resumption::disabled();
    config.enable_sni = key.sends_name;
    if key.http2 {
        config.alpn_protocols = vec![HTTP2.to_vec()];
    }
    Ok(config)
}

/// The certificate authorities that this machine trusts.
fn system() -> io::Result<RootCertStore> {
    let found = rustls_native_certs::load_native_certs();
    let mut roots = RootCertStore::empty();
    // Skip certificates that rustls can't parse, and trust the rest.
    roots.add_parsable_certificates(found.certs);
    if roots.is_empty() {
        let why = found.errors.first().map_or_else(String::new, |error| format!(": {error}"));
        return Err(io::Error::other(format!(
            "no CA certificates found on this host{why}; install ca-certificates"
        )));
    }
    Ok(roots)
}

fn file(path: &str) -> io::Result<RootCertStore> {
    let unread = |error: rustls::pki_types::pem::Error| {
        io::Error::other(format!("cannot read CA certificates from {path}: {error}"))
    };
    let mut roots = RootCertStore::empty();
    for certificate in CertificateDer::pem_file_iter(path).map_err(unread)? {
        roots.add(certificate.map_err(unread)?).map_err(|error| {
            io::Error::other(format!("{path} contains an invalid CA certificate: {error}"))
        })?;
    }
    if roots.is_empty() {
        return Err(io::Error::other(format!("{path} contains no PEM certificate")));
    }
    Ok(roots)
}

fn failed(server: SocketAddr, name: &ServerName<'_>, error: io::Error) -> CheckError {
    if is_local(&error) {
        return CheckError::Unknown(server, error);
    }
    let fault = match error.downcast::<rustls::Error>() {
        Ok(rustls::Error::InvalidCertificate(why)) => certificate_fault(why, name),
        Ok(rustls::Error::AlertReceived(AlertDescription::NoApplicationProtocol)) => {
            TlsFault::NoHttp2
        }
        Ok(other) => TlsFault::Other(other),
        Err(error) => TlsFault::Broken(error),
    };
    CheckError::Tls(server, fault)
}

#[expect(clippy::wildcard_enum_match_arm, reason = "rustls may add more error variants")]
fn certificate_fault(why: CertificateError, name: &ServerName<'_>) -> TlsFault {
    match why {
        CertificateError::Expired => TlsFault::Expired(0),
        CertificateError::ExpiredContext { time, not_after } => {
            TlsFault::Expired(time.as_secs().saturating_sub(not_after.as_secs()))
        }
        CertificateError::NotValidYet => TlsFault::NotYetValid(0),
        CertificateError::NotValidYetContext { time, not_before } => {
            TlsFault::NotYetValid(not_before.as_secs().saturating_sub(time.as_secs()))
        }
        CertificateError::NotValidForName | CertificateError::NotValidForNameContext { .. } => {
            TlsFault::WrongName(name.to_str().into_owned())
        }
        CertificateError::UnknownIssuer => TlsFault::UnknownIssuer,
        other => TlsFault::Other(other.into()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn tls(trust: Trust, sni: Sni, version: HttpVersion) -> Tls {
        Tls::new(&TlsCheck { sni, trust, ..TlsCheck::default() }, version)
    }

    #[test]
    #[ignore = "needs CA certificates"]
    fn checks_with_the_same_trust_share_a_client_config() {
        let pem = tempfile::NamedTempFile::new().expect("a file");
        let authority = rcgen::generate_simple_self_signed(["ca".to_owned()]).expect("signed");
        std::fs::write(pem.path(), authority.cert.pem()).expect("a file");
        let file = Trust::File(pem.path().display().to_string());
        let setting = |trust: &Trust, sni, version| {
            let tls = tls(trust.clone(), sni, version);
            tls.config().expect("made").clone()
        };
        for trust in [file, Trust::System] {
            let base = setting(&trust, Sni::Virtualhost, HttpVersion::Http11);
            let named = Sni::Name("a".to_owned());
            assert!(Arc::ptr_eq(&base, &setting(&trust, named, HttpVersion::Http10)));
            assert!(!Arc::ptr_eq(&base, &setting(&trust, Sni::Virtualhost, HttpVersion::Http2)));
            assert!(!Arc::ptr_eq(&base, &setting(&trust, Sni::Off, HttpVersion::Http11)));
            assert!(!Arc::ptr_eq(&base, &setting(&Trust::Any, Sni::Off, HttpVersion::Http11)));
        }
        let any = || tls(Trust::Any, Sni::Off, HttpVersion::Http11);
        let (first, second) = (any(), any());
        let (first, second) = (first.config().expect("made"), second.config().expect("made"));
        assert!(!Arc::ptr_eq(first, second), "each has its own sessions");
        assert!(Arc::ptr_eq(first.crypto_provider(), second.crypto_provider()));
        assert!(size_of::<ClientConfig>() <= 512, "{}", size_of::<ClientConfig>());
    }

    #[test]
    fn the_server_name_is_the_sni_else_the_virtual_host_else_the_address() {
        let address: SocketAddr = ([192, 0, 2, 1], 443).into();
        let name = |trust, sni, host| {
            let name = tls(trust, sni, HttpVersion::Http11).name(address, host);
            name.to_str().into_owned()
        };
        let named = || Sni::Name("sni.example.com".to_owned());
        let host = Some("www.example.com:8443");
        for trust in [Trust::System, Trust::File("ca.pem".to_owned())] {
            assert_eq!(name(trust.clone(), named(), host), "sni.example.com");
            assert_eq!(name(trust.clone(), Sni::Virtualhost, host), "www.example.com");
            assert_eq!(name(trust.clone(), Sni::Off, host), "www.example.com");
            assert_eq!(name(trust, Sni::Off, None), "192.0.2.1");
        }
        assert_eq!(name(Trust::Any, Sni::Off, host), "192.0.2.1");
        assert_eq!(name(Trust::Any, Sni::Virtualhost, host), "www.example.com");
        assert_eq!(name(Trust::Any, Sni::Virtualhost, Some("[2001:db8::1]:443")), "2001:db8::1");
        assert_eq!(name(Trust::Any, Sni::Virtualhost, Some("no name")), "192.0.2.1");
    }
}
