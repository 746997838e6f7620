//! Keeps this version from running beside version 0.1.0, whose holders renew with the leader. Their
//! leases would end if this member were elected, and their leader would grant leases that never open.

use std::sync::Arc;
use std::time::Duration;

use anyhow::bail;
use futures::StreamExt;
use futures::stream::FuturesUnordered;
use leasehold_model::NodeId;
use leasehold_proto::peer::CopySnapshotRequest;
use leasehold_proto::peer::raft_client::RaftClient;
use leasehold_raft::identity::{Directory, Settings};
use leasehold_raft::network::Channels;
use leasehold_raft::state::State;
use leasehold_raft::store;
use tokio::sync::watch;
use tonic::Code;

use super::dial::Dialer;
use crate::support::thread::die;

/// How long a member may take to answer.
const ANSWERS_WITHIN: Duration = Duration::from_secs(2);

/// The pause between two rounds of questions.
const ASK_INTERVAL: Duration = Duration::from_millis(100);

/// Fails if a member answers with version 0.1.0. Call this before the store is opened. Returns
/// whether such a member may still appear.
pub(crate) async fn refuse(directory: &Directory, dialer: &Dialer) -> anyhow::Result<bool> {
    if super::timing::renews_with_voters(directory) {
        return Ok(false);
    }
    let state = match store::exists(&directory.store())? {
        true => store::last_state(&directory.store()).await?,
        false => State::default(),
    };
    ask_members(directory.settings(), &state, dialer).await.map(|()| true)
}

/// Ends the process if a member answers with version 0.1.0 before the cluster has left that version.
pub(crate) async fn exit_if_any_appears(
    settings: Settings,
    dialer: Arc<Dialer>,
    states: watch::Receiver<Arc<State>>,
) {
    loop {
        let state = states.borrow().clone();
        if state.renews_with_voters() {
            return;
        }
        if let Err(error) = ask_members(&settings, &state, &dialer).await {
            die(&error.to_string());
        }
        tokio::time::sleep(ASK_INTERVAL).await;
    }
}

async fn ask_members(settings: &Settings, state: &State, dialer: &Dialer) -> anyhow::Result<()> {
    let mut members = Vec::from_iter(
        state.members.iter().map(|(id, member)| (*id, &member.name, &member.address)),
    );
    // A member that has just joined has no log yet.
    if members.is_empty() {
        members.extend(settings.peers.iter().map(|peer| (peer.id, &peer.name, &peer.address)));
    }
    let mut answers = FuturesUnordered::new();
    for (node, name, address) in members.into_iter().filter(|(id, ..)| *id != settings.node) {
        answers.push(async move { (name, is_old(dialer, node, address).await) });
    }
    while let Some((name, is_old)) = answers.next().await {
        if is_old {
            bail!(
                "{name} runs version 0.1.0, which can't work beside this version; either stop all \
                 members and start them with this version, or upgrade all of them to 0.5.0 first"
            );
        }
    }
    Ok(())
}

/// Makes a call that every later version has. It asks for an empty range, so it has no effect.
async fn is_old(dialer: &Dialer, node: NodeId, address: &str) -> bool {
    let address = dialer.peer_address(node, address);
    let call = async {
        let channel = dialer.open(node, &address, ANSWERS_WITHIN).await.ok()?;
        let request = CopySnapshotRequest { min_index: 1, max_index: 0 };
        Some(RaftClient::new(channel).copy_snapshot(request).await.err()?.code())
    };
    tokio::time::timeout(ANSWERS_WITHIN, call).await == Ok(Some(Code::Unimplemented))
}
