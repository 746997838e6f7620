//! A daemon's UDP socket on the simulated network. A host's port number is its index.

use std::io;
use std::net::{Ipv4Addr, SocketAddr};

use leasehold_model::NodeId;
use leasehold_node_core::renewals::Path;
use leasehold_node_lease::Datagrams;
use prost::bytes::Bytes;
use tokio::sync::mpsc;

use super::Parts;

/// The datagrams that have arrived, each with the sending host.
pub(crate) type Received = mpsc::Receiver<(usize, Bytes)>;

pub(super) struct Socket {
    pub(super) parts: Parts,
    pub(super) received: Received,
}

impl Datagrams for Socket {
    fn paths(&self, node: NodeId) -> Vec<Path> {
        let ledger = self.parts.ledger.lock().expect("nothing that holds this lock panics");
        let hosts = ledger.nodes.iter().filter(|(_, id)| **id == node);
        hosts.map(|(host, _)| path_to(*host)).collect()
    }

    fn send(&mut self, path: Path, bytes: &[u8]) {
        if let Path::Udp(to) = path {
            self.parts.network.datagram(self.parts.host(), to.port().into(), bytes);
        }
    }

    async fn receive(&mut self, buffer: &mut [u8]) -> io::Result<(Path, usize)> {
        let (from, bytes) = self.received.recv().await.ok_or(io::ErrorKind::BrokenPipe)?;
        buffer[..bytes.len()].copy_from_slice(&bytes);
        Ok((path_to(from), bytes.len()))
    }
}

fn path_to(host: usize) -> Path {
    let port = u16::try_from(host).expect("a simulation has few hosts");
    Path::Udp(SocketAddr::from((Ipv4Addr::LOCALHOST, port)))
}
