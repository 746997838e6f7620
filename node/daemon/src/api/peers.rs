//! The connections to the other members' control API. All callers share one connection per member.

use std::error::Error;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, bail};
use leasehold_model::NodeId;
use leasehold_proto::control::control_client::ControlClient;
use leasehold_raft::network::{Channels, Connections, Transport, tuned};
use leasehold_raft::node::RaftNode;
use tonic_health::pb::HealthCheckRequest;
use tonic_health::pb::health_client::HealthClient;

use crate::api::limits::{LONGEST_CALL, MESSAGE_LIMIT};

/// A connection is closed after this long without a response. Calls in progress then have an
/// unknown outcome.
const KEEPALIVE_TIMEOUT: Duration = Duration::from_secs(5);

/// The timeout of the health check, in addition to the connect timeout.
const PROBED_WITHIN: Duration = Duration::from_secs(1);

pub(crate) struct Peers {
    connections: Connections,
    raft: RaftNode,
}

impl Peers {
    pub(crate) fn new(channels: Arc<dyn Channels>, raft: RaftNode) -> Arc<Self> {
        let connections = Connections::new(channels, |endpoint, connects_within| {
            tuned(endpoint, KEEPALIVE_TIMEOUT)
                .connect_timeout(connects_within)
                .timeout(LONGEST_CALL)
        });
        Arc::new(Self { connections, raft })
    }

    /// Returns a client for `node`, after a successful health check. Without the check, a change
    /// could be sent to a dead leader, and the caller would not know whether the change was made.
    pub(crate) async fn connect(
        &self,
        node: NodeId,
        address: &str,
    ) -> anyhow::Result<ControlClient<Transport>> {
        let connects_within = self.raft.connection_timeout();
        let transport = self.connections.to(node, address, connects_within)?;
        let mut health = HealthClient::new(transport.clone());
        let limit = PROBED_WITHIN + connects_within;
        let answer = tokio::time::timeout(limit, health.check(HealthCheckRequest::default())).await;
        if answer.is_err() {
            // The connection may be hung, so open a new one next time. Calls in progress keep the
            // old one.
            self.connections.forget(|peer| peer == node);
        }
        // An error without a source came from the peer, so the peer is alive. The forwarded call
        // will return the same error.
        if let Err(status) = answer.context("it is overloaded or cut off")?
            && status.source().is_some()
        {
            bail!("{}", crate::member::dial::cause(&status));
        }
        let client = ControlClient::new(transport).max_decoding_message_size(MESSAGE_LIMIT);
        Ok(client.max_encoding_message_size(MESSAGE_LIMIT))
    }
}
