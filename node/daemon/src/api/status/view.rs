//! Builds the output of `status`.

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;
use std::sync::Arc;

use leasehold_dataplane::fence::boot_now;
use leasehold_dataplane::link::vrrp::wire::Reason;
use leasehold_dataplane::service::Health;
use leasehold_model::{Code, Down, GroupId, Instance, MemberReport, NodeId, Role, Tag};
use leasehold_node_config::cluster_file::ArbiterSetting;
use leasehold_node_core::lease::member::OpenLeases;
use leasehold_node_core::lease::renewals::{Liveness, PathStatus};
use leasehold_node_core::observability::events::{NoQuorum, Outbox, ms};
use leasehold_node_core::observability::presence::Presence;
use leasehold_node_core::observability::real_servers::DirectorReport;
use leasehold_node_core::observability::status::{self, HolderCalls, Membership, Priority};
use leasehold_node_core::placement::{self, FailoverPreview, Successor};
use leasehold_node_core::quorum::votes::{share_a_vote, wanted_voters};
use leasehold_node_lease::{Outages, governor};
use leasehold_raft::clock::unix_ms;
use leasehold_raft::identity::Identity;
use leasehold_raft::lease::IDLE_INTERVAL;
use leasehold_raft::node::{Leadership, RaftNode};
use leasehold_raft::state::{Lease, Member, State};
use tokio::sync::watch;

use super::checks::LastResults;
use super::virtual_servers::Scope;
use crate::api::peers::Peers;
use crate::director::connections::link::StoreHandle;
use crate::director::health::CheckResults;
use crate::director::health::summary::Reasons;
use crate::director::lease::Lateness;
use crate::director::services::Loads;
use crate::director::tracking::TrackedResults;
use crate::director::vrrp::{InstanceView, VrrpView};
use crate::member::capacity::Figures;
use crate::member::{address, datagrams};
use crate::support::on_demand::OnDemand;

/// Read access to the state of the cluster and of this node, for `status`, `explain` and metrics.
#[derive(Clone)]
pub(crate) struct View {
    pub(crate) node: NodeId,
    pub(crate) name: String,
    pub(crate) incarnation: u64,
    pub(crate) is_director: bool,
    pub(crate) identity: Arc<Identity>,
    pub(crate) raft: RaftNode,
    /// For the failover preview, which comes from the leader, and for the holders' views.
    pub(crate) peers: Arc<Peers>,
    pub(crate) holder_calls: watch::Sender<HolderCalls>,
    pub(crate) governor: governor::Handle,
    pub(crate) open: watch::Receiver<OpenLeases>,
    pub(crate) lateness: watch::Receiver<Lateness>,
    pub(crate) health: watch::Receiver<Health>,
    pub(crate) reasons: watch::Receiver<Reasons>,
    pub(crate) check_results: OnDemand<CheckResults>,
    pub(crate) tracked_results: OnDemand<TrackedResults>,
    pub(crate) no_quorum: watch::Receiver<Option<NoQuorum>>,
    pub(crate) liveness: watch::Receiver<Liveness>,
    pub(crate) paths: watch::Receiver<Vec<PathStatus>>,
    pub(crate) outages: Outages,
    pub(crate) outbox: watch::Receiver<Outbox>,
    pub(crate) figures: watch::Receiver<Figures>,
    pub(crate) loads: watch::Receiver<Loads>,
    pub(crate) connections: StoreHandle,
    pub(crate) vrrp: watch::Receiver<VrrpView>,
    pub(crate) own_report: watch::Receiver<MemberReport>,
    pub(crate) address: address::Handle,
    pub(crate) data_dir: PathBuf,
    pub(crate) arbiter: Option<watch::Receiver<Option<ArbiterSetting>>>,
}

impl View {
    pub(crate) fn state(&self) -> Arc<State> {
        self.raft.state().borrow().clone()
    }

    fn timing(&self, state: &State) -> status::Timing {
        let timing = state.timing(self.raft.timing());
        let longer = state.retimed.and_then(|retimed| retimed.longer);
        status::Timing {
            auto: state.retimed.is_some_and(|retimed| retimed.auto),
            longer_ttl_ms: longer.map(|longer| ms(longer.ttl)),
            profile: timing.name().map(|profile| profile.to_string()),
            renew_ms: ms(timing.holder_interval()),
            ttl_ms: ms(timing.ttl),
        }
    }

    /// The status document as JSON. The fields that only the leader can compute are empty if there
    /// is no failover preview.
    pub(crate) fn status(
        &self,
        outlook: Option<&FailoverPreview>,
        last: &LastResults,
        scope: Scope<'_>,
    ) -> serde_json::Result<String> {
        let presence = self.presence();
        let state = &presence.state;
        let witnesses = self.health_reports(state);
        // Copy the values, so that no writer is blocked while the document is serialized.
        let vrrp = self.vrrp.borrow().clone();
        let scope = match scope {
            Scope::WithHolders(_) if presence.is_left_behind() => Scope::Own,
            Scope::WithHolders(_) | Scope::Own | Scope::Served | Scope::None => scope,
        };
        let virtual_servers = self.virtual_servers(state, &witnesses, outlook, last, scope);
        let Membership { cluster, node, nodes } = self.membership(&presence, &witnesses, outlook);
        serde_json::to_string(&status::Status {
            cluster,
            health: Some(self.cluster_health(&presence, outlook)),
            instances: self.instances(&presence, &vrrp, outlook),
            node,
            nodes,
            tracked: last.of_tracked(),
            vrrp_unknown: by_reason(&vrrp.unknown),
            virtual_servers,
        })
    }

    /// The part of the status document that other members fetch from a holder.
    pub(crate) fn served(&self, last: &LastResults) -> serde_json::Result<String> {
        let state = self.state();
        let virtual_servers = self.virtual_servers(&state, &[], None, last, Scope::Served);
        serde_json::to_string(&status::Served { virtual_servers })
    }

    /// The status document without instances and virtual servers.
    pub(crate) fn members(&self) -> serde_json::Result<String> {
        let presence = self.presence();
        let witnesses = self.health_reports(&presence.state);
        serde_json::to_string(&self.membership(&presence, &witnesses, None))
    }

    fn membership(
        &self,
        presence: &Presence,
        witnesses: &[DirectorReport<'_>],
        outlook: Option<&FailoverPreview>,
    ) -> Membership {
        let leadership = self.raft.leadership().borrow().clone();
        Membership {
            cluster: self.cluster(presence, &leadership, outlook),
            node: self.own_node(presence, &leadership),
            nodes: self.nodes(presence, witnesses, outlook),
        }
    }

    fn cluster(
        &self,
        presence: &Presence,
        leadership: &Leadership,
        outlook: Option<&FailoverPreview>,
    ) -> status::Cluster {
        let state = &presence.state;
        let last_leader = leadership.leader.and_then(|id| state.members.get(&id));
        let last_leader = last_leader.map(|member| member.name.clone());
        status::Cluster {
            applied: state.applied,
            armed: presence.is_armed(outlook),
            id: state.cluster.clone(),
            leader: if self.raft.has_leader() { last_leader.clone() } else { None },
            last_leader,
            leader_heard_ms_ago: self.raft.since_leader_contact().map(ms),
            may_be_outdated: presence.may_be_outdated(),
            moving: outlook.map(|outlook| outlook.moving),
            no_quorum: presence.no_quorum.as_ref().map(|lost| status::NoQuorum {
                committed: self.raft.known_committed(),
                leases_renewed: presence.liveness.has_quorum,
                others_may_serve: presence.others_may_serve(),
                silent: lost.voters.silent.clone(),
                since_unix_ms: lost.since_unix_ms,
                text: lost.voters.to_string(),
                voters: lost.voters.voters,
            }),
            pause: state.pause.as_ref().map(|pause| status::Pause {
                author: pause.author.clone(),
                index: pause.index,
                left_ms: pause.left_ms,
                message: pause.message.clone(),
                until_unix_ms: pause.until_unix_ms,
            }),
            quorum: if state.dynamic_quorum { "dynamic" } else { "fixed" }.to_owned(),
            quorum_auto: state.auto_quorum,
            revision: state.revision,
            silence: state.silence_at(unix_ms()).map(|silence| status::Silence {
                author: silence.author.clone(),
                message: silence.message.clone(),
                until_unix_ms: silence.until_unix_ms,
            }),
            term: leadership.term,
            timing: self.timing(state),
            voters_settled: self.raft.voters_are_settled()
                && state.voters == [wanted_voters(state, &presence.liveness.failed_members())],
            warnings: outlook.map(|outlook| outlook.warnings.clone()),
        }
    }

    fn own_node(&self, presence: &Presence, leadership: &Leadership) -> status::Node {
        let state = &presence.state;
        let name =
            |node| state.members.get(&node).map_or_else(String::new, |member| member.name.clone());
        let own = self.own_report.borrow().clone();
        let faults = own.ways.as_ref().map(|ways| placement::complaints(ways, name));
        let removed = *self.raft.removed().borrow();
        let lease_thread_late = self.lateness.borrow().status();
        let started =
            state.members.get(&self.node).map(|own| own.incarnation) == Some(self.incarnation);
        status::Node {
            connectivity_faults: faults,
            disk_full: own.full_disk().map(str::to_owned),
            fork_lost: self.has_lost_fork(),
            has_quorum: presence.liveness.has_quorum,
            id: self.node,
            lease_thread_late,
            name: self.name.clone(),
            notice: self.lost_address(),
            paths: self.paths(state),
            removed,
            started,
            starting: !started || own.lacks_first_results(state.revision),
            unreached: self.is_unreached(leadership),
        }
    }

    pub(crate) fn has_lost_fork(&self) -> bool {
        self.own_report.borrow().conditions.find(None, Code::ForkLost).is_some()
    }

    /// If this machine lacks the member's address: a message with the remedy.
    pub(crate) fn lost_address(&self) -> Option<String> {
        let own = self.own_report.borrow();
        own.conditions.find(None, Code::AddressLost).map(|lost| lost.text())
    }

    fn paths(&self, state: &State) -> Vec<status::Path> {
        let all = self.paths.borrow().clone();
        let describe = |path: &PathStatus| status::Path {
            degraded: path.is_degraded(&all),
            path: datagrams::describe(path.path),
            up: path.is_up,
            voter: state.name_of(path.voter),
        };
        all.iter().map(describe).collect()
    }

    fn nodes(
        &self,
        presence: &Presence,
        witnesses: &[DirectorReport<'_>],
        outlook: Option<&FailoverPreview>,
    ) -> Vec<status::Member> {
        let voters = self.raft.members().voters;
        // Both members of a pair count as voters, because scripts wait for that after a join.
        let take_turns = share_a_vote(&presence.state);
        let node = |(id, member): (&NodeId, &Member)| {
            let has_vote = voters.contains_key(id);
            let is_voter = has_vote || (take_turns && member.votes && member.incarnation > 0);
            let version = match *id == self.node {
                true => Some(env!("CARGO_PKG_VERSION")),
                false => outlook.and_then(|all| all.versions.get(&member.name)).map(String::as_str),
            };
            status::Member {
                absent: presence.absence(*id, member).map(|absence| status::Absence {
                    since_unix_ms: absence.since_unix_ms,
                    stopped: absence.stopped,
                }),
                address: member.address.clone(),
                checking: outlook.map(|outlook| outlook.checking.contains(id)),
                drained: member.drained,
                format: (member.incarnation > 0).then_some(member.format),
                has_vote,
                holds: presence.held_by(*id),
                id: *id,
                name: member.name.clone(),
                real_servers_down: down_count(witnesses, &member.name),
                role: Some(member.role),
                spare_addresses: presence.state.spare_addresses_of(*id).to_vec(),
                state: presence
                    .state_name(*id, member, leasehold_raft::clock::unix_ms())
                    .to_owned(),
                troubles: outlook.and_then(|all| all.troubles.get(&member.name)).cloned(),
                unreached_voters: outlook.and_then(|all| all.unreached_voters.get(id)).cloned(),
                version: version.map(str::to_owned),
                voter: is_voter,
            }
        };
        presence.state.members.iter().map(node).collect()
    }

    fn instances(
        &self,
        presence: &Presence,
        vrrp: &VrrpView,
        outlook: Option<&FailoverPreview>,
    ) -> Vec<status::Instance> {
        let state = &presence.state;
        let directors = state.members.values().filter(|member| member.role == Role::Director);
        let directors: Vec<_> = directors
            .map(|director| (director.name.as_str(), state.config.never_held_by(&director.name)))
            .collect();
        let mut tracking = self.tracking(state);
        let outages = self.running_outages(presence, outlook);
        let prospects = outlook.map(FailoverPreview::by_group).unwrap_or_default();
        let instances = presence.instances().into_iter().map(|(name, group, instance, lease)| {
            let vips: Vec<_> =
                instance.vips().map(|vip| format!("{}/{}", vip.address, vip.prefix)).collect();
            let (holder, (held, left)) = match presence.knows_holder(lease) {
                true => (lease.holder, self.lease_state(group, lease)),
                false => (None, ("unknown", None)),
            };
            let prospect = prospects.get(&group).copied();
            let holder = holder.and_then(|id| state.members.get(&id));
            let (next, no_next) = match prospect {
                _ if instance.shared => (None, None),
                Some(Successor::Next(next)) => (Some(next.clone()), None),
                Some(Successor::Nobody(why)) => (None, Some(why.clone())),
                None => (None, None),
            };
            status::Instance {
                cause: Some(lease.cause),
                copies: outlook
                    .into_iter()
                    .flat_map(|all| all.copies_of(group))
                    .map(|(director, copy)| (director, copy.name().to_owned()))
                    .collect(),
                epoch: lease.epoch,
                group,
                holder: holder.map(|member| member.name.clone()),
                holders: presence.holders(name),
                lease_ms_left: left,
                name: name.to_owned(),
                next,
                next_if_stopped: outlook.and_then(|all| all.successor_if_stopped(group)),
                no_next,
                outage_ms: outages.get(name).map(|outage| outage.ms),
                outage_precision: outages.get(name).map(|outage| outage.precision),
                pin: state.pins.get(&group).map(|node| state.name_of(*node)),
                priorities: priorities(&directors, (name, instance), outlook),
                since_unix_ms: lease.since_unix_ms,
                state: held.to_owned(),
                tracking: tracking.remove(name).unwrap_or_default(),
                unserved: presence.unserved(group, lease, prospect, false).or_else(|| {
                    let findings = outlook?.findings.as_ref()?;
                    Some(findings.find(name, Code::CloudUnattached)?.reason.clone())
                }),
                vips,
                vrrp: vrrp.instances.get(name).map(adverts),
            }
        });
        instances.collect()
    }

    /// The faults and remarks from tracking, by instance and director. A follower has only its own
    /// entries; the leader has every director's.
    fn tracking(&self, state: &State) -> BTreeMap<String, BTreeMap<String, Vec<String>>> {
        let reports = self.governor.reports();
        let own = self.own_report.borrow().clone();
        let mut all: BTreeMap<String, BTreeMap<String, Vec<String>>> = BTreeMap::new();
        for (id, member) in state.members.iter() {
            let report: &MemberReport = match reports.get(*id) {
                _ if *id == self.node => &own,
                Some(report) => &report.content,
                None => continue,
            };
            let tracking =
                report.conditions.iter().filter(|(_, found)| found.code.has(Tag::Tracking));
            for (instance, condition) in tracking {
                let directors = all.entry(instance.unwrap_or_default().to_owned()).or_default();
                directors.entry(member.name.clone()).or_default().push(condition.reason.clone());
            }
        }
        all
    }

    /// Each director's health check results. Only the leader has the results of other directors.
    pub(super) fn health_reports<'a>(&self, state: &'a State) -> Vec<DirectorReport<'a>> {
        let reports = self.governor.reports();
        let directors = state.members.iter().filter(|(_, member)| member.role == Role::Director);
        let witness = |(id, member): (&NodeId, &'a Member)| {
            let down = if *id == self.node {
                self.own_report.borrow().down.clone()
            } else {
                reports.get(*id).and_then(|report| report.content.down.clone())
            };
            DirectorReport { name: &member.name, down }
        };
        directors.map(witness).collect()
    }

    /// A lease's `state` and its remaining milliseconds. Only the holder knows the remaining time.
    fn lease_state(&self, group: GroupId, lease: &Lease) -> (&'static str, Option<u64>) {
        match lease.holder {
            None => ("unassigned", None),
            Some(holder) if holder != self.node => ("assigned", None),
            Some(_) => {
                let open = self.open.borrow();
                let mine = open.get(&group).filter(|held| held.epoch == lease.epoch);
                match mine.map(|held| held.until.since(boot_now())) {
                    Some(left) if !left.is_zero() => ("held", Some(ms(left))),
                    Some(_) | None => ("waiting", Some(0)),
                }
            }
        }
    }

    /// Whether connectivity is one-way: this node reaches the leader, but the leader's requests do
    /// not arrive here.
    pub(super) fn is_unreached(&self, leadership: &Leadership) -> bool {
        // Like the leader, allow for lost heartbeats and new connections.
        let limit = self.raft.connection_timeout() * 2 + IDLE_INTERVAL * 3;
        let reached = self.raft.leader_sent_within(leadership.term, limit);
        !leadership.is_leader && !reached && self.raft.has_leader()
    }

    /// Whether this leader has a report from every member.
    pub(crate) fn has_all_reports(&self) -> bool {
        let reports = self.governor.reports();
        self.raft.state().borrow().members.keys().all(|node| reports.get(*node).is_some())
    }
}

/// The priority of each director that may hold the instance: as configured, and after tracking if
/// the leader has said so. A shared instance has none. Each director comes with the instances that
/// it never holds.
fn priorities(
    directors: &[(&str, BTreeSet<&str>)],
    (name, instance): (&str, &Instance),
    outlook: Option<&FailoverPreview>,
) -> BTreeMap<String, Priority> {
    let candidates =
        directors.iter().filter(|(_, never)| !instance.shared && !never.contains(name));
    let mut priorities = BTreeMap::new();
    for &(director, _) in candidates {
        let configured = instance.priority_of(director);
        let deltas = outlook.and_then(|outlook| outlook.priority_deltas.get(director));
        let delta = deltas.map(|deltas| deltas.get(name).copied().unwrap_or(0));
        let effective = delta.map(|delta| placement::effective(configured, delta));
        priorities.insert(director.to_owned(), Priority { configured, effective });
    }
    priorities
}

/// How many real servers fail the checks of the director `name`. `None` if the local node has no
/// report from that director.
fn down_count(witnesses: &[DirectorReport<'_>], name: &str) -> Option<usize> {
    witnesses.iter().find(|director| director.name == name)?.down.as_ref().map(Down::count)
}

/// This node's VRRP advert counters for one instance.
fn adverts(instance: &InstanceView) -> status::Adverts {
    status::Adverts {
        dropped: by_reason(&instance.dropped),
        foreign_master: instance.foreign.map(|(source, priority)| status::ForeignMaster {
            address: source.to_string(),
            priority,
        }),
        heard: instance.heard,
        sent: instance.sent,
        unsent: instance.unsent.clone(),
    }
}

fn by_reason(counts: &BTreeMap<Reason, u64>) -> BTreeMap<String, u64> {
    let mut named = BTreeMap::new();
    named.extend(counts.iter().map(|(reason, count)| (reason.name().to_owned(), *count)));
    named
}
