//! Founding and joining by the cluster file. The product's [`Bootstrap`] decides. This file stands
//! in for the calls around it, without secrets and certificates.

use std::time::Duration;

use futures::future::join_all;
use leasehold_model::NodeId;
use leasehold_node_config::cluster_file::ListedMember;
use leasehold_node_core::quorum::bootstrap::{Bootstrap, HostState, MemberIdentity, Reply, Step};
use leasehold_raft::node::RaftNode;
use leasehold_raft::state::{Command, Outcome};
use prost::bytes::Bytes;
use serde::de::DeserializeOwned;
use serde_json::json;
use tokio::sync::watch;

use crate::host::Environment;
use crate::network::{Answer, DaemonRun, address_of, host_of};
use crate::plant::Plant;

pub(crate) const INQUIRE: &str = "/Admission/Inquire";
pub(crate) const ENROL: &str = "/Admission/Enrol";
pub(super) const CLUSTER: &str = "simulated";
pub(super) const FOUNDER: NodeId = NodeId(1);

const POLL_INTERVAL: Duration = Duration::from_millis(500);
const INQUIRY_TIMEOUT: Duration = Duration::from_secs(2);
const ENROLMENT_TIMEOUT: Duration = Duration::from_secs(15);

/// The daemon of a host that is not a member yet.
pub(crate) struct EmptyHost {
    pub(crate) life: DaemonRun,
    pub(crate) site: Environment,
    /// The reply to other hosts' inquiries.
    pub(crate) state: watch::Sender<HostState>,
}

impl EmptyHost {
    /// Runs until this host has founded the cluster or joined it.
    pub(crate) async fn run(self) {
        let (own, mut bootstrap) = (self.life.0, Bootstrap::default());
        let members: Vec<_> =
            self.site.listed.clone().map(|host| listed(&self.site, host)).collect();
        let name = self.site.ledger().name(own);
        let identity = loop {
            if *self.state.borrow() == HostState::Joining {
                let run = self.site.world.lock().now;
                self.state.send_replace(HostState::Empty { run, members: members.clone() });
            }
            let others = self.site.listed.clone().filter(|host| *host != own);
            let round = join_all(others.map(|host| self.inquire(host, &members))).await;
            match bootstrap.handle_round(&members, &name, round) {
                Step::Confirm => continue,
                Step::Wait(why) => self.site.world.lock().note(own, "waits", &json!(why)),
                Step::Found => break self.found(),
                Step::Join(directors) => {
                    if let Some(identity) = self.join(directors).await {
                        break identity;
                    }
                }
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        };
        self.site.ledger().identities.insert(own, identity);
    }

    async fn inquire(&self, host: usize, members: &[ListedMember]) -> Reply {
        let mut reply = self.call((host, None), INQUIRE, INQUIRY_TIMEOUT).await;
        if reply.is_none() && self.site.plant == Some(Plant::UnreachableCountsAsEmpty) {
            reply = Some(HostState::Empty { run: 0, members: members.to_vec() });
        }
        (listed(&self.site, host), reply.ok_or_else(|| "no answer".to_owned()))
    }

    fn found(&self) -> MemberIdentity {
        self.state.send_replace(HostState::Joining);
        let (own, mut world) = (self.life.0, self.site.world.lock());
        if world.tally.contains_key("founded") {
            world.report_violation(format!("host {own} founded a second cluster"));
        }
        world.note(own, "founded", &json!(null));
        founder_of(CLUSTER)
    }

    async fn join(&self, directors: Vec<(ListedMember, MemberIdentity)>) -> Option<MemberIdentity> {
        self.state.send_replace(HostState::Joining);
        for (director, identity) in directors {
            let to = (host_of(&director.address)?, Some(identity.node));
            if let Some(node) = self.call(to, ENROL, ENROLMENT_TIMEOUT).await {
                self.site.world.lock().note(self.life.0, "joined", &json!(node));
                return Some(MemberIdentity { node, ..identity });
            }
        }
        None
    }

    async fn call<T: DeserializeOwned>(
        &self,
        to: (usize, Option<NodeId>),
        path: &str,
        limit: Duration,
    ) -> Option<T> {
        let answered = self.site.network.call(self.life, to, path.to_owned(), Bytes::new());
        let (_, body, _) = tokio::time::timeout(limit, answered).await.ok()?.ok()?;
        serde_json::from_slice(&body).ok()
    }
}

fn listed(site: &Environment, host: usize) -> ListedMember {
    let name = site.ledger().name(host);
    ListedMember { name, address: address_of(host), role: site.shape.role(host) }
}

pub(crate) fn founder_of(cluster: &str) -> MemberIdentity {
    MemberIdentity { cluster: cluster.to_owned(), node: FOUNDER, ca: String::new() }
}

pub(crate) fn json_answer(body: &serde_json::Value) -> Answer {
    (http::HeaderMap::new(), body.to_string().into(), None)
}

/// Admits `host` in place of any member of its name. Returns its id, or `None` for a refusal.
pub(crate) async fn admit(site: &Environment, raft: &RaftNode, host: usize) -> Option<NodeId> {
    if !raft.has_leader() {
        return None;
    }
    let ListedMember { name, address, role } = listed(site, host);
    let replaces = raft.state().borrow().node_named(&name).map(|(node, _)| node);
    let command = Command::Enrol { name, address, role, replaces };
    let proposed = raft.propose(command).await.ok()?;
    let Outcome::Admitted { node, .. } = proposed.outcome else { return None };
    Some(node)
}
