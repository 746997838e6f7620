//! Finds the members, and connects to them.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use anyhow::{Context, anyhow};
use leasehold_daemon::member::cluster_file::ClusterFile;
use leasehold_daemon::member::dial;
use leasehold_node_core::observability::status::{self, Member};
use leasehold_proto::control::StatusRequest;
use leasehold_raft::identity::{Identity, Settings};
use serde::de::IgnoredAny;
use tonic::transport::Channel;

use crate::support::client::{CallError, Client, RESPONSE_LIMIT, Target};

/// How long a member may take for a connection, or for a reply.
const TIMEOUT: Duration = Duration::from_secs(15);

/// The virtual servers are only counted, since there may be thousands.
pub(super) type Status = status::Status<Vec<IgnoredAny>>;

/// A member that has replied.
pub(super) struct Opened {
    pub(super) client: Client,
    pub(super) status: Status,
    /// The status as the member wrote it, with any fields that this version does not know.
    pub(super) json: String,
}

pub(super) struct Members {
    /// Each member's address, by name.
    known: BTreeMap<String, String>,
    asked: BTreeSet<String>,
    /// Whether a daemon has listed the members.
    pub(super) is_complete: bool,
}

impl Members {
    /// Begins with the members that this node has saved, and those in its cluster file.
    pub(super) fn new(settings: Option<&Settings>, file: Option<&ClusterFile>) -> Self {
        let saved = settings.iter().flat_map(|settings| &settings.peers);
        let saved = saved.map(|peer| (peer.name.clone(), peer.address.clone()));
        let listed = file.iter().flat_map(|file| &file.members);
        let listed = listed.map(|member| (member.name.clone(), member.address.clone()));
        let asked = settings.iter().map(|own| own.name.clone()).collect();
        Self { known: saved.chain(listed).collect(), asked, is_complete: false }
    }

    /// The first status that lists members replaces what was known.
    pub(super) fn learn(&mut self, status: &Status) {
        let entry = |member: &Member| (member.name.clone(), member.address.clone());
        let listed: BTreeMap<_, _> = status.nodes.iter().map(entry).collect();
        self.asked.extend([status.node.name.clone()]);
        if !self.is_complete && !listed.is_empty() {
            (self.known, self.is_complete) = (listed, true);
        }
    }

    /// The names and addresses of the members that were not asked yet, if any.
    pub(super) fn next_round(&mut self) -> Option<BTreeMap<String, String>> {
        let mut round = self.known.clone();
        round.retain(|name, _| self.asked.insert(name.clone()));
        Some(round).filter(|round| !round.is_empty())
    }
}

pub(super) async fn dial(
    target: &Target,
    identity: Option<&Identity>,
    address: &str,
) -> anyhow::Result<Opened> {
    if let Some(remote) = target.redirected(address) {
        return open(remote.channel()).await;
    }
    let identity = identity
        .context("this host is no member yet, or you are not root; run `leasehold bundle` there")?;
    let opened = open(dial::from_command(identity.any_endpoint(address)?)).await;
    opened.map_err(|error| anyhow!("{address}: {error}; run `leasehold bundle` there"))
}

pub(super) async fn open(
    channel: impl Future<Output = anyhow::Result<Channel>>,
) -> anyhow::Result<Opened> {
    let mut client =
        Client::new(in_time(channel).await??).max_decoding_message_size(RESPONSE_LIMIT);
    let json = reply(client.status(StatusRequest::default())).await?.json;
    let status = serde_json::from_str(&json).context("reading the daemon's status")?;
    Ok(Opened { client, status, json })
}

pub(super) async fn reply<T>(
    call: impl Future<Output = tonic::Result<tonic::Response<T>>>,
) -> anyhow::Result<T> {
    Ok(in_time(call).await?.map_err(CallError)?.into_inner())
}

pub(super) async fn in_time<T>(work: impl Future<Output = T>) -> anyhow::Result<T> {
    tokio::time::timeout(TIMEOUT, work).await.map_err(|_| anyhow!("no reply within {TIMEOUT:?}"))
}
