//! The members that `--connect` names, and the choice among them.

use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::AtomicUsize;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use anyhow::{Context, anyhow};
use futures::StreamExt;
use futures::stream::FuturesUnordered;
use leasehold_daemon::member::dial::cause;
use leasehold_daemon::support::status::decode;
use leasehold_model::Role;
use leasehold_node_config::cluster_file::with_port;
use leasehold_proto::control::StatusRequest;
use leasehold_proto::control::control_client::ControlClient;
use leasehold_raft::identity::ClientCertificate;
use tonic::transport::Channel;

const CONNECTS_WITHIN: Duration = Duration::from_secs(5);

/// The head start of each member over the next in the list.
const HEAD_START: Duration = Duration::from_millis(200);

const KEEPALIVE_INTERVAL: Duration = Duration::from_secs(5);
/// On a slow link, a keepalive ping queues behind the file that is being sent.
const KEEPALIVE_TIMEOUT: Duration = Duration::from_secs(20);

#[derive(Clone)]
pub(super) struct Remote {
    pub(super) addresses: Vec<String>,
    pub(super) certificate: PathBuf,
    /// The member of the last call goes first, so that a command stays with it.
    first: Arc<AtomicUsize>,
}

impl Remote {
    pub(super) fn new(hosts: &[String], certificate: PathBuf) -> Self {
        let addresses = hosts.iter().map(|host| with_port(host.trim())).collect();
        Self { addresses, certificate, first: Arc::default() }
    }

    /// Connects to the first director that has a leader, or else to any member that answers.
    pub(super) async fn connect(&self, timeout: Duration) -> anyhow::Result<Channel> {
        let text = std::fs::read_to_string(&self.certificate).with_context(|| {
            format!("reading the client certificate {}", self.certificate.display())
        })?;
        let certificate = &ClientCertificate::parse(&text)?;
        let all = self.addresses.iter().enumerate().cycle().skip(self.first.load(Relaxed));
        let attempts =
            (0..).zip(all.take(self.addresses.len())).map(async |(turn, (nth, address))| {
                if turn > 0 {
                    tokio::time::sleep(HEAD_START * turn).await;
                }
                let channel = dial(certificate, address, timeout).await?;
                let is_usable =
                    self.addresses.len() == 1 || can_change(channel.clone()).await == Some(true);
                anyhow::Ok((nth, channel, is_usable))
            });
        let mut attempts = FuturesUnordered::from_iter(attempts);
        let (mut fallback, mut errors) = (None, Vec::new());
        while let Some(attempt) = attempts.next().await {
            match attempt {
                Ok((nth, channel, true)) => {
                    self.first.store(nth, Relaxed);
                    return Ok(channel);
                }
                Ok((_, channel, false)) => drop(fallback.get_or_insert(channel)),
                Err(error) => errors.push(format!("{error:#}")),
            }
        }
        fallback.ok_or_else(|| anyhow!(errors.join("; ")))
    }
}

async fn dial(
    certificate: &ClientCertificate,
    address: &str,
    timeout: Duration,
) -> anyhow::Result<Channel> {
    let endpoint = certificate.endpoint(address)?.connect_timeout(CONNECTS_WITHIN).timeout(timeout);
    // Without keepalives, a watch on a node that lost power would wait for ever.
    let endpoint = endpoint
        .http2_keep_alive_interval(KEEPALIVE_INTERVAL)
        .keep_alive_timeout(KEEPALIVE_TIMEOUT)
        .keep_alive_while_idle(true);
    endpoint.connect().await.map_err(|error| {
        let why = cause(&error);
        anyhow!("{address} does not answer as a member of this certificate's cluster: {why}")
    })
}

/// Whether the member is a director that has a leader. `None` if it does not say.
async fn can_change(channel: Channel) -> Option<bool> {
    let mut client = ControlClient::new(channel);
    let call = client.status(StatusRequest { members_only: true, ..StatusRequest::default() });
    let reply = tokio::time::timeout(CONNECTS_WITHIN, call).await.ok()?.ok()?;
    let status = decode(&reply.get_ref().json).ok()?;
    let own = status.nodes.iter().find(|member| member.name == status.node.name)?;
    Some(own.role == Some(Role::Director) && status.cluster.leader.is_some())
}
