//! Admits one agent to a host. The latest wins: after a broken connection, sshd can keep the earlier
//! agent for hours. That agent first finishes the request that it has begun.

use std::io::ErrorKind;
use std::os::linux::net::SocketAddrExt;
use std::os::unix::net::{SocketAddr, UnixListener, UnixStream};
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use anyhow::ensure;
use leasehold_daemon::support::out;
use nix::sys::socket::{getsockopt, sockopt::PeerCredentials};

use crate::commands::wait::POLL_INTERVAL;

/// An abstract socket leaves no file, and ends with the process.
const NAME: &str = "leasehold-setup";

/// How long the earlier agent may take for its request.
const TIMEOUT: Duration = Duration::from_secs(30);

static WORKING: Mutex<()> = Mutex::new(());

pub(super) fn take() -> anyhow::Result<()> {
    let name = SocketAddr::from_abstract_name(NAME)?;
    let until = Instant::now() + TIMEOUT;
    let mut request = None;
    let socket = loop {
        match UnixListener::bind_addr(&name) {
            Err(error) if error.kind() == ErrorKind::AddrInUse => {}
            other => break other?,
        }
        ensure!(Instant::now() < until, "an earlier setup is still at work here; try again later");
        request = request.or_else(|| UnixStream::connect_addr(&name).ok());
        std::thread::sleep(POLL_INTERVAL);
    };
    std::thread::spawn(move || exit_on_request(&socket));
    Ok(())
}

pub(super) fn keep_while_working() -> MutexGuard<'static, ()> {
    WORKING.lock().unwrap_or_else(PoisonError::into_inner)
}

fn exit_on_request(socket: &UnixListener) {
    let is_root =
        |peer: &UnixStream| getsockopt(peer, PeerCredentials).is_ok_and(|ids| ids.uid() == 0);
    if socket.incoming().map_while(Result::ok).any(|peer| is_root(&peer)) {
        let _idle = keep_while_working();
        out::note(
            "this host is named twice, or a later setup has taken it over; name each host once",
        );
        std::process::exit(1);
    }
}
