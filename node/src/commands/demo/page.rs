//! Forwards a port of this host's loopback to a director's status page.

use std::io;
use std::net::{Ipv4Addr, Shutdown, TcpListener, TcpStream};
use std::time::Duration;

use anyhow::Context;
use leasehold_lab::Host;

/// The default of `run --http`.
const PAGE: (Ipv4Addr, u16) = (Ipv4Addr::LOCALHOST, 9740);

/// The pause after a failed `accept`, in which other connections may free their descriptors.
const PAUSE: Duration = Duration::from_millis(100);

pub(super) struct Page(TcpListener);

impl Page {
    /// Takes any free port, because a real director on this host needs the usual one.
    pub(super) fn listen() -> anyhow::Result<Page> {
        let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0));
        listener.map(Page).context("opening a port on 127.0.0.1 for the status page")
    }

    pub(super) fn url(&self) -> io::Result<String> {
        Ok(format!("http://{}/", self.0.local_addr()?))
    }

    pub(super) fn forward_to(&self, director: &Host) -> ! {
        loop {
            let Ok((browser, _)) = self.0.accept() else {
                std::thread::sleep(PAUSE);
                continue;
            };
            let director = director.clone();
            // After a failure the connection closes, which the browser reports.
            std::thread::spawn(move || director.enter(|| forward(&browser)));
        }
    }
}

fn forward(browser: &TcpStream) -> io::Result<()> {
    let daemon = TcpStream::connect(PAGE)?;
    let copy = |mut from: &TcpStream, mut to: &TcpStream, then: Shutdown| {
        let copied = io::copy(&mut from, &mut to);
        copied.and(to.shutdown(then))
    };
    std::thread::scope(|scope| {
        scope.spawn(|| copy(browser, &daemon, Shutdown::Write));
        copy(&daemon, browser, Shutdown::Both)
    })
}
