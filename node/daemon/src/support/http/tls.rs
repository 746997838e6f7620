//! The TLS handshake of the daemon's clients. No error quotes the server's name, into which some
//! services put a token.

use std::io;

use anyhow::anyhow;
use leasehold_dataplane::health::tls_connector;
use leasehold_model::Trust;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::sync::Mutex;
use tokio::task::spawn_blocking;
use tokio_rustls::TlsConnector;
use tokio_rustls::client::TlsStream;
use tokio_rustls::rustls::{self, CertificateError};

use super::Client;

/// The system's trusted certificates. They are read again after a refusal, since the operator may add one.
static SYSTEM: Mutex<Option<TlsConnector>> = Mutex::const_new(None);

impl Client {
    pub(crate) async fn encrypt<S: AsyncRead + AsyncWrite + Unpin>(
        &self,
        host: &str,
        stream: S,
    ) -> anyhow::Result<TlsStream<S>> {
        let name = host.to_owned().try_into()?;
        let error = match self.connector().await?.connect(name, stream).await {
            Ok(stream) => return Ok(stream),
            Err(error) => error,
        };
        let Some(rustls::Error::InvalidCertificate(why)) =
            error.get_ref().and_then(|inner| inner.downcast_ref())
        else {
            return Err(error.into());
        };
        SYSTEM.lock().await.take();
        Err(anyhow!("invalid peer certificate: {}", self.explain(why)))
    }

    async fn connector(&self) -> io::Result<TlsConnector> {
        let load = async |trust| spawn_blocking(move || tls_connector(trust)).await?;
        if let Some(path) = &self.ca_file {
            return load(Trust::File(path.display().to_string())).await;
        }
        let mut known = SYSTEM.lock().await;
        match &*known {
            Some(connector) => Ok(connector.clone()),
            None => Ok(known.insert(load(Trust::System).await?).clone()),
        }
    }

    #[expect(clippy::wildcard_enum_match_arm, reason = "rustls may add more error variants")]
    fn explain(&self, why: &CertificateError) -> String {
        let store =
            if self.ca_file.is_some() { "ca_file" } else { "the system's trusted certificates" };
        match why {
            CertificateError::UnknownIssuer | CertificateError::BadSignature => format!(
                "its issuer is not trusted; add the issuer, or a self-signed certificate itself, \
                 to {store}"
            ),
            CertificateError::NotValidForName | CertificateError::NotValidForNameContext { .. } => {
                "its subjectAltName lacks the server's name; for a self-signed certificate, give \
                 `openssl req` the option `-addext subjectAltName=DNS:NAME`, or `IP:ADDRESS`"
                    .to_owned()
            }
            CertificateError::InvalidPurpose => {
                "it is an authority's; unless it is self-signed, a server's certificate needs \
                 `basicConstraints=CA:FALSE`"
                    .to_owned()
            }
            other => other.to_string(),
        }
    }
}
