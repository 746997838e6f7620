//! `SMTP_CHECK` against Debian's exim, and against servers that get each step wrong.

use std::net::{IpAddr, SocketAddr};
use std::time::Duration;

use leasehold_dataplane::health::{CheckError, SmtpError};
use leasehold_lab::Host;
use leasehold_lab::peers::exim::Exim;
use leasehold_model::{Check, CheckKind, SmtpCheck, SmtpHost, Source};
use socket2::SockRef;
use tokio::io::{AsyncBufReadExt, AsyncWriteExt, BufReader};
use tokio::net::TcpListener;
use tokio::task::JoinHandle;

use super::ask;

const LIMIT: Duration = Duration::from_secs(2);

fn smtp(helo_name: &str, hosts: &[SocketAddr]) -> Check {
    let host = |connect: &SocketAddr| SmtpHost { connect: *connect, source: Source::default() };
    let hosts = hosts.iter().map(host).collect();
    let kind = CheckKind::Smtp(SmtpCheck { helo_name: helo_name.to_owned(), hosts });
    Check { connect_timeout_ms: 2000, ..Check::new(kind) }
}

/// What a server sends: its greeting, then a reply to each line received.
type Replies = Vec<&'static [u8]>;

/// A server for one connection. Its task returns the client's address and the lines received.
async fn serve(
    replies: Replies,
    pause: Duration,
) -> (SocketAddr, JoinHandle<(IpAddr, Vec<String>)>) {
    let listener = TcpListener::bind("127.0.0.1:0").await.expect("a port");
    let address = listener.local_addr().expect("bound");
    let server = tokio::spawn(async move {
        let (stream, peer) = listener.accept().await.expect("a connection");
        let mut stream = BufReader::new(stream);
        let mut received = Vec::new();
        for packets in replies {
            let mut clock = tokio::time::interval(pause.max(Duration::from_millis(1)));
            clock.tick().await;
            // A NUL byte separates packets.
            for packet in packets.split(|byte| *byte == 0) {
                clock.tick().await;
                if stream.write_all(packet).await.is_err() {
                    break;
                }
            }
            let mut line = String::new();
            match stream.read_line(&mut line).await {
                Ok(length) if length > 0 => received.push(line),
                Ok(_) | Err(_) => break,
            }
        }
        (peer.ip(), received)
    });
    (address, server)
}

async fn probe_with(replies: &[&'static [u8]]) -> Result<(), CheckError> {
    let (address, _server) = serve(replies.to_vec(), Duration::ZERO).await;
    ask(&smtp("lb.example.com", &[]), address).await
}

fn text(asked: &Result<(), CheckError>) -> String {
    let error = asked.as_ref().expect_err("the check fails");
    assert!(error.is_verdict(), "{error:?}");
    let message = error.to_string();
    // Strip the prefix that names the server.
    message.split_once(": ").expect("an address prefix").1.to_owned()
}

#[test]
fn exim_passes_with_a_two_line_greeting_until_it_is_stopped() {
    let host = Host::new("mail").expect("a host");
    let exim = Exim::start(&host).expect("exim");
    let ask_at = |address: &'static str, helo: &'static str| {
        let asked = host.enter(|| {
            let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
            let address = address.parse().expect("an address");
            runtime.expect("a runtime").block_on(ask(&smtp(helo, &[]), address))
        });
        asked.expect("a namespace")
    };
    for address in ["127.0.0.1:25", "[::1]:25"] {
        ask_at(address, "lb.example.com").expect("the check passes");
        let refused = ask_at(address, "bad.example.com");
        assert_eq!(
            text(&refused),
            "the reply to HELO is `550 not you`, but status 250 was expected"
        );
        let refused = ask_at(address, "no name at all");
        assert!(text(&refused).starts_with("the reply to HELO is `501 "), "{refused:?}");
    }
    drop(exim);
    let refused = ask_at("127.0.0.1:25", "lb.example.com");
    assert!(matches!(refused, Err(CheckError::Connect(..))), "{refused:?}");
}

#[tokio::test]
async fn the_session_matches_keepaliveds() {
    let replies: Replies = vec![b"220 mx1\r\n", b"250 hello\r\n", b"221 bye\r\n"];
    let (address, server) = serve(replies, Duration::ZERO).await;
    ask(&smtp("lb.example.com", &[]), address).await.expect("the check passes");
    let (_, received) = server.await.expect("a server");
    assert_eq!(received, ["HELO lb.example.com\r\n", "QUIT\r\n"]);

    for replies in [
        // Replies that are split into packets, have several lines, or end in a bare line feed.
        [b"2\x002\x000 mx1\x00\r\x00\n".as_slice(), b"250\r\n", b"221 bye\n"],
        [
            b"220-mx1\r\n\x00220\x00-\r\n220 go\r\n",
            b"250-a\r\n250-b\r\n250 c\r\n",
            b"221-\r\n221\r\n",
        ],
        // The reply to QUIT does not matter.
        [b"220 mx1\r\n", b"250 hello\r\n", b"500 no such command\r\n"],
    ] {
        probe_with(&replies).await.expect("the check passes");
    }
}

#[tokio::test]
async fn a_wrong_reply_is_reported_with_its_step() {
    let long = [b"220 ".as_slice(), &[b'x'; 600]].concat();
    let long: &'static [u8] = Box::leak(long.into_boxed_slice());
    for (replies, why) in [
        (vec![b"554 no\r\n".as_slice()], "the greeting is `554 no`, but status 220 was expected"),
        (vec![b"250 hello\r\n"], "the greeting is `250 hello`, but status 220 was expected"),
        (
            vec![b"220 mx1\r\n", b"421-busy\r\n421 later\r\n"],
            "the reply to HELO is `421-busy`, but status 250 was expected",
        ),
        (
            vec![b"HTTP/1.1 400 Bad Request\r\n"],
            "invalid greeting: `HTTP/1.1 400 Bad Request` is not an SMTP reply",
        ),
        (
            vec![b"220 mx1\r\n", b"\x16\x03\x01\r\n"],
            "invalid reply to HELO: `\\u{16}\\u{3}\\u{1}` is not an SMTP reply",
        ),
        (
            vec![b"220 mx1\r\n", b"250 ok\r\n", b"bye\r\n"],
            "invalid reply to QUIT: `bye` is not an SMTP reply",
        ),
    ] {
        assert_eq!(text(&probe_with(&replies).await), why);
    }
    let asked = probe_with(&[long]).await;
    assert!(
        text(&asked).starts_with("invalid greeting: a line is longer than 512 bytes"),
        "{asked:?}"
    );
}

#[tokio::test]
async fn a_close_or_reset_is_reported_with_its_step() {
    let ended: [(Replies, &str); 3] = [
        (vec![], "the server closed the connection before the greeting was complete"),
        (
            vec![b"220 mx1\r\n"],
            "the server closed the connection before the reply to HELO was complete",
        ),
        (
            vec![b"220 mx1\r\n", b"250 ok\r\n"],
            "the server closed the connection before the reply to QUIT was complete",
        ),
    ];
    for (replies, why) in ended {
        assert_eq!(text(&probe_with(&replies).await), why);
    }

    let listener = TcpListener::bind("127.0.0.1:0").await.expect("a port");
    let address = listener.local_addr().expect("bound");
    tokio::spawn(async move {
        let (stream, _) = listener.accept().await.expect("a connection");
        SockRef::from(&stream).set_linger(Some(Duration::ZERO)).expect("a socket");
    });
    let reset = ask(&smtp("lb", &[]), address).await;
    assert!(matches!(reset, Err(CheckError::Smtp(SmtpError::Broken(..)))), "{reset:?}");
    assert!(text(&reset).starts_with("cannot read the greeting: Connection reset"), "{reset:?}");
    let refused = ask(&smtp("lb", &[]), address).await;
    assert!(matches!(refused, Err(CheckError::Connect(at, _)) if at == address), "{refused:?}");
}

#[tokio::test]
async fn a_timeout_is_reported_with_its_step_and_the_partial_line() {
    let silences: [(Replies, &str); 4] = [
        (vec![b""], "no complete greeting within 2s"),
        (vec![b"220 mx1\r\n", b""], "no complete reply to HELO within 2s"),
        (vec![b"220 mx1\r\n", b"250 ok\r\n", b""], "no complete reply to QUIT within 2s"),
        (vec![b"220-mx1\r\n220 and th"], "no complete greeting within 2s (received `220 and th`)"),
    ];
    for (replies, why) in silences {
        let (address, _server) = serve(replies, Duration::ZERO).await;
        assert_eq!(text(&ask(&smtp("lb", &[]), address).await), why);
    }
}

#[tokio::test]
async fn the_timeout_applies_to_each_whole_reply() {
    // Each reply takes almost half the timeout, so the three together exceed it.
    let replies: Replies = vec![b"220 mx1\r\n", b"250 hello\r\n", b"221 bye\r\n"];
    let (address, _server) = serve(replies, LIMIT.mul_f64(0.45)).await;
    ask(&smtp("lb", &[]), address).await.expect("each was in time");
    // Bytes keep arriving, but the line is not complete within the timeout.
    let drops: Replies = vec![b"2\x002\x000\x00 \x00m\x00x\x001\x00 \x00g\x00o\x00\r\n"];
    let (address, _server) = serve(drops, LIMIT / 4).await;
    let slow = ask(&smtp("lb", &[]), address).await;
    assert!(matches!(slow, Err(CheckError::Smtp(SmtpError::Timeout(..)))), "{slow:?}");
}

#[tokio::test]
async fn every_host_must_pass_and_uses_its_own_source_address() {
    let good = || -> Replies { vec![b"220 mx1\r\n", b"250 hello\r\n", b"221 bye\r\n"] };
    let (first, first_server) = serve(good(), Duration::ZERO).await;
    let (second, second_server) = serve(good(), Duration::ZERO).await;
    let mut check = smtp("lb", &[first, second]);
    let CheckKind::Smtp(kind) = &mut check.kind else { panic!("it is one") };
    kind.hosts[1].source.bindto = Some("127.0.0.7".parse().expect("an address"));
    // Nothing listens on the real server's own address, so the check must not connect to it.
    let real = "127.0.0.1:1".parse().expect("an address");
    ask(&check, real).await.expect("both hosts pass");
    assert_eq!(first_server.await.expect("a server").0.to_string(), "127.0.0.1");
    assert_eq!(second_server.await.expect("a server").0.to_string(), "127.0.0.7");

    let (first, _first_server) = serve(good(), Duration::ZERO).await;
    let (second, _second_server) = serve(vec![b"554 no\r\n"], Duration::ZERO).await;
    let asked = ask(&smtp("lb", &[first, second]), real).await;
    let Err(CheckError::Smtp(SmtpError::Status(at, ..))) = asked else { panic!("{asked:?}") };
    assert_eq!(at, second);
}
