//! Resolves members' names in the background, and keeps the results on disk. Nothing that renews,
//! elects or starts waits for DNS, unless a name has never been resolved.

use std::collections::BTreeSet;
use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use futures::future::join_all;
use leasehold_raft::identity::HostAddresses;
use leasehold_raft::network::Channels;
use leasehold_raft::node::RaftNode;
use tokio::net::lookup_host;

use super::data_dir::DataDir;
use super::dial::Dialer;

const REFRESH_INTERVAL: Duration = Duration::from_secs(10);

/// The last known addresses of `host`. Asks DNS only if there are none.
pub(crate) async fn lookup(known: &HostAddresses, host: &str) -> io::Result<Vec<SocketAddr>> {
    match known.get(host) {
        Some(addresses) => Ok(addresses),
        None => resolve(known, host).await,
    }
}

/// Asks DNS, and remembers the result.
pub(crate) async fn resolve(known: &HostAddresses, host: &str) -> io::Result<Vec<SocketAddr>> {
    let addresses: Vec<_> = lookup_host(host).await?.collect();
    if !addresses.is_empty() {
        known.insert(host, addresses.clone());
    }
    Ok(addresses)
}

/// Resolves every member's name at intervals and whenever the members change.
pub(crate) async fn refresh(raft: RaftNode, dialer: Arc<Dialer>, directory: DataDir) {
    let known = dialer.identity.host_addresses();
    let mut states = raft.state();
    let mut saved = HostAddresses::default().to_text();
    loop {
        let state = states.borrow_and_update().clone();
        let firsts = state.members.iter().map(|(id, peer)| dialer.peer_address(*id, &peer.address));
        let all = firsts.chain(state.spare_addresses.values().flatten().cloned());
        let names: BTreeSet<_> = all.filter(|host| host.parse::<SocketAddr>().is_err()).collect();
        // A name that does not resolve keeps its last addresses.
        join_all(names.iter().map(|host| resolve(known, host))).await;
        let text = known.to_text();
        if text != saved {
            match directory.write(|dir| dir.save_host_addresses()).await {
                Ok(()) => saved = text,
                Err(error) => tracing::warn!("{error:#}"),
            }
        }
        let changed = states.wait_for(|now| {
            now.members != state.members || now.spare_addresses != state.spare_addresses
        });
        if let Ok(Err(_)) = tokio::time::timeout(REFRESH_INTERVAL, changed).await {
            return;
        }
    }
}
