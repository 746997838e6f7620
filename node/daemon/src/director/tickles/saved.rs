//! Keeps this director's own lists over a restart, in case the VIPs return to it.

use std::net::{IpAddr, SocketAddr};
use std::path::Path;

use leasehold_dataplane::connections::tickle::ClientConnection;
use leasehold_node_core::host::tickles::{ByVip, by_vip};
use leasehold_raft::identity::SavedFile;

const FILE: SavedFile = SavedFile::CONNECTIONS;

pub(super) fn save<'a>(
    data_dir: &Path,
    lists: impl Iterator<Item = (IpAddr, &'a [ClientConnection])>,
) {
    let ends = |&ClientConnection { vip, port, client, client_port }| {
        [SocketAddr::new(vip, port), SocketAddr::new(client, client_port)]
    };
    let all = Vec::from_iter(lists.flat_map(|(_, connections)| connections).map(ends));
    if !all.is_empty()
        && let Err(error) = FILE.save(data_dir, &all)
    {
        tracing::warn!("{error}; the next start resets no earlier client");
    }
}

/// Reads and removes the file.
pub(super) fn take(data_dir: &Path) -> ByVip {
    let all: Vec<[SocketAddr; 2]> = FILE.read(data_dir);
    FILE.remove(data_dir);
    by_vip(all.into_iter().map(|[vip, client]| ClientConnection::new(vip, client)))
}
