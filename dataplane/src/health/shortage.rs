//! Keeps this host's own shortage from being blamed on a server.
//!
//! A SYN that finds no conntrack entry or no source port is dropped without an error, so its probe
//! times out like one of a dead server. Exempting the checks from conntrack would break them behind a
//! stateful firewall, and ignoring all timeouts would hide a server that dies meanwhile. So a probe that
//! fails without an answer, while the kernel drops new flows, gets a [second opinion](second_opinion).

use std::io;
use std::net::SocketAddr;
use std::time::Duration;

use leasehold_dataplane_core::capacity::Lack;
use leasehold_dataplane_core::health::PING_ROUND;
use leasehold_dataplane_core::health::wire::bare::{Answer, Question};
use leasehold_model::BootNanos;

use super::second_opinion::{self, Opinion, Query};
use super::{CheckError, Target, overlap};
use crate::connections::usage;
use crate::fence::boot_now;
use crate::sockets::sources::Sources;

/// A program that fails sooner has waited for no lost packet.
const WAIT_MIN: Duration = Duration::from_millis(400);

/// Makes a probe's [attempts](overlap::first). If a shortage may have made them fail, `review` decides.
pub(super) async fn reviewed<'a, T, A, R>(
    target: &'a Target,
    attempt: impl Fn() -> A,
    review: impl FnOnce(Doubt<'a>) -> R,
) -> Result<T, CheckError>
where
    A: Future<Output = Result<T, CheckError>>,
    R: Future<Output = Result<T, CheckError>>,
{
    let begun = boot_now();
    let error = match overlap::first(target, attempt).await {
        Ok(done) => return Ok(done),
        Err(error) => error,
    };
    // Boxed, because it is rarely needed.
    Box::pin(review(Doubt::of(target, begun, error)?)).await
}

/// A failure that a shortage may have caused.
pub(super) struct Doubt<'a> {
    target: &'a Target,
    lack: Lack,
    errno: Option<i32>,
}

impl<'a> Doubt<'a> {
    /// # Errors
    /// `error` itself, if no shortage explains it.
    fn of(target: &'a Target, begun: BootNanos, error: CheckError) -> Result<Self, CheckError> {
        let errno =
            if let CheckError::Unknown(_, cause) = &error { cause.raw_os_error() } else { None };
        // For a datagram that conntrack drops, the error is `EPERM`.
        let lack = if errno == Some(libc::EPERM) || matches!(error, CheckError::Timeout(..)) {
            usage::conntrack().lack_since(begun)
        } else if errno == Some(libc::EADDRNOTAVAIL) {
            Some(Lack::Ports)
        } else {
            error.is_shortage().then_some(Lack::Descriptors)
        };
        lack.map(|lack| Self { target, lack, errno }).ok_or(error)
    }

    /// The error of a probe that has no verdict.
    pub(super) fn shortage(&self) -> CheckError {
        CheckError::Shortage(self.target.address, self.lack)
    }

    /// Asks the server with a bare probe, and returns the datagram that it replies with, if any.
    pub(super) async fn ask(&self, question: Question) -> Result<Vec<u8>, CheckError> {
        let Target { address, source, sources, .. } = self.target;
        let mut server = *address;
        let mut limit = self.target.limit;
        match question {
            Question::Echo => server.set_port(0),
            Question::Handshake => limit = self.target.handshake_limit(),
            Question::Datagram(_) => {}
        }
        let query = Query { server, source: source.clone(), question, limit };
        let failed = |errno| Err(self.target.failed(io::Error::from_raw_os_error(errno)));
        match second_opinion::ask(query, sources).await {
            Opinion::Answered(Answer::Accepted(reply)) => {
                self.target.note_answer();
                Ok(reply)
            }
            Opinion::Answered(Answer::Alive) => {
                self.target.note_answer();
                Err(self.shortage())
            }
            Opinion::Answered(Answer::Refused) => failed(libc::ECONNREFUSED),
            Opinion::Answered(Answer::Unreachable) => failed(libc::EHOSTUNREACH),
            Opinion::Silent => Err(CheckError::Timeout(*address, limit)),
            Opinion::None => match self.errno {
                // These errors say more. `EADDRNOTAVAIL` may also mean that an address is missing.
                Some(errno) if errno != libc::EPERM => failed(errno),
                _ => Err(self.shortage()),
            },
        }
    }
}

/// The shortage that may have made a program fail which began at `begun`, and has just ended.
#[must_use]
pub fn lack_of_program(begun: BootNanos, has_timed_out: bool) -> Option<Lack> {
    let has_waited = has_timed_out || boot_now().since(begun) >= WAIT_MIN;
    has_waited.then(|| usage::conntrack().lack_since(begun)).flatten()
}

/// The shortage that may have made a program's check of `server` fail, unless that server is dead.
/// With `has_tcp_port`, the server must accept connections at its own address.
pub async fn excuse_program(
    server: SocketAddr,
    has_tcp_port: bool,
    sources: &Sources,
    begun: BootNanos,
) -> Option<CheckError> {
    // Without an entry, a datagram is refused at once.
    let is_full = || usage::conntrack().lack_since(begun).filter(|lack| *lack == Lack::Entries);
    let lack = lack_of_program(begun, false).or_else(is_full)?;
    let target = &Target::of_host(server, sources, PING_ROUND * 2);
    let doubt = Doubt { target, lack, errno: None };
    match doubt.ask(if has_tcp_port { Question::Handshake } else { Question::Echo }).await {
        // A firewall may drop pings.
        Err(CheckError::Timeout(..)) if !has_tcp_port => Some(doubt.shortage()),
        Err(error) if error.is_verdict() => None,
        Ok(_) | Err(_) => Some(doubt.shortage()),
    }
}
