//! The log entries that a simulated daemon proposes at startup and on an operator's request.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use leasehold_model::{Config, GroupId, NodeId, Role, Script, TrackScript, Weight};
use leasehold_node_core::quorum::bootstrap::MemberIdentity;
use leasehold_raft::leadership::Reason;
use leasehold_raft::lease::{Profile, Timing};
use leasehold_raft::node::Proposed;
use leasehold_raft::state::{
    Cause, Command, FORMAT, ForkId, MigrationChange, Note, Outcome, Part, State, TimingSource,
};
use serde_json::json;
use tokio::sync::mpsc;

use super::ancestry::Ancestry;
use super::joining::{CLUSTER, FOUNDER};
use super::{Parts, RaftNode, formats, migration};
use crate::keepalived::INSTANCES;
use crate::network::{DaemonRun, Moved, address_of};
use crate::plant::Plant;

/// A change of the voters is given up after this long.
const VOTE_WITHIN: Duration = Duration::from_secs(2);
const PAUSE: Duration = Duration::from_millis(100);
/// The `router_id` key that stores the change counter. Nothing else reads this key.
const COUNTER: &str = "changes";

/// The last byte of the VIP that only a copy of the cluster has.
pub(crate) const VIP_OF_COPY: u8 = 101;

/// An operator's request.
#[derive(Clone, Copy, Debug)]
pub(crate) enum OperatorRequest {
    /// Apply the next change on top of the current configuration.
    Configure,
    /// Like `Configure`, but does nothing if the configuration already has the extra address. That
    /// address is the one that moves between groups.
    RestoreAddress,
    Drain(usize, bool),
    /// Pin the group to a host.
    Pin(GroupId, usize),
    Unpin(GroupId),
    /// `move` and `unpin` for the instance that prefers this host, if a client check has moved it.
    MoveBack,
    /// Grant the group to a host, whether or not its holder has failed.
    Revoke(GroupId, usize),
    /// Promote or demote a host.
    Vote(usize, bool),
    /// `member remove`.
    Remove(usize),
    /// `quorum dynamic`.
    DynamicQuorum,
    /// Transfer leadership to another voter.
    Transfer,
    /// Change the timing to this profile, or back to the initial profile if `None`.
    Retime(Option<Profile>),
    /// Add this many entries to the log, which change nothing.
    FillLog(u64),
    Overrule(ForkId),
    /// Take the next step towards a new rehearsal.
    Rehearse,
    /// `migrate switch`.
    Switch,
}

/// Results that the cluster has acknowledged to its clients.
#[derive(Debug, Default)]
pub(crate) struct Ledger {
    /// The identity of each host that has been admitted.
    pub(crate) identities: BTreeMap<usize, MemberIdentity>,
    /// The identity under which each daemon ran. A wipe or `recover` changes that of its host.
    pub(crate) runs: BTreeMap<DaemonRun, MemberIdentity>,
    /// Whether a host was asked to give up its vote since the cluster was last whole.
    pub(crate) has_demoted: bool,
    /// The revision of each acknowledged change, by change number.
    pub(crate) acknowledged: BTreeMap<u64, u64>,
    pub(crate) ancestry: Ancestry,
    /// The spare machines that have taken the name of another host, with that host.
    pub(crate) namesakes: BTreeMap<usize, usize>,
    /// The latest incarnation of any daemon. Real incarnations follow the wall clock.
    pub(crate) incarnation: u64,
    /// Whether the next configuration of a copy of the cluster has a VIP of the original.
    pub(crate) copy_contests: bool,
    /// The spare votes with which a pair has been armed.
    pub(crate) armed_with: BTreeSet<NodeId>,
}

impl Ledger {
    pub(crate) fn name(&self, host: usize) -> String {
        format!("host-{}", self.namesakes.get(&host).unwrap_or(&host))
    }

    pub(crate) fn node(&self, host: usize) -> Option<NodeId> {
        self.identities.get(&host).map(|identity| identity.node)
    }
}

pub(super) async fn run(
    parts: Parts,
    raft: RaftNode,
    mut requests: mpsc::Receiver<OperatorRequest>,
) {
    tokio::spawn(record_start(parts.clone(), raft.clone()));
    while let Some(request) = requests.recv().await {
        tokio::spawn(handle_request(parts.clone(), raft.clone(), request));
    }
}

/// Founds the cluster on its first node, and commits this daemon's incarnation, as the real daemon
/// does. That entry ends the leases of earlier incarnations. A new address follows it.
async fn record_start(parts: Parts, raft: RaftNode) {
    let (node, incarnation, format) = (parts.node, parts.life.1, parts.format);
    if node == FOUNDER {
        // An earlier run may have initialised Raft already.
        drop(raft.found().await);
    }
    loop {
        let state = raft.state().borrow().clone();
        let started = state.members.get(&node).filter(|member| member.incarnation >= incarnation);
        let command = if let Some(member) = started {
            let address = address_of(parts.host());
            if member.address == address {
                return;
            }
            Command::Address { node, address }
        } else if node == FOUNDER && state.cluster.is_empty() {
            let (name, address) = ("host-0".to_owned(), address_of(0));
            Command::Found { cluster: CLUSTER.to_owned(), name, address }
        } else if node == FOUNDER
            && let Some(default) = state.next_default()
        {
            if default == Command::AutoQuorum && parts.plant == Some(Plant::DynamicByDefault) {
                Command::DynamicQuorum(true)
            } else {
                default
            }
        } else {
            Command::Started { node, incarnation, format }
        };
        if let Ok(proposed) = raft.propose(command).await {
            let mut state = raft.state();
            if state.wait_for(|state| state.applied >= proposed.index).await.is_err() {
                return;
            }
            if !matches!(proposed.outcome, Outcome::Refused(_)) {
                continue;
            }
        }
        tokio::time::sleep(PAUSE).await;
    }
}

async fn propose(raft: &RaftNode, command: Command) -> Result<Proposed, String> {
    raft.propose(command).await.map_err(|error| error.to_string())
}

async fn handle_request(parts: Parts, raft: RaftNode, request: OperatorRequest) {
    let node = |host: usize| parts.ledger().node(host);
    let state = raft.state().borrow().clone();
    let is_of_leader = matches!(request, OperatorRequest::Revoke(..) | OperatorRequest::Transfer);
    let result = match request {
        _ if parts.role() == Role::Witness && !is_of_leader => return,
        OperatorRequest::RestoreAddress if !changes(&state).is_multiple_of(4) => {
            return;
        }
        OperatorRequest::Configure | OperatorRequest::RestoreAddress => {
            configure(&parts, &raft).await
        }
        OperatorRequest::Drain(host, drained) => match node(host) {
            Some(node) if state.members.get(&node).is_none_or(|own| own.drained == drained) => {
                return;
            }
            Some(node) => propose(&raft, Command::Drain { node, drained }).await.map(drop),
            None => Ok(()),
        },
        OperatorRequest::Pin(group, host) => match node(host) {
            Some(node) => propose(&raft, Command::Pin { group, node }).await.map(drop),
            None => Ok(()),
        },
        OperatorRequest::Unpin(group) => propose(&raft, Command::Unpin { group }).await.map(drop),
        OperatorRequest::Remove(host) => match node(host) {
            Some(node) => propose(&raft, Command::Remove { node }).await.map(drop),
            None => Ok(()),
        },
        OperatorRequest::MoveBack => move_back(&raft, parts.node, parts.host()).await,
        OperatorRequest::Revoke(group, host) => revoke(&parts, &raft, group, node(host)).await,
        OperatorRequest::Vote(host, votes) => {
            let differs =
                |node: &NodeId| state.members.get(node).is_some_and(|member| member.votes != votes);
            let Some(node) = node(host).filter(differs) else { return };
            vote(&parts, &raft, node, votes).await
        }
        OperatorRequest::DynamicQuorum => {
            propose(&raft, Command::DynamicQuorum(true)).await.map(drop)
        }
        OperatorRequest::Retime(profile) => {
            let to = profile.map_or(parts.timing, Timing::profile);
            if state.timing(parts.timing) == to {
                return;
            }
            let (from, to) = (Box::new(parts.timing), Box::new(to));
            let done =
                propose(&raft, Command::Retime { from, to, choice: TimingSource::Manual }).await;
            done.map(|_| parts.world.lock().note(parts.host(), "retimed", &json!(profile)))
        }
        OperatorRequest::Overrule(fork) => {
            propose(&raft, Command::Overrule { fork }).await.map(drop)
        }
        OperatorRequest::Rehearse => rehearse(&parts, &raft, &state).await,
        OperatorRequest::Switch => propose(&raft, migration::arm(&parts, &state)).await.map(drop),
        OperatorRequest::FillLog(entries) => fill_log(&raft, entries).await,
        OperatorRequest::Transfer => {
            raft.change_leader(Reason::Stalls).await.map_err(|error| error.to_string())
        }
    };
    let event = json!({"errand": format!("{request:?}"), "refused": result.err()});
    parts.world.lock().note(parts.host(), "errand", &event);
}

async fn rehearse(parts: &Parts, raft: &RaftNode, state: &State) -> Result<(), String> {
    let change = match &state.migration {
        Some(_) if !state.is_rehearsing() => MigrationChange::Forget,
        None if state.config.instances.is_empty() => MigrationChange::Begin,
        Some(_) | None => return configure(parts, raft).await,
    };
    propose(raft, Command::Migration(change)).await.map(drop)
}

async fn fill_log(raft: &RaftNode, entries: u64) -> Result<(), String> {
    for _ in 0..entries {
        propose(raft, Command::Drain { node: raft.node(), drained: false }).await?;
    }
    Ok(())
}

async fn revoke(
    parts: &Parts,
    raft: &RaftNode,
    group: GroupId,
    holder: Option<NodeId>,
) -> Result<(), String> {
    let state = raft.state().borrow().clone();
    let lease = state.leases.get(&group);
    let holder = holder.filter(|node| state.role_of(*node) == Some(Role::Director));
    let (Some(lease), Some(holder)) = (lease, holder) else { return Ok(()) };
    propose(raft, Command::Grant { group, holder, replaces: lease.epoch, cause: Cause::Expired })
        .await?;
    parts.world.lock().note(parts.host(), "revoked", &json!(group));
    Ok(())
}

/// Changes the voters at once, where the membership loop would first wait for a quiet moment.
async fn vote(parts: &Parts, raft: &RaftNode, node: NodeId, votes: bool) -> Result<(), String> {
    parts.ledger().has_demoted |= !votes;
    let outcome = propose(raft, Command::Vote { node, votes }).await?.outcome;
    if let Outcome::Refused(why) = outcome {
        return Err(why);
    }
    parts.world.lock().note(parts.host(), "voters_changed", &json!({"node": node, "votes": votes}));
    let change = async { if votes { raft.promote(node).await } else { raft.demote(node).await } };
    let changed = tokio::time::timeout(VOTE_WITHIN, change).await;
    changed.map_err(|error| error.to_string())?.map_err(|error| error.to_string())
}

/// The number of configuration changes that `state` has applied.
pub(crate) fn changes(state: &State) -> u64 {
    let counter = state.config.global.router_id.get(COUNTER);
    counter.and_then(|text| text.parse().ok()).unwrap_or(0)
}

/// Proposes each changed item as a separate log entry, so that faults and other writers can
/// interleave.
async fn in_parts(raft: &RaftNode, base: &State, config: &Config) -> Result<Proposed, String> {
    let mut last: Option<Proposed> = None;
    for part in base.parts(config, Note::default(), 1) {
        let follows = last.map(|last| last.index);
        last = Some(propose(raft, Command::Revise(Part { follows, ..part })).await?);
    }
    last.ok_or_else(|| "the revision has no parts".to_owned())
}

async fn move_back(raft: &RaftNode, node: NodeId, host: usize) -> Result<(), String> {
    let mut state = raft.state();
    let group = state.borrow().groups[&format!("VI_{}", host + 1)];
    if state.borrow().client_check_failures.contains(&(group, node)) {
        while propose(raft, Command::Pin { group, node }).await.is_err() {
            tokio::time::sleep(PAUSE).await;
        }
        let arrived =
            state.wait_for(|state| state.leases[&group].holder == Some(node)).await.map(drop);
        arrived.map_err(|error| error.to_string())?;
        while propose(raft, Command::Unpin { group }).await.is_err() {
            tokio::time::sleep(PAUSE).await;
        }
    }
    Ok(())
}

/// Proposes the next configuration, which increments the change counter and moves an address.
async fn configure(parts: &Parts, raft: &RaftNode) -> Result<(), String> {
    let state = raft.state().borrow().clone();
    let number = changes(&state) + 1;
    let floor = highest(parts);
    let tests_placement = parts.world.lock().tests_placement;
    let mut config = match parts.moved {
        _ if tests_placement => placement_document(number),
        _ if parts.world.lock().cloud.is_some() => cloud_document(number),
        _ if parts.world.lock().keepalived.is_some() => migration_document(number, &state),
        Moved(0) => document(number),
        Moved(_) => copy_document(number, parts.ledger().copy_contests),
    }?;
    if parts.world.lock().receiver.is_some() {
        config.global.alerts.ntfy = Some("http://receiver".into());
    }
    let change = parts.ledger().ancestry.mark(&mut config, &state);
    // All hosts restore the address at the same time, whereas real daemons take turns. Drafts of
    // several entries would keep replacing each other, so use a single entry for this change.
    let restores_address = number % 4 == 1;
    let commit = async |config: Config| match number.is_multiple_of(3) && !restores_address {
        true => in_parts(raft, &state, &config).await,
        false => {
            propose(raft, Command::apply_whole(config, Some(state.revision), Note::default())).await
        }
    };
    let is_mixed = state.common_format() < FORMAT;
    let done = match is_mixed || number.is_multiple_of(5) {
        true => match commit(formats::with_newest_setting(config.clone())).await {
            Err(why) if is_mixed => {
                parts.world.lock().note(parts.host(), "too_new", &json!(why));
                commit(config).await?
            }
            done => done?,
        },
        false => commit(config).await?,
    };
    let Outcome::Applied { revision, changed: true } = done.outcome else {
        return Err(format!("{:?}", done.outcome));
    };
    parts.ledger().ancestry.acknowledge(change);
    let mut world = parts.world.lock();
    world.note(parts.host(), "configured", &json!({"number": number, "revision": revision}));
    if world.forks.is_some() {
        return Ok(());
    }
    if let Some(earlier) = parts.ledger().acknowledged.insert(number, revision.0) {
        world.report_violation(format!(
            "change {number} was acknowledged twice, as revisions {earlier} and {revision}"
        ));
    }
    if number <= floor {
        world.report_violation(format!("change {number} was acknowledged after change {floor}"));
    }
    Ok(())
}

/// The number of the latest acknowledged change.
fn highest(parts: &Parts) -> u64 {
    parts.ledger().acknowledged.keys().next_back().copied().unwrap_or(0)
}

/// The configuration after `number` changes: four instances with one address each. An extra address
/// moves from VI_1 to VI_2 to VI_3, and is then absent for one change. In every second cycle the
/// extra address goes to VI_4 instead of VI_2. VI_1 prefers the first host. VI_4 is shared in two
/// of every three configurations.
fn document(number: u64) -> Result<Config, String> {
    let mut instances = serde_json::Map::new();
    let visited = if number % 8 == 6 { 4 } else { number % 4 };
    for vrid in 1..=4_u64 {
        let mut vips = vec![vip(vrid)];
        if visited == vrid {
            vips.push(vip(9));
        }
        instances.insert(
            format!("VI_{vrid}"),
            json!({"virtual_router_id": vrid, "interface": "eth0", "virtual_ipaddress": vips}),
        );
    }
    instances["VI_1"]["director"] = json!({"host-0": {"priority": 150}});
    instances["VI_4"]["interface"] = json!("lo");
    instances["VI_4"]["shared"] = json!(number % 3 != 2);
    let text = json!({
        "global": {"router_id": {COUNTER: number.to_string()}},
        "instance": instances,
    });
    serde_json::from_value(text).map_err(|error| error.to_string())
}

/// The configuration of a copy of the cluster: a VIP of its own, and perhaps one of the original.
fn copy_document(number: u64, contests: bool) -> Result<Config, String> {
    let instance = |last: u8| {
        let vips = [vip(last.into())];
        let settings = json!({"virtual_router_id": last + 100, "interface": "eth0", "virtual_ipaddress": vips});
        (format!("TEST_{last}"), settings)
    };
    let lasts = [VIP_OF_COPY].into_iter().chain(contests.then_some(1));
    let instances: serde_json::Map<_, _> = lasts.map(instance).collect();
    let text =
        json!({"global": {"router_id": {COUNTER: number.to_string()}}, "instance": instances});
    serde_json::from_value(text).map_err(|error| error.to_string())
}

/// The configuration for testing placement. VI_1 prefers the first host, and needs the script
/// `vital`. VI_2 prefers the second host, and loses priority without the script `bonus`.
fn placement_document(number: u64) -> Result<Config, String> {
    let instance = |vrid: u64, [first, second]: [u8; 2]| {
        json!({
            "virtual_router_id": vrid, "interface": "eth0", "virtual_ipaddress": [vip(vrid)],
            "client_check": 80,
            "director": {"host-0": {"priority": first}, "host-1": {"priority": second}},
        })
    };
    let service =
        |last: u8| json!({"service": {"address": format!("192.0.2.{last}:80")}, "real_server": []});
    let text = json!({
        "global": {"router_id": {COUNTER: number.to_string()}},
        "instance": {"VI_1": instance(1, [150, 120]), "VI_2": instance(2, [120, 150])},
        "virtual_server": [service(1), service(2)],
    });
    let mut config: Config = serde_json::from_value(text).map_err(|error| error.to_string())?;
    for (instance, (name, weight)) in
        config.instances.values_mut().zip([("vital", 0), ("bonus", -60)])
    {
        let script = Script { command: "/bin/true".to_owned(), user: None, group: None };
        config.scripts.insert(name.to_owned(), TrackScript::new(script));
        instance
            .tracking
            .scripts
            .insert(name.to_owned(), Weight { weight: Some(weight), reverse: false });
    }
    Ok(config)
}

/// The configuration in a cloud. VI_1 is in AWS and prefers the first host. VI_2 is at Hetzner.
fn cloud_document(number: u64) -> Result<Config, String> {
    let instance = |vrid: u64, provider: &str| {
        json!({
            "virtual_router_id": vrid, "interface": "eth0", "virtual_ipaddress": [vip(vrid)],
            "cloud": {provider: {}},
        })
    };
    let mut instances = json!({"VI_1": instance(1, "aws"), "VI_2": instance(2, "hetzner")});
    instances["VI_1"]["director"] = json!({"host-0": {"priority": 150}});
    let text =
        json!({"global": {"router_id": {COUNTER: number.to_string()}}, "instance": instances});
    serde_json::from_value(text).map_err(|error| error.to_string())
}

/// keepalived's instances during and after a migration, and otherwise none.
fn migration_document(number: u64, state: &State) -> Result<Config, String> {
    let count = if state.migration.is_some() { INSTANCES.len() } else { 0 };
    let all = INSTANCES[..count].iter().zip(1..);
    let instances = serde_json::Map::from_iter(all.map(|((name, _), vrid)| {
        let settings = json!({
            "virtual_router_id": vrid, "interface": "eth0", "virtual_ipaddress": [vip(vrid)],
        });
        ((*name).to_owned(), settings)
    }));
    let text =
        json!({"global": {"router_id": {COUNTER: number.to_string()}}, "instance": instances});
    serde_json::from_value(text).map_err(|error| error.to_string())
}

fn vip(last: u64) -> serde_json::Value {
    json!({"address": format!("192.0.2.{last}"), "prefix": 32})
}
