//! Runs health checks on real servers: keepalived's network checkers.
//!
//! A [`Prober`] is created once per check, and holds the state that its probes share. The pure
//! [`crate::checker`] decides what a failure means. The modules are listed by rank, as explained in
//! `lib.rs`.

mod http;

mod dns;
mod ping;
mod smtp;
mod tls;
mod udp;

mod datagram;
mod tcp;

mod shortage;

mod second_opinion;

mod awake;
mod in_use;
mod overlap;

use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use leasehold_dataplane_core::capacity::Lack;
use leasehold_model::{Check, CheckKind, FileCheck, MiscCheck, Source};

use crate::connections::usage::is_lack_of_descriptors;
use crate::sockets::sources::Sources;
use overlap::Overlap;

pub use dns::DnsError;
pub use http::{HttpError, HttpFault};
pub use ping::ping_host;
pub use second_opinion::give_second_opinions;
pub use shortage::{excuse_program, lack_of_program};
pub use smtp::SmtpError;
pub use tls::{TlsFault, tls_connector};
pub use udp::UdpError;

/// Why a real server failed a check, or could not be probed.
#[derive(Debug, thiserror::Error)]
pub enum CheckError {
    /// The probe failed locally: no verdict about the real server.
    #[error("cannot check {0} because of a local error: {1}")]
    Unknown(SocketAddr, io::Error),
    /// No verdict either: the server may well work.
    #[error("cannot check {0} because {1}")]
    Shortage(SocketAddr, Lack),
    #[error("cannot connect to {0}: {1}")]
    Connect(SocketAddr, io::Error),
    #[error("no response from {0} within {1:?}")]
    Timeout(SocketAddr, Duration),
    #[error("TLS connection to {0} failed: {1}")]
    Tls(SocketAddr, TlsFault),
    #[error(transparent)]
    Http(#[from] http::HttpError),
    #[error(transparent)]
    Smtp(#[from] smtp::SmtpError),
    #[error(transparent)]
    Dns(#[from] dns::DnsError),
    #[error(transparent)]
    Udp(#[from] udp::UdpError),
}

impl CheckError {
    /// Whether the error is a verdict on the real server, not a local failure.
    #[must_use]
    pub fn is_verdict(&self) -> bool {
        !matches!(self, Self::Unknown(..) | Self::Shortage(..))
    }

    /// Whether this host has lacked a conntrack entry, a source port or a descriptor for the probe.
    #[must_use]
    pub fn is_shortage(&self) -> bool {
        matches!(self, Self::Shortage(..))
            || matches!(self, Self::Unknown(_, error) if is_lack_of_descriptors(error))
    }

    /// Whether the server's program has answered, but with an error or a wrong page.
    #[must_use]
    pub fn is_error_reply(&self) -> bool {
        use HttpFault::{Digest, Match, NoMatch, Status};
        matches!(
            self,
            Self::Http(HttpError { fault: Status(_) | Digest(_) | NoMatch | Match, .. })
                | Self::Dns(DnsError::Code(..))
        )
    }

    /// Whether the error shows that the probed host has sent something.
    fn is_answer(&self) -> bool {
        match self {
            Self::Connect(_, error) => error.kind() == io::ErrorKind::ConnectionRefused,
            Self::Dns(error) => matches!(error, DnsError::Code(..)),
            Self::Udp(_) => true,
            // The handshake decides.
            Self::Tls(..) | Self::Http(_) | Self::Smtp(_) => false,
            Self::Unknown(..) | Self::Shortage(..) | Self::Timeout(..) => false,
        }
    }
}

/// A check that runs a program or reads a file instead of using the network.
#[derive(Clone, Copy, Debug)]
pub enum LocalCheck<'a> {
    Program(&'a MiscCheck),
    File(&'a FileCheck),
}

/// One check of one real server, prepared for repeated probes.
#[derive(Debug)]
pub struct Prober {
    target: Target,
    protocol: Protocol,
    /// The probes go to the real server's own host.
    is_direct: bool,
}

#[derive(Debug)]
enum Protocol {
    Tcp,
    Http(http::Client),
    Smtp(smtp::Hosts),
    Dns(dns::Lookup),
    Udp(udp::Exchange),
    Ping,
}

impl Prober {
    /// `virtualhost` is the host name for pages that do not set their own.
    ///
    /// # Errors
    /// For checks that do not use the network.
    pub fn new<'a>(
        check: &'a Check,
        real: SocketAddr,
        virtualhost: Option<&str>,
    ) -> Result<Self, LocalCheck<'a>> {
        let address = check.connect.unwrap_or(real);
        let protocol = match &check.kind {
            CheckKind::Tcp => Protocol::Tcp,
            CheckKind::Http(kind) => Protocol::Http(http::Client::new(kind, virtualhost)),
            CheckKind::Smtp(kind) => Protocol::Smtp(smtp::Hosts::new(kind)),
            CheckKind::Dns(kind) => Protocol::Dns(dns::Lookup::new(kind)),
            CheckKind::Udp(kind) => Protocol::Udp(udp::Exchange::new(kind)),
            CheckKind::Ping => Protocol::Ping,
            CheckKind::Misc(kind) => return Err(LocalCheck::Program(kind)),
            CheckKind::File(kind) => return Err(LocalCheck::File(kind)),
        };
        let target = Target {
            address,
            source: check.source.clone(),
            sources: Sources::default(),
            limit: Duration::from_millis(u64::from(check.connect_timeout_ms)),
            overlap: Overlap::of(check),
            has_answered: Arc::default(),
        };
        Ok(Self { target, protocol, is_direct: address.ip() == real.ip() })
    }

    /// Keeps probes from using the VIPs in `sources` as their source address.
    #[must_use]
    pub fn with_sources(mut self, sources: &Sources) -> Self {
        self.target.sources = sources.clone();
        self
    }

    /// Probes once. As in keepalived, `connect_timeout` applies separately to each connect and each
    /// reply. A pause of this machine uses up at most an eighth of that timeout.
    ///
    /// # Errors
    /// If the reply is wrong or late; an error that is no [verdict](CheckError::is_verdict) if the
    /// probe failed locally.
    pub async fn probe(&self) -> Result<(), CheckError> {
        let target = &self.target;
        target.has_answered.store(false, Relaxed);
        // Boxed, so that a TCP check does not need the memory for the other protocols' buffers.
        let result = match &self.protocol {
            Protocol::Tcp => tcp::probe(target).await,
            Protocol::Http(http) => Box::pin(tcp::watched(target, http.probe(target))).await,
            Protocol::Smtp(hosts) => Box::pin(hosts.probe(target)).await,
            Protocol::Dns(lookup) => Box::pin(lookup.probe(target)).await,
            Protocol::Udp(exchange) => Box::pin(exchange.probe(target)).await,
            Protocol::Ping => Box::pin(ping::probe(target)).await,
        };
        let is_answer = match &result {
            // A UDP check may pass without a reply.
            Ok(()) => !matches!(self.protocol, Protocol::Udp(_)),
            Err(error) => error.is_answer(),
        };
        target.has_answered.fetch_or(is_answer, Relaxed);
        result
    }

    /// Whether the real server's host sent anything during the last probe, even if the probe failed.
    #[must_use]
    pub fn has_answered(&self) -> bool {
        self.is_direct && self.target.has_answered.load(Relaxed)
    }
}

/// A probe's destination, its source, and the timeout of each step.
#[derive(Clone, Debug)]
struct Target {
    address: SocketAddr,
    source: Source,
    sources: Sources,
    limit: Duration,
    overlap: Option<Overlap>,
    /// A handshake of the current probe has succeeded, or a reply has come.
    has_answered: Arc<AtomicBool>,
}

impl Target {
    /// A real server's host, for a probe that belongs to no check.
    fn of_host(address: SocketAddr, sources: &Sources, limit: Duration) -> Self {
        let (source, overlap, has_answered) = Default::default();
        Self { address, source, sources: sources.clone(), limit, overlap, has_answered }
    }

    fn handshake_limit(&self) -> Duration {
        self.overlap.map_or(self.limit, |overlap| overlap.handshake)
    }

    fn note_answer(&self) {
        self.has_answered.store(true, Relaxed);
    }

    /// Runs one step of the probe under the timeout.
    async fn within<T>(
        &self,
        step: impl Future<Output = Result<T, CheckError>>,
    ) -> Result<T, CheckError> {
        let late = Err(CheckError::Timeout(self.address, self.limit));
        awake::within(self.limit, step).await.unwrap_or(late)
    }

    /// Classifies any error before the first packet is sent as a local failure.
    fn unknown(&self, error: io::Error) -> CheckError {
        CheckError::Unknown(self.address, error)
    }

    /// Classifies an error during the probe as a local or a network failure.
    fn failed(&self, error: io::Error) -> CheckError {
        if is_local(&error) {
            CheckError::Unknown(self.address, error)
        } else {
            CheckError::Connect(self.address, error)
        }
    }
}

/// Whether the error has a local cause, and so says nothing about the real server.
fn is_local(error: &io::Error) -> bool {
    let lacks = [
        libc::EMFILE,
        libc::ENFILE,
        libc::ENOBUFS,
        libc::ENOMEM,
        libc::EADDRNOTAVAIL,
        libc::EPERM,
        libc::ENODEV,
    ];
    error.raw_os_error().is_some_and(|number| lacks.contains(&number))
}
