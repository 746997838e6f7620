//! What a real server sees of a TCP check.

use std::io::{self, Read, Write};
use std::net::{SocketAddr, TcpListener};
use std::thread;

use leasehold_dataplane::health::Prober;
use leasehold_model::{Check, CheckKind};

/// Runs one check against a server that sends `greeting`, and returns the server's read result.
fn seen(greeting: &'static [u8]) -> io::Result<usize> {
    let listener = TcpListener::bind("127.0.0.1:0").expect("a port");
    let address = listener.local_addr().expect("bound");
    let server = thread::spawn(move || {
        let (mut stream, _) = listener.accept()?;
        stream.write_all(greeting)?;
        stream.read(&mut [0; 16])
    });
    ask(address);
    server.join().expect("it ends")
}

fn ask(address: SocketAddr) {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
    let check = Check::new(CheckKind::Tcp);
    let prober = Prober::new(&check, address, None).expect("it asks the network");
    runtime.expect("a runtime").block_on(prober.probe()).expect("it accepts");
}

#[test]
fn a_check_closes_its_connection_without_a_reset() {
    assert_eq!(seen(b"").expect("no reset"), 0);
    assert_eq!(seen(b"220 mail.example.org ESMTP\r\n").expect("no reset"), 0);
}
