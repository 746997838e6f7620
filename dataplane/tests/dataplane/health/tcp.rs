//! What a real server sees of a TCP check.

use std::io::{self, Read, Write};
use std::net::{SocketAddr, TcpListener};
use std::thread;

use leasehold_dataplane::health::Prober;
use leasehold_model::{Check, CheckKind};

/// Enough for both ways of closing, twice.
const PROBES: usize = 20;

/// Checks a server that sends `greeting`, and returns how many bytes the server has read.
fn seen(greeting: &'static [u8]) -> io::Result<usize> {
    let listener = TcpListener::bind("127.0.0.1:0").expect("a port");
    let address = listener.local_addr().expect("bound");
    let server = thread::spawn(move || {
        let serve = |_| {
            let (mut stream, _) = listener.accept()?;
            stream.write_all(greeting)?;
            let read = stream.read(&mut [0; 16])?;
            stream.take_error()?.map_or(Ok(read), Err)
        };
        (0..PROBES).map(serve).sum()
    });
    ask(address);
    server.join().expect("it ends")
}

fn ask(address: SocketAddr) {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
    let check = Check::new(CheckKind::Tcp);
    let prober = Prober::new(&check, address, None).expect("it asks the network");
    let runtime = runtime.expect("a runtime");
    for _ in 0..PROBES {
        runtime.block_on(prober.probe()).expect("it accepts");
    }
}

#[test]
fn a_check_closes_its_connection_without_a_reset() {
    assert_eq!(seen(b"").expect("no reset"), 0);
    assert_eq!(seen(b"220 mail.example.org ESMTP\r\n").expect("no reset"), 0);
}
