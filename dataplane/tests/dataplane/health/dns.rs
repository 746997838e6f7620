//! `DNS_CHECK` against Debian's nsd, and against servers that send wrong responses.

use std::net::SocketAddr;
use std::time::Duration;

use leasehold_dataplane::health::{CheckError, DnsError};
use leasehold_lab::peers::nsd::Nsd;
use leasehold_lab::{Host, until};
use leasehold_model::{Check, CheckKind, DnsCheck, RecordType};
use tokio::net::UdpSocket;
use tokio::task::JoinHandle;

use super::ask;

fn dns(record: RecordType, name: &str) -> Check {
    let kind = CheckKind::Dns(DnsCheck { record, name: name.to_owned() });
    Check { connect_timeout_ms: 2000, ..Check::new(kind) }
}

/// Runs one probe in the network namespace of `host`.
fn ask_in(host: &Host, check: &Check, real: &str) -> Result<(), CheckError> {
    let asked = host.enter(|| {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
        let real = real.parse().expect("an address");
        runtime.expect("a runtime").block_on(ask(check, real))
    });
    asked.expect("a namespace")
}

fn code(asked: &Result<(), CheckError>) -> String {
    match asked {
        Err(CheckError::Dns(DnsError::Code(_, code, ..))) => code.to_string(),
        Ok(()) | Err(_) => panic!("{asked:?}"),
    }
}

/// A server that replies to each query with `answers(question)`.
async fn serve(
    answers: impl Fn(&[u8]) -> Vec<Vec<u8>> + Send + 'static,
) -> (SocketAddr, JoinHandle<()>) {
    let socket = UdpSocket::bind("127.0.0.1:0").await.expect("a port");
    let address = socket.local_addr().expect("bound");
    let server = tokio::spawn(async move {
        let mut question = [0; 512];
        let (length, peer) = socket.recv_from(&mut question).await.expect("a question");
        for answer in answers(&question[..length]) {
            socket.send_to(&answer, peer).await.expect("somebody listens");
        }
        // Keep the port bound, so that the kernel sends no port unreachable.
        std::future::pending::<()>().await;
    });
    (address, server)
}

/// A response that echoes the query, with these flags.
fn reply(question: &[u8], flags: u16) -> Vec<u8> {
    let mut reply = question.to_vec();
    reply[2..4].copy_from_slice(&flags.to_be_bytes());
    reply
}

#[test]
fn nsd_passes_for_its_zone_and_fails_once_it_is_stopped() {
    let host = Host::new("dns").expect("a host");
    let nsd = Nsd::start(&host).expect("nsd");
    for server in ["127.0.0.1:53", "[::1]:53"] {
        for (record, name) in [
            (RecordType::Soa, "example.com"),
            (RecordType::Soa, "Example.COM."),
            (RecordType::Ns, "example.com"),
            (RecordType::Mx, "example.com"),
            (RecordType::Txt, "example.com"),
            (RecordType::A, "www.example.com"),
            (RecordType::Aaaa, "www.example.com"),
            (RecordType::Cname, "web.example.com"),
            // A name without a record of the requested type is not an error.
            (RecordType::Dnskey, "example.com"),
            (RecordType::Rrsig, "example.com"),
            // This response is truncated (TC).
            (RecordType::Txt, "big.example.com"),
        ] {
            let asked = ask_in(&host, &dns(record, name), server);
            asked.unwrap_or_else(|error| panic!("{record:?} of {name}: {error}"));
        }
        let none = ask_in(&host, &dns(RecordType::A, "none.example.com"), server);
        assert_eq!(code(&none), "NXDOMAIN");
        // keepalived's default query, to a server that answers only for its own zones.
        let other = ask_in(&host, &dns(RecordType::Soa, "."), server);
        assert_eq!(code(&other), "REFUSED");
        let message = other.expect_err("refused").to_string();
        assert_eq!(message, format!("{server} returned REFUSED for the SOA query of `.`"));
    }
    drop(nsd);
    // Its children may keep the sockets for a moment, and a query would then get no reply.
    let bind = || host.enter(|| std::net::UdpSocket::bind("[::]:53").map(drop)).ok()?.ok();
    until("a free port", Duration::from_secs(10), bind).expect("nsd ends");
    for server in ["127.0.0.1:53", "[::1]:53"] {
        let refused = ask_in(&host, &dns(RecordType::Soa, "example.com"), server);
        assert!(matches!(refused, Err(CheckError::Connect(..))), "{refused:?}");
    }
}

#[tokio::test]
async fn unrelated_messages_are_ignored() {
    let (address, _server) = serve(|question| {
        let good = reply(question, 0x8180);
        let mut other_id = reply(question, 0x8183);
        other_id[0] ^= 1;
        let mut other_name = reply(question, 0x8183);
        other_name[13] = b'z';
        let truncated = reply(question, 0x8183)[..20].to_vec();
        vec![
            b"nonsense".to_vec(),
            Vec::new(),
            question.to_vec(),
            other_id,
            other_name,
            truncated,
            good,
        ]
    })
    .await;
    ask(&dns(RecordType::A, "www.example.com"), address).await.expect("the last was good");
}

#[tokio::test]
async fn a_response_from_another_address_is_ignored() {
    let other_host = UdpSocket::bind("127.0.0.8:0").await.expect("a port");
    let asked = UdpSocket::bind("127.0.0.1:0").await.expect("a port");
    let address = asked.local_addr().expect("bound");
    let server = tokio::spawn(async move {
        let mut question = [0; 512];
        let (length, peer) = asked.recv_from(&mut question).await.expect("a question");
        // A reply from another address, which the check must ignore.
        let _ = other_host.send_to(&reply(&question[..length], 0x8180), peer).await;
        std::future::pending::<()>().await;
    });
    let short = Check { connect_timeout_ms: 200, ..dns(RecordType::A, "www.example.com") };
    let silent = ask(&short, address).await;
    assert!(matches!(silent, Err(CheckError::Timeout(at, _)) if at == address), "{silent:?}");
    server.abort();
}

#[tokio::test]
async fn error_codes_timeouts_and_invalid_names_fail() {
    for (flags, name) in [(0x8182, "SERVFAIL"), (0x8184, "NOTIMP"), (0x8189, "code 9")] {
        let (address, _server) = serve(move |question| vec![reply(question, flags)]).await;
        assert_eq!(code(&ask(&dns(RecordType::A, "www.example.com"), address).await), name);
    }
    let (address, _server) = serve(|_| vec![b"garbage, garbage, garbage".to_vec()]).await;
    let short = Check { connect_timeout_ms: 100, ..dns(RecordType::A, "www.example.com") };
    let garbage = ask(&short, address).await;
    assert!(matches!(garbage, Err(CheckError::Timeout(..))), "{garbage:?}");
    let (address, _server) = serve(|_| Vec::new()).await;
    let silent = ask(&short, address).await;
    assert!(matches!(silent, Err(CheckError::Timeout(..))), "{silent:?}");

    let unnamed = ask(&dns(RecordType::A, "www..example.com"), address).await;
    let message = unnamed.expect_err("no name").to_string();
    assert!(message.contains("the name `www..example.com` has an empty label"), "{message}");
}

/// The server replies to the previous query: each query must have its own ID and port.
#[tokio::test]
async fn a_late_response_does_not_match_the_next_query() {
    let socket = UdpSocket::bind("127.0.0.1:0").await.expect("a port");
    let address = socket.local_addr().expect("bound");
    let server = tokio::spawn(async move {
        let mut before: Option<Vec<u8>> = None;
        loop {
            let mut question = [0; 512];
            let (length, peer) = socket.recv_from(&mut question).await.expect("a question");
            if let Some(late) = before.replace(reply(&question[..length], 0x8180)) {
                socket.send_to(&late, peer).await.expect("somebody listens");
            }
        }
    });
    let short = Check { connect_timeout_ms: 100, ..dns(RecordType::A, "www.example.com") };
    for turn in 0..3 {
        let asked = ask(&short, address).await;
        assert!(matches!(asked, Err(CheckError::Timeout(..))), "turn {turn}: {asked:?}");
    }
    server.abort();
}
