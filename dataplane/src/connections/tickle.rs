//! Sends tickles. They are routed like the VIP's other traffic, and pass through the fence.

use std::io;
use std::net::SocketAddr;

use leasehold_dataplane_core::tickle::Tickle;
pub use leasehold_dataplane_core::tickle::{ClientConnection, decode, encode};
use socket2::{Domain, Protocol, Socket, Type};

use crate::connections::local::Lookup;
use crate::host::sysctl::tracks_connections;

/// Tickles those of one VIP's `connections` that this host does not have. `interface` has the VIP.
///
/// A router that translates a client's address may answer a bare ACK with a reset of its own. A socket
/// would ignore that reset, but IPVS believes it. So connections that `are_balanced` get a bare ACK
/// only as a last resort.
///
/// # Errors
/// If the VIP is not bound, or a socket cannot be opened. An unreachable client is no error.
pub fn send(
    interface: &str,
    connections: &[ClientConnection],
    are_balanced: bool,
) -> io::Result<()> {
    let Some(first) = connections.first() else { return Ok(()) };
    // The socket is not kept, because it gets a copy of each segment for the VIP.
    let socket = open((first.vip, 0).into(), interface)?;
    let lookup = Lookup::open(interface)?;
    // This host's conntrack would take an ACK for a connection in the opposite direction, and refuse
    // the client's next SYN from that port.
    let is_ack_last_resort = are_balanced || tracks_connections();
    for connection in connections.iter().filter(|connection| !lookup.has(connection)) {
        let client = SocketAddr::new(connection.client, 0).into();
        let send = |tickle| socket.send_to(&connection.segment(tickle), &client);
        if is_ack_last_resort {
            let _ = send(Tickle::SynAck).or_else(|_| send(Tickle::Ack));
        } else {
            // A client answers only the first, and Linux 5 answers only 1,000 SYN-ACKs a second.
            let _ = [Tickle::Ack, Tickle::SynAck].map(send);
        }
    }
    Ok(())
}

fn open(vip: SocketAddr, interface: &str) -> io::Result<Socket> {
    let socket =
        Socket::new(Domain::for_address(vip), Type::RAW.nonblocking(), Some(Protocol::TCP))?;
    if socket.bind(&vip.into()).is_err() {
        // The VIP may be link-local, or in a VRF.
        socket.bind_device(Some(interface.as_bytes()))?;
        socket.bind(&vip.into())?;
    }
    Ok(socket)
}
