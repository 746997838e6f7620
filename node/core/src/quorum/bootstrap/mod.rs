//! Decides what an empty host of a cluster file does: found the cluster, join it, or wait.
//!
//! Only the first director of the list founds, and only after an instant at which every listed host
//! was empty. No cluster existed among them at that instant, so a wiped host never founds a second.
//!
//! One round of inquiries does not show such an instant: between two replies, a host that has already
//! replied may join, and the last member may be wiped. So the founder needs two rounds with the same
//! replies. A host's `run` changes whenever it may have stopped being empty.

use std::collections::BTreeSet;

use leasehold_model::{NodeId, Role};
use leasehold_node_config::cluster_file::ListedMember;
use serde::{Deserialize, Serialize};

/// A host's reply to an inquiry.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum HostState {
    Empty {
        run: u64,
        members: Vec<ListedMember>,
    },
    /// The host is founding or joining right now.
    Joining,
    Member(MemberIdentity),
}

/// What a joining host needs to verify a member's certificate.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct MemberIdentity {
    pub cluster: String,
    pub node: NodeId,
    /// The fingerprint of the cluster's CA.
    pub ca: String,
}

/// Another listed host, with its reply or the reason why there is none.
pub type Reply = (ListedMember, Result<HostState, String>);

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Step {
    Found,
    /// Join through the first of these directors that agrees.
    Join(Vec<(ListedMember, MemberIdentity)>),
    /// Ask everyone again at once.
    Confirm,
    /// Ask again later. The text says for whom this host waits, and why.
    Wait(String),
}

#[derive(Debug, Default)]
pub struct Bootstrap {
    /// The last round, if it found every host empty.
    all_empty: Option<Vec<Reply>>,
}

impl Bootstrap {
    /// Handles one round of inquiries, with a reply from every host of `members` except `own`.
    pub fn handle_round(&mut self, members: &[ListedMember], own: &str, round: Vec<Reply>) -> Step {
        let previous = self.all_empty.take();
        let mut clusters = BTreeSet::new();
        let mut directors = Vec::new();
        for (host, reply) in round.iter().filter(|(host, _)| host.role == Role::Director) {
            if let Ok(HostState::Member(identity)) = reply {
                clusters.insert(&identity.cluster);
                directors.push((host.clone(), identity.clone()));
            }
        }
        if clusters.len() > 1 {
            let names: Vec<_> = directors.iter().map(|(host, _)| host.name.as_str()).collect();
            let names = names.join(", ");
            return Step::Wait(format!(
                "{names} are not in the same cluster; wipe the hosts of the cluster that is to go"
            ));
        }
        if !directors.is_empty() {
            return Step::Join(directors);
        }
        let obstacles: Vec<_> = round.iter().filter_map(|reply| obstacle(members, reply)).collect();
        if !obstacles.is_empty() {
            return Step::Wait(obstacles.join("; "));
        }
        match members.first().filter(|founder| founder.name != own) {
            Some(founder) => Step::Wait(format!("{} has not created it yet", founder.name)),
            None if previous.as_ref() == Some(&round) => Step::Found,
            None => {
                self.all_empty = Some(round);
                Step::Confirm
            }
        }
    }
}

/// Why this reply prevents a new cluster.
fn obstacle(own_list: &[ListedMember], (host, reply): &Reply) -> Option<String> {
    let ListedMember { name, address, .. } = host;
    Some(match reply {
        Ok(HostState::Empty { members, .. }) if members == own_list => return None,
        Ok(HostState::Empty { .. }) => format!("the cluster file of {name} lists other members"),
        Ok(HostState::Joining) => format!("{name} is joining a cluster"),
        Ok(HostState::Member(MemberIdentity { cluster, .. })) => {
            format!("the witness {name} is in cluster {cluster}, of which no director answers")
        }
        Err(why) => format!("{name} at {address}: {why}"),
    })
}

#[cfg(test)]
mod tests;
