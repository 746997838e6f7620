//! A daemon's UDP socket on the simulated network. A host's port number is its index.

use std::io;
use std::net::{Ipv4Addr, SocketAddr};
use std::sync::Arc;

use leasehold_model::{NodeId, Role};
use leasehold_node_core::lease::renewals::Path;
use leasehold_node_lease::Datagrams;
use leasehold_raft::state::State;
use prost::bytes::Bytes;
use tokio::sync::{mpsc, watch};

use super::Parts;

/// The datagrams that have arrived, each with the sending host.
pub(crate) type Received = mpsc::Receiver<(usize, Bytes)>;

pub(super) struct Socket {
    pub(super) parts: Parts,
    pub(super) state: watch::Receiver<Arc<State>>,
    pub(super) received: Received,
}

impl Datagrams for Socket {
    fn paths(&self, node: NodeId) -> Vec<Path> {
        let state = self.state.borrow();
        let host =
            state.members.get(&node).and_then(|member| self.parts.moved.host_of(&member.address));
        host.map(path_to).into_iter().collect()
    }

    fn broadcast_paths(&self) -> Vec<Path> {
        let has_link = !self.state.borrow().config.instances.is_empty();
        let Parts { shape, life: (own, _), .. } = self.parts;
        let machines = self.parts.world.lock().kernels.len();
        let others = (0..machines).filter(|host| has_link && *host != own);
        others.filter(|host| shape.role(*host) == Role::Director).map(path_to).collect()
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
    Path::Udp(socket_address(host))
}

pub(super) fn socket_address(host: usize) -> SocketAddr {
    let port = u16::try_from(host).expect("a simulation has few hosts");
    SocketAddr::from((Ipv4Addr::LOCALHOST, port))
}
