//! The connections by which operators' calls are forwarded: one to each member, for all callers.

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

use crate::api::grpc::transport::serve::{LONGEST_CALL, MESSAGE_LIMIT};

/// A connection is given up after so long without a sign of life. Every call on it is in doubt then.
const SILENCE: Duration = Duration::from_secs(5);

/// A member that is up answers a health check within this, and the time that it takes to connect.
const PROBED_WITHIN: Duration = Duration::from_secs(1);

pub(crate) struct Peers {
    connections: Connections,
    raft: RaftNode,
}

impl Peers {
    pub(crate) fn new(channels: Arc<dyn Channels>, group: RaftNode) -> Arc<Self> {
        let connections = Connections::new(channels, |endpoint, connects_within| {
            tuned(endpoint, SILENCE).connect_timeout(connects_within).timeout(LONGEST_CALL)
        });
        Arc::new(Self { connections, raft: group })
    }

    /// A client of `node`, which has just answered. Without that proof, a change sent to a dead leader
    /// would be in doubt instead of going to the next one.
    pub(crate) async fn reach(
        &self,
        node: NodeId,
        address: &str,
    ) -> anyhow::Result<ControlClient<Transport>> {
        let connects_within = self.raft.silence();
        let way = self.connections.to(node, address, connects_within)?;
        let mut health = HealthClient::new(way.clone());
        let limit = PROBED_WITHIN + connects_within;
        let answer = tokio::time::timeout(limit, health.check(HealthCheckRequest::default())).await;
        if answer.is_err() {
            // The connection itself may be hung. Calls in progress keep using it.
            self.connections.forget(|peer| peer == node);
        }
        // An error without a source is the peer's refusal: it is alive, and the call will report
        // it.
        if let Err(status) = answer.context("it is too busy, or cut off")?
            && status.source().is_some()
        {
            bail!("{}", crate::member::dial::cause(&status));
        }
        let client = ControlClient::new(way).max_decoding_message_size(MESSAGE_LIMIT);
        Ok(client.max_encoding_message_size(MESSAGE_LIMIT))
    }
}
