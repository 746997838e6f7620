//! The guard's last list of this host's connections, so that the newest clients are tickled too.

use std::sync::Arc;

use futures::FutureExt;
use futures::future::{BoxFuture, Shared};
use leasehold_dataplane::connections;
use leasehold_model::NodeId;
use leasehold_node_core::host::tickles::{ByVip, CONNECTIONS_MAX, by_vip};
use leasehold_raft::network::into_transport;
use tonic::transport::Channel;

use super::message::Cleanup;
use crate::director::tickles::exchange::send_once;

#[derive(Clone)]
pub(super) struct LastLists {
    /// They are made when they are first awaited, and so delay no release. After a failure they are
    /// empty, and the other directors keep the lists that they have.
    lists: Shared<BoxFuture<'static, Arc<ByVip>>>,
    recipients: Vec<NodeId>,
}

impl LastLists {
    pub(super) fn new(Cleanup { vips, held, cluster, .. }: &Cleanup) -> Self {
        let vips = (!held.is_empty()).then(|| vips.clone());
        let scan = move || connections::with_clients(&vips?, CONNECTIONS_MAX).ok();
        let lists = async {
            let found = tokio::task::spawn_blocking(scan).await;
            Arc::new(by_vip(found.ok().flatten().unwrap_or_default()))
        };
        Self { lists: lists.boxed().shared(), recipients: cluster.list_recipients.clone() }
    }

    pub(super) async fn send_to(self, peer: NodeId, channel: &Channel) {
        if self.recipients.contains(&peer) {
            send_once(into_transport(channel.clone()), &*self.lists.await).await;
        }
    }
}
