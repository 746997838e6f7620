//! Faulty real servers: each fault must yield its specific error, within the timeout.

use std::io::{ErrorKind, Write};
use std::net::{Shutdown, SocketAddr, TcpListener, TcpStream};
use std::thread;
use std::time::Duration;

use leasehold_dataplane::health::{CheckError, HttpFault, Prober};
use leasehold_model::{Check, CheckKind, Digest, HttpCheck, HttpVersion, Pattern, TlsCheck, Url};
use socket2::{Domain, SockRef, Socket, Type};

use super::{
    SHORT, ask, assert_times_out, block_on, closes_within, fault, over_tls, pages, request,
    responds_with, serve, url,
};

fn plain() -> HttpCheck {
    pages(vec![url("/")])
}

fn with_body() -> HttpCheck {
    let regex = Pattern { regex: "well".to_owned(), no_match: false, min_offset: 0, max_offset: 0 };
    pages(vec![Url { regex: Some(regex), ..url("/") }])
}

fn with_digest() -> HttpCheck {
    pages(vec![Url { digest: Some(Digest::Md5([0; 16])), ..url("/") }])
}

/// Sends one byte at a time until the client disconnects.
fn trickle(stream: &mut TcpStream, bytes: &[u8]) {
    for byte in bytes.iter().cycle() {
        let written = stream.write_all(&[*byte]);
        if written.is_err() || closes_within(stream, Duration::from_millis(10)) {
            return;
        }
    }
}

#[test]
fn a_refused_connection_fails_at_once() {
    let listener = TcpListener::bind("127.0.0.1:0").expect("a port");
    let address = listener.local_addr().expect("bound");
    drop(listener);
    for check in [plain(), over_tls(TlsCheck::default(), plain())] {
        match ask(check, address) {
            Err(CheckError::Connect(at, error)) => {
                assert_eq!((at, error.kind()), (address, ErrorKind::ConnectionRefused));
            }
            other => panic!("{other:?}"),
        }
    }
}

/// With a full accept queue the kernel drops SYNs, so the server looks dead.
#[test]
fn connecting_to_a_black_hole_times_out() {
    let socket = Socket::new(Domain::IPV4, Type::STREAM, None).expect("a socket");
    let any: SocketAddr = ([127, 0, 0, 1], 0).into();
    socket.bind(&any.into()).expect("a port");
    socket.listen(0).expect("bound");
    let address = socket.local_addr().expect("bound").as_socket().expect("of IP");
    let mut queued = Vec::new();
    while let Ok(stream) = TcpStream::connect_timeout(&address, SHORT) {
        queued.push(stream);
        assert!(queued.len() < 100, "the queue has no end");
    }
    assert_times_out(plain(), address);
    let tcp = Check { connect_timeout_ms: 300, ..Check::new(CheckKind::Tcp) };
    let prober = Prober::new(&tcp, address, None).expect("it asks the network");
    let silent = block_on(prober.probe());
    assert!(matches!(silent, Err(CheckError::Timeout(..))), "{silent:?}");
}

/// The kernel completes the handshake while the server is too busy to call `accept`.
#[test]
fn a_server_that_does_not_accept_fails_http_but_passes_tcp() {
    let listener = TcpListener::bind("127.0.0.1:0").expect("a port");
    let address = listener.local_addr().expect("bound");
    assert_times_out(plain(), address);
    assert_times_out(over_tls(TlsCheck::default(), plain()), address);
    assert_times_out(HttpCheck { version: HttpVersion::Http2, ..plain() }, address);
    let tcp = Check::new(CheckKind::Tcp);
    block_on(Prober::new(&tcp, address, None).expect("it asks the network").probe()).expect("open");
}

#[test]
fn a_slow_accept_within_the_timeout_passes() {
    let listener = TcpListener::bind("127.0.0.1:0").expect("a port");
    let address = listener.local_addr().expect("bound");
    thread::spawn(move || {
        // Sleeps like a busy server that is slow to accept.
        thread::sleep(SHORT);
        let (mut stream, _) = listener.accept().expect("a connection");
        request(&mut stream);
        stream.write_all(b"HTTP/1.0 200 OK\r\n\r\n").expect("a reader");
    });
    ask(plain(), address).expect("in time");
}

#[test]
fn a_slow_header_runs_out_of_time() {
    let address = serve(|mut stream| {
        request(&mut stream);
        trickle(&mut stream, b"HTTP/1.1 200 OK\r\nX: y\r\nX: y\r\nX: y\r\nX: y\r\nX: y\r\n");
    });
    assert_times_out(plain(), address);
}

#[test]
fn a_slow_body_runs_out_of_time() {
    let address = serve(|mut stream| {
        request(&mut stream);
        stream.write_all(b"HTTP/1.1 200 OK\r\n\r\n").expect("a reader");
        trickle(&mut stream, b"slow");
    });
    assert_times_out(with_body(), address);
    assert_times_out(with_digest(), address);
    assert_times_out(plain(), address);
}

#[test]
fn an_error_status_fails_without_waiting_for_the_body() {
    let address = serve(|mut stream| {
        request(&mut stream);
        stream.write_all(b"HTTP/1.1 500 No\r\nContent-Length: 9\r\n\r\n").expect("a reader");
        assert!(closes_within(&mut stream, super::PATIENT), "the status line is enough");
    });
    assert!(matches!(fault(ask(with_body(), address)), HttpFault::Status(500)));
}

#[test]
fn a_reset_within_the_body_is_a_broken_connection() {
    let address = serve(|mut stream| {
        request(&mut stream);
        stream.write_all(b"HTTP/1.1 200 OK\r\nContent-Length: 999\r\n\r\nwell").expect("a reader");
        SockRef::from(&stream).set_linger(Some(Duration::ZERO)).expect("a socket");
    });
    let broken = fault(ask(with_body(), address));
    let HttpFault::Broken(error) = broken else { panic!("{broken:?}") };
    assert_eq!(error.kind(), ErrorKind::ConnectionReset);
    assert!(matches!(fault(ask(plain(), address)), HttpFault::Broken(_)));
}

#[test]
fn a_close_within_the_response_is_a_truncation() {
    for (check, answer) in [
        (plain(), ""),
        (plain(), "HTTP/1.1 200 OK\r\nServer: x\r\n"),
        (with_body(), "HTTP/1.1 200 OK\r\nContent-Length: 999\r\n\r\nwell"),
    ] {
        let asked = fault(ask(check, responds_with(answer)));
        assert!(matches!(asked, HttpFault::Truncated), "{answer}: {asked}");
    }
}

#[test]
fn a_response_that_is_not_http_fails_at_once() {
    for answer in ["SSH-2.0-OpenSSH_9.2\r\n", "\x16\x03\x01\x02", "HTTP/1.1 abc\r\n", "<html>"] {
        let address = serve(move |mut stream| {
            stream.write_all(answer.as_bytes()).expect("a reader");
            while !closes_within(&mut stream, super::PATIENT) {}
        });
        let asked = fault(ask(plain(), address));
        assert!(matches!(asked, HttpFault::Malformed), "{answer}: {asked}");
    }
}

#[test]
fn a_huge_body_is_too_long_only_if_it_must_be_buffered() {
    let chunk = vec![b'x'; 64 << 10];
    let address = serve(move |mut stream| {
        request(&mut stream);
        stream.write_all(b"HTTP/1.1 200 OK\r\n\r\n").expect("a reader");
        // 16 MiB, or until the client disconnects.
        let _ = (0..256).try_for_each(|_| stream.write_all(&chunk));
    });
    assert!(matches!(fault(ask(with_body(), address)), HttpFault::BodyTooLong));
    assert!(matches!(fault(ask(with_digest(), address)), HttpFault::Digest(_)));
    ask(plain(), address).expect("nothing of it has to be held");
}

#[test]
fn a_flood_of_headers_fails_the_probe() {
    for line in ["X: y\r\n".to_owned(), format!("X: {}\r\n", "y".repeat(4000))] {
        let address = serve(move |mut stream| {
            request(&mut stream);
            stream.write_all(b"HTTP/1.1 200 OK\r\n").expect("a reader");
            while stream.write_all(line.as_bytes()).is_ok() {}
        });
        assert!(matches!(fault(ask(plain(), address)), HttpFault::HeaderTooLong));
    }
}

/// Tries the handshake with three servers: one speaks another protocol, one closes, and one hangs.
#[test]
fn a_handshake_with_garbage_fails_at_once() {
    let check = || over_tls(TlsCheck::default(), plain());
    let garbage = serve(|mut stream| {
        stream.write_all(b"220 mail.example.com ESMTP\r\n").expect("a reader");
        while !closes_within(&mut stream, super::PATIENT) {}
    });
    let asked = ask(check(), garbage);
    let error = asked.expect_err("no TLS");
    assert!(matches!(error, CheckError::Tls(at, _) if at == garbage), "{error:?}");
    let gone = serve(|stream| {
        stream.shutdown(Shutdown::Both).expect("a connection");
    });
    let error = ask(check(), gone).expect_err("no TLS");
    assert!(matches!(error, CheckError::Tls(..)), "{error:?}");
    let silent = serve(|mut stream| while !closes_within(&mut stream, super::PATIENT) {});
    assert_times_out(check(), silent);
}
