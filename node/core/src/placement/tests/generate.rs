//! Generates clusters with everything that bears on placement.

use leasehold_model::{
    AttachmentStatus, AwsSettings, ClientCheck, ClientCheckResult, ClientFailure, Cloud,
    Connectivity, Down, Network, Severity, Tag,
};
use leasehold_raft_core::state::{Command, Entry, PauseChange};
use proptest::prelude::*;
use proptest::sample::select;

use super::*;
use crate::host::tracking::LINK;

const MEMBERS: u64 = 4;

/// Placement derives these from other facts.
const DERIVED: [Code; 13] = [
    Code::Witness,
    Code::MemberUnreachable,
    Code::Drained,
    Code::Stopping,
    Code::Lagging,
    Code::InterfaceDown,
    Code::SharedOnLink,
    Code::Yielding,
    Code::RoutesUnchecked,
    Code::ClientNetwork,
    Code::ClientCheckFailedBefore,
    Code::CloudUnattached,
    Code::CloudUntested,
];

const CLOUD_FAILURES: [(Code, Severity); 6] = [
    (Code::CloudFailed, Severity::Warning),
    (Code::CloudFailed, Severity::Suspect),
    (Code::CloudRecovered, Severity::Suspect),
    (Code::CloudAttachFailed, Severity::Notice),
    (Code::CloudAttachFailed, Severity::Warning),
    (Code::CloudAttachFailed, Severity::Suspect),
];

/// A healthy cluster, and what is changed in it: for which member, and for which instance.
#[derive(Clone, Debug)]
pub(super) struct Scenario {
    instances: Vec<Setup>,
    changes: Vec<(u64, usize, Change)>,
}

#[derive(Clone, Debug)]
struct Setup {
    kind: Kind,
    priorities: Vec<u8>,
    holder: Option<u64>,
    delay_ms: u32,
}

#[derive(Clone, Copy, Debug, PartialEq)]
enum Kind {
    Plain,
    NoPreemption,
    FollowsRole,
    Shared,
    InCloud,
    Checked,
}

#[derive(Clone, Copy, Debug)]
enum Change {
    Report(Reported),
    Lag(Lag),
    Silence,
    Drain,
    Witness,
    Pause,
    Expire,
    Pin,
    Handover,
    Exclude,
    Yield,
    FailClientCheck,
    LostClientCheck,
}

#[derive(Clone, Copy, Debug)]
enum Reported {
    Condition(Code),
    Weight(i16),
    WeightedLinkDown,
    InterfaceDown,
    Neighbours,
    RealServersDown,
    Unchecked,
    Looking,
    Route { cut_off: bool, is_longstanding: bool },
    HellosLost,
    Stopping,
    CloudFailure(Code, Severity),
    CloudUntested,
    HadAddresses,
}

fn any_report() -> impl Strategy<Value = Reported> {
    use Reported::*;
    let is_of_cloud = |code| CLOUD_FAILURES.iter().any(|(known, _)| *known == code);
    let codes =
        Code::ALL.iter().copied().filter(|code| !DERIVED.contains(code) && !is_of_cloud(*code));
    let plain = vec![
        WeightedLinkDown,
        InterfaceDown,
        Neighbours,
        RealServersDown,
        Unchecked,
        Looking,
        HellosLost,
        Stopping,
        CloudUntested,
        HadAddresses,
    ];
    prop_oneof![
        3 => select(Vec::from_iter(codes)).prop_map(Condition),
        3 => select(plain),
        3 => select(&CLOUD_FAILURES).prop_map(|(code, severity)| CloudFailure(code, severity)),
        1 => (-60..60i16).prop_map(Weight),
        1 => any::<[bool; 2]>().prop_map(|[cut_off, is_longstanding]| Route { cut_off, is_longstanding }),
    ]
}

pub(super) fn any_scenario() -> impl Strategy<Value = Scenario> {
    use Change::{
        Drain, Exclude, Expire, FailClientCheck, Handover, LostClientCheck, Pause, Pin, Silence,
        Witness, Yield,
    };
    use Kind::*;
    let setup = (
        select(vec![Plain, Plain, NoPreemption, FollowsRole, Shared, InCloud, InCloud, Checked]),
        prop::collection::vec(select(vec![100, 100, 100, 100, 0, 50, 120, 255]), 4),
        prop::option::weighted(0.8, prop_oneof![Just(1), 1..=MEMBERS]),
        select(vec![0, 1000, 20_000]),
    );
    let setup = setup.prop_map(|(kind, priorities, holder, delay_ms)| Setup {
        kind,
        priorities,
        holder,
        delay_ms,
    });
    let lags = vec![Lag::Probation, Lag::Starting, Lag::Behind, Lag::Stuck, Lag::Unreached];
    let change = prop_oneof![
        12 => any_report().prop_map(Change::Report),
        1 => select(lags).prop_map(Change::Lag),
        2 => select(vec![Silence, Drain, Drain, Witness, Pause]),
        3 => select(vec![Expire, Pin, Pin, Handover, Exclude, Yield]),
        3 => select(vec![FailClientCheck, LostClientCheck]),
    ];
    let instances = prop_oneof![3 => prop::collection::vec(setup.clone(), 1..4), 1 => prop::collection::vec(setup, 4..12)];
    (instances, prop::collection::vec((1..=MEMBERS, 0..12usize, change), 0..14))
        .prop_map(|(instances, changes)| Scenario { instances, changes })
}

impl Scenario {
    pub(super) fn world(&self) -> World {
        let mut world = World::empty(4);
        world.revision = Revision(1);
        for node in 1..=MEMBERS {
            let mut ways = Connectivity { revision: Revision(1), ..Connectivity::default() };
            let others = (1..=MEMBERS).filter(|other| *other != node).map(NodeId);
            ways.hearing.entry("eth0".to_owned()).or_default().directors.extend(others);
            let report = world.report(node);
            report.without_neighbours.insert("eth0".to_owned());
            (report.ways, report.tracked, report.down) =
                (Some(ways), Some(Revision(1)), Some(Down::default()));
        }
        for (index, setup) in self.instances.iter().enumerate() {
            setup.add_to(&mut world, &format!("g{index}"));
        }
        for (node, instance, change) in &self.changes {
            change.apply(&mut world, NodeId(*node), instance % self.instances.len());
        }
        for group in std::mem::take(&mut world.groups) {
            if !group.instance.shared {
                world.groups.push(group);
                continue;
            }
            world.groups.extend((1..=MEMBERS).map(|node| {
                let owner = Some(NodeId(node));
                let holder = if owner <= group.holder { owner } else { None };
                let over = group.over || holder.is_none();
                world::Group { owner, holder, over, pin: None, handover: None, ..group.clone() }
            }));
        }
        world
    }
}

impl Setup {
    fn add_to(&self, world: &mut World, name: &str) {
        let group = world.add(name, &self.priorities);
        (group.holder, group.over) = (self.holder.map(NodeId), self.holder.is_none());
        (group.epoch, group.instance.preempt_delay_ms) = (Epoch(2), self.delay_ms);
        match self.kind {
            Kind::Plain => {}
            Kind::NoPreemption => group.instance.preempt = false,
            Kind::FollowsRole => {
                group.instance.follow_role = true;
                world.report(2).conditions.add(name, Code::RoleClaimed, "has the role");
            }
            Kind::Shared => group.instance.shared = true,
            Kind::Checked => group.instance.client_check = Some(ClientCheck::Port(80)),
            Kind::InCloud => {
                group.instance.cloud = Some(Cloud::Aws(AwsSettings::default()).into());
                for node in 1..=MEMBERS {
                    let status = attachment((self.holder == Some(node)).then_some(Epoch(2)));
                    world.report(node).attachments.insert(name.to_owned(), status);
                }
            }
        }
    }
}

/// The status of a director that has access, and has attached the addresses under `epoch`.
pub(super) fn attachment(epoch: Option<Epoch>) -> AttachmentStatus {
    AttachmentStatus { is_tested: true, epoch, is_confirmed: epoch.is_some(), is_settled: true }
}

impl Change {
    fn apply(self, world: &mut World, node: NodeId, instance: usize) {
        let (_, name, role, drained, report) =
            &mut world.members[usize::try_from(node.0 - 1).unwrap()];
        let group = &mut world.groups[instance];
        let standby = (!group.over && group.holder != Some(node)).then_some(node);
        match self {
            Self::Report(reported) => report.iter_mut().for_each(|own| reported.apply(own, group)),
            Self::Lag(lag) => world.lags.extend([(node, lag)]),
            Self::Silence => *report = None,
            Self::Drain => *drained = true,
            Self::Witness => *role = Role::Witness,
            Self::Pause => {
                let (author, message) = Default::default();
                let command =
                    Command::Pause(PauseChange::Begin { duration_ms: 1, author, message });
                world.state.apply(world.state.applied + 1, &Entry { at_unix_ms: 0, command });
            }
            Self::Expire => group.over = true,
            Self::Pin => group.pin = Some(node),
            Self::Handover => (group.handover, group.cause) = (standby, Cause::Moved),
            Self::Exclude => {
                group.instance.directors.entry(name.clone()).or_default().never_holds = true
            }
            Self::Yield => {
                group.instance.adverts.foreign_master = ForeignMaster::Yield;
                let router = ForeignRouter {
                    master: Some(([10, 0, 0, 99].into(), 90)),
                    ..Default::default()
                };
                for report in world.members.iter_mut().filter_map(|member| member.4.as_mut()) {
                    report.foreigners.insert(group.name.clone(), router.clone());
                }
            }
            Self::FailClientCheck | Self::LostClientCheck
                if group.instance.client_check.is_none() => {}
            Self::LostClientCheck => group.client_check_failures.extend(standby),
            Self::FailClientCheck => {
                let failure = Some(ClientFailure { why: "refused".to_owned(), is_reachable: true });
                let result = ClientCheckResult {
                    epoch: group.epoch,
                    failure,
                    has_passed: true,
                    was_steady: false,
                };
                let vip = group.instance.virtual_ipaddress[0].address;
                report
                    .iter_mut()
                    .for_each(|own| own.client_view.checks.extend([(vip, result.clone())]));
            }
        }
    }
}

impl Reported {
    fn apply(self, report: &mut MemberReport, group: &world::Group) {
        let (name, ways) = (group.name.as_str(), report.ways.as_mut().unwrap());
        match self {
            Self::Condition(Code::ScriptCannotStart) => {
                report
                    .conditions
                    .insert(Some(name), Condition::script_cannot_start("chk", "is missing"));
            }
            Self::Condition(code) => {
                let is_of_member = code.has(Tag::OfMember) || Code::SHORTAGES.contains(&code);
                report
                    .conditions
                    .insert((!is_of_member).then_some(name), Condition::new(code, code.name()));
            }
            Self::Weight(delta) => report.priority_delta.extend([(name.to_owned(), delta)]),
            Self::WeightedLinkDown => {
                let down = Condition::new(Code::TrackingWarning, "eth2 is down").about(LINK);
                report.conditions.insert(Some(name), down);
                Self::Weight(-80).apply(report, group);
            }
            Self::InterfaceDown => report.interfaces_up.clear(),
            Self::Neighbours => report.without_neighbours.clear(),
            Self::RealServersDown => {
                report.down = Some(Down { unnamed: 1, ..Down::default() });
                Self::Condition(Code::TooFewRealServers).apply(report, group);
            }
            Self::Unchecked => [report.tracked, report.services_checked] = [Some(Revision(0)); 2],
            Self::Looking => ways.looking = true,
            Self::Route { cut_off, is_longstanding } => {
                let network = Network::of([10, 0, 0, 0].into(), 24);
                let fault = ConnectivityFault::new("eth0", network, cut_off, "no route");
                ways.lacks.push(ConnectivityFault { is_longstanding, ..fault });
            }
            Self::HellosLost => {
                ways.hearing.values_mut().for_each(|link| link.lost.append(&mut link.directors))
            }
            Self::Stopping => report.stopping = true,
            Self::CloudFailure(..) | Self::CloudUntested | Self::HadAddresses
                if group.instance.cloud.is_none() => {}
            Self::CloudFailure(code, severity) => {
                let is_failure =
                    |found: &Condition| CLOUD_FAILURES.contains(&(found.code, found.severity));
                report.conditions.retain(|of, found| of != Some(name) || !is_failure(found));
                report
                    .conditions
                    .insert(Some(name), Condition::new(code, code.name()).with_severity(severity));
            }
            Self::CloudUntested => drop(report.attachments.remove(name)),
            Self::HadAddresses => {
                report.attachments.extend([(name.to_owned(), attachment(Some(Epoch(1))))])
            }
        }
    }
}
