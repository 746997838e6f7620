//! Writes a member's report. The daemon's threads send [`Fact`]s, and the [`ReportWriter`] alone
//! turns them into conditions.
//!
//! Each code belongs to one kind of fact, and a fact replaces all conditions with its codes. So no
//! thread can undo what another thread has reported. The two facts about the arbiter share their codes,
//! as do two about balancing, so the latest of each is kept.
//!
//! The other types here decide what to probe and when. The threads only run the probes.

mod balancing;
mod bind_probes;
mod fault_ages;
mod new_servers;
mod obstacles;
mod real_servers;
mod refused_routes;
mod script_failures;
mod service_failures;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

use leasehold_dataplane_core::service::BarredInstances;
use leasehold_model::{
    AttachmentStatus, BootNanos, ClientView, Code, Condition, Connectivity, CopyReport, Down,
    ForeignRouter, ForwardingReport, ItemResult, MemberReport, NodeId, OtherClusters, Problem,
    Revision, Since, Tag,
};

use crate::host::tracking::Verdict;
use crate::placement::timers::LATE_REPORT_INTERVAL;
use crate::quorum::forks::ForkConditions;

pub use bind_probes::BindProbes;
pub use fault_ages::FaultAges;
pub use new_servers::NewServers;
pub use obstacles::{Machine, obstacles};
pub use real_servers::RealServerSummary;
pub(crate) use real_servers::check_cycle;
pub use refused_routes::RefusedRoutes;
pub use script_failures::ScriptFailures;
pub use service_failures::ServiceFailures;

const ARBITER_CODES: [Code; 4] =
    [Code::ArbiterFailing, Code::SpareVoteLost, Code::ArbiterUnfit, Code::ArbiterUntested];

/// The maximum number of a machine's own addresses in a report.
pub const OWN_ADDRESSES_MAX: usize = 32;

/// A reason for each instance.
pub type Reasons = BTreeMap<String, String>;

/// What a thread has found. A fact replaces the previous fact of its kind.
#[derive(Clone, Debug)]
pub enum Fact {
    Interfaces {
        up: BTreeSet<String>,
        without_neighbours: BTreeSet<String>,
    },
    HasIpvs(bool),
    /// The instances whose retried `notify_master` has not succeeded yet, each with its last failure.
    Hooks(BTreeMap<String, String>),
    /// The held instances whose script for the takeover was killed, and is not retried.
    KilledScripts(Reasons),
    /// From [`ScriptFailures`].
    FailedScripts(BTreeMap<String, String>),
    /// The reason for each program.
    UnstartableScripts(BTreeMap<String, String>),
    /// The checks' client certificates that expire soon.
    ExpiringCertificates(Vec<Condition>),
    /// The reason for each channel of alerts or notifications.
    FailingChannels(BTreeMap<String, String>),
    Tracking {
        verdicts: BTreeMap<String, Verdict>,
        revision: Revision,
        /// Every tracked item of `revision` has a result.
        is_complete: bool,
        /// The latest revision for whose checks the leader waits, as it does with a new group.
        awaited: Revision,
    },
    Items(BTreeMap<String, ItemResult>),
    Binding {
        failures: BTreeMap<String, Problem>,
        untested: BTreeSet<String>,
        own_addresses: BTreeSet<IpAddr>,
    },
    Services {
        failures: Reasons,
        checked: Revision,
    },
    BarredFallback(BarredInstances),
    /// From [`RefusedRoutes`].
    RefusedRoutes(Reasons),
    /// The services of these held instances are not programmed in time. The next
    /// [`Services`](Self::Services) ends that.
    ServicesLate(BTreeSet<String>),
    /// The held instances with a NAT service whose connections get no replies.
    UnansweredServices(BTreeMap<String, Problem>),
    /// The held instances with a DR or TUN real server that completes no handshake.
    ServersWithoutVip(BTreeMap<String, Problem>),
    /// The held instances with a real server that the holder reaches from its own address, but not
    /// from the VIP that source NAT uses.
    UnreachableFromVip(BTreeMap<String, Problem>),
    /// With the problems of copying.
    Copies(Option<CopyReport>, Vec<Condition>),
    Forwarding(Option<ForwardingReport>),
    RealServers {
        down: Down,
        too_few: BTreeMap<String, Condition>,
    },
    /// `None` if the director can't check its connectivity.
    Connectivity(Option<Connectivity>),
    ClientView(ClientView),
    /// For each instance with `cloud`.
    Attachments(BTreeMap<String, (AttachmentStatus, Option<Condition>)>),
    HolderProbeDown(Option<String>),
    /// The conditions with the codes of [`Code::SHORTAGES`].
    Shortages(Vec<Condition>),
    OtherClusters(Option<OtherClusters>),
    ForeignRouters(BTreeMap<String, ForeignRouter>),
    /// Machines outside the cluster answer for VIPs of these instances.
    AddressConflicts(BTreeMap<String, Problem>),
    FenceDisplaced(Option<Problem>),
    FenceMarkErased(Option<String>),
    DiskFull(Option<String>),
    KeepalivedRunning(Option<String>),
    TakenFromKeepalived(Option<BTreeSet<IpAddr>>),
    AddressLost(Option<Problem>),
    /// The cluster file is invalid, or the cluster falls short of it.
    ClusterFile(Option<Condition>),
    /// The cluster file is not what runs.
    FileNotApplied(Option<Condition>),
    /// What the calls for the spare vote show.
    Arbiter(Option<Condition>),
    /// Why the arbiter is not approved.
    ArbiterTest(Option<Condition>),
    /// A weakness of an arbiter with which the pair arms all the same, or its end.
    ArbiterNotice(Code, Option<Condition>),
    DelaysFailback(bool),
    /// The secret of the cluster file.
    Secret {
        fingerprint: Option<u64>,
        fault: Option<Condition>,
    },
    /// One line for each path that is down while another path reaches the same voter.
    PathsDown(Vec<String>),
    UnreachedVoters(BTreeSet<NodeId>),
    Fork(ForkConditions),
    Stopping,
}

/// How a fact changed the report.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Update {
    None,
    /// The change can wait for the next regular report.
    Routine,
    /// The leader should get the report at once.
    Urgent,
}

#[derive(Debug, Default)]
pub struct ReportWriter {
    report: MemberReport,
    /// The wall clock, and the latest revision that tracking has seen.
    now: (u64, Revision),
    awaited: Revision,
    /// When each instance's services were last reported as late.
    reported_late: BTreeMap<String, BootNanos>,
    service_failures: Reasons,
    barred: BarredInstances,
    arbiter_calls: Option<Condition>,
    arbiter_test: Option<Condition>,
}

impl ReportWriter {
    #[must_use]
    pub fn new(first: MemberReport) -> Self {
        Self { report: first, ..Self::default() }
    }

    #[must_use]
    pub fn report(&self) -> &MemberReport {
        &self.report
    }

    pub fn handle(&mut self, fact: Fact, now: BootNanos, unix_ms: u64) -> Update {
        self.now.0 = unix_ms;
        let report = &mut self.report;
        match fact {
            Fact::Interfaces { up, without_neighbours } => set(&mut report.interfaces_up, up)
                .max(set(&mut report.without_neighbours, without_neighbours)),
            Fact::HasIpvs(has_ipvs) => set(&mut report.ipvs, Some(has_ipvs)),
            Fact::Tracking { verdicts, revision, is_complete, awaited } => {
                (self.now.1, self.awaited) = (revision, awaited);
                self.handle_tracking(&verdicts, is_complete.then_some(revision))
            }
            Fact::Binding { failures, untested, own_addresses } => {
                set(&mut report.own_addresses, own_addresses)
                    .max(self.handle_binding(&failures, &untested))
            }
            Fact::Services { failures, checked } => {
                advance(&mut report.services_checked, checked, self.awaited)
                    .max(self.handle_service_failures(failures))
            }
            Fact::BarredFallback(barred) => self.handle_barred_fallback(barred),
            Fact::RefusedRoutes(reasons) => self.replace_each(Code::RouteRefused, &reasons),
            Fact::UnansweredServices(all) => self.replace_each(Code::NatUnanswered, &all),
            Fact::ServersWithoutVip(all) => self.replace_each(Code::RealServerLacksVip, &all),
            Fact::UnreachableFromVip(all) => self.replace_each(Code::VipCannotReachServer, &all),
            Fact::Copies(copies, problems) => {
                let codes = [Code::ConnectionsNotCopied, Code::CopyingPrevented];
                set(&mut report.copies, copies)
                    .max(self.replace(&codes, problems.into_iter().map(|it| (None, it))))
            }
            Fact::Forwarding(forwarding) => set(&mut report.forwarding, forwarding),
            Fact::Hooks(failures) => self.replace_each(Code::HookFailed, &failures),
            Fact::KilledScripts(reasons) => self.replace_each(Code::NotifyKilled, &reasons),
            Fact::UnstartableScripts(all) => self.replace_subjects(Code::NotifyCannotStart, &all),
            Fact::ExpiringCertificates(all) => self
                .replace(&[Code::CheckCertificateExpiring], all.into_iter().map(|it| (None, it))),
            Fact::FailedScripts(all) => self.replace_subjects(Code::NotifyFailed, &all),
            Fact::FailingChannels(all) => self.replace_subjects(Code::ChannelFailing, &all),
            Fact::ServicesLate(instances) => self.handle_late(instances, now),
            Fact::RealServers { down, too_few } => {
                let all = too_few.iter().map(|(name, found)| (Some(name.as_str()), found.clone()));
                let codes = [Code::TooFewRealServers, Code::RealServersRecovered];
                set(&mut report.down, Some(down)).max(self.replace(&codes, all))
            }
            Fact::Connectivity(connectivity) => set(&mut report.ways, connectivity),
            Fact::ClientView(view) => set(&mut report.client_view, view),
            Fact::Attachments(all) => self.handle_attachments(&all),
            Fact::HolderProbeDown(why) => self.replace_of_member(Code::HolderProbeDown, why),
            Fact::Shortages(all) => {
                self.replace(&Code::SHORTAGES, all.into_iter().map(|found| (None, found)))
            }
            Fact::OtherClusters(others) => self.handle_other_clusters(others),
            Fact::ForeignRouters(routers) => set(&mut report.foreigners, routers),
            Fact::AddressConflicts(reasons) => self.replace_each(Code::AddressConflict, &reasons),
            Fact::FenceDisplaced(why) => self.replace_of_member(Code::FenceDisplaced, why),
            Fact::FenceMarkErased(why) => self.replace_of_member(Code::FenceMarkErased, why),
            Fact::KeepalivedRunning(why) => self.replace_of_member(Code::KeepalivedRunning, why),
            Fact::TakenFromKeepalived(groups) => set(&mut report.taken_from_keepalived, groups),
            Fact::DiskFull(why) => self.replace_of_member(Code::DiskFull, why),
            Fact::AddressLost(why) => self.replace_of_member(Code::AddressLost, why),
            Fact::FileNotApplied(found) => self.replace_found(&[Code::FileNotApplied], found),
            Fact::Arbiter(found) => self.handle_arbiter(found, self.arbiter_test.clone()),
            Fact::ArbiterTest(found) => self.handle_arbiter(self.arbiter_calls.clone(), found),
            Fact::ArbiterNotice(code, found) => self.replace_found(&[code], found),
            Fact::DelaysFailback(delays) => set(&mut report.delays_failback, delays),
            Fact::ClusterFile(found) => self.replace_found(&[Code::ClusterFile], found),
            Fact::Secret { fingerprint, fault } => {
                let codes = [Code::WitnessSecret, Code::SecretsDiffer];
                set(&mut report.secret_fingerprint, fingerprint)
                    .max(self.replace_found(&codes, fault))
            }
            Fact::PathsDown(all) => self.replace_subjects(Code::PathDown, all.iter().zip(&all)),
            Fact::Fork(all) => {
                let all = all.iter().map(|(instance, found)| (instance.as_deref(), found.clone()));
                self.replace(&[Code::Fork, Code::ForkLost], all)
            }
            Fact::Items(results) => set(&mut report.items, results),
            Fact::UnreachedVoters(voters) => set(&mut report.unreached_voters, voters),
            Fact::Stopping => set(&mut report.stopping, true),
        }
    }

    fn handle_tracking(
        &mut self,
        verdicts: &BTreeMap<String, Verdict>,
        checked: Option<Revision>,
    ) -> Update {
        let changed = verdicts.iter().filter(|(_, verdict)| verdict.priority_delta != 0);
        let deltas = changed.map(|(name, verdict)| (name.clone(), verdict.priority_delta));
        let conditions = verdicts.iter().flat_map(|(name, verdict)| {
            verdict.conditions().map(move |condition| (Some(name.as_str()), condition))
        });
        let codes: Vec<_> =
            Code::ALL.iter().copied().filter(|code| code.has(Tag::Tracking)).collect();
        let checked = checked.or(self.report.tracked).unwrap_or_default();
        advance(&mut self.report.tracked, checked, self.awaited)
            .max(set(&mut self.report.priority_delta, deltas.collect()))
            .max(self.replace(&codes, conditions))
    }

    fn handle_binding(
        &mut self,
        failures: &BTreeMap<String, Problem>,
        untested: &BTreeSet<String>,
    ) -> Update {
        let untested =
            untested.iter().map(|name| (Some(name.as_str()), Condition::bind_untested()));
        let all = of_instances(Code::BindFailed, failures).chain(untested);
        self.replace(&[Code::BindFailed, Code::BindUntested], all)
    }

    fn handle_other_clusters(&mut self, others: Option<OtherClusters>) -> Update {
        let all = others.iter().flat_map(OtherClusters::conditions);
        // These appear in the warnings of a change too, where no view adds the remedy.
        let all = all.map(|(name, own)| (name, own.with_remedy(Code::OtherCluster.remedy())));
        set(&mut self.report.other_clusters_checked, others.as_ref().map(|all| all.checked))
            .max(self.replace(&[Code::OtherCluster], all))
    }

    fn handle_attachments(
        &mut self,
        all: &BTreeMap<String, (AttachmentStatus, Option<Condition>)>,
    ) -> Update {
        let statuses = all.iter().map(|(name, (status, _))| (name.clone(), *status));
        let conditions =
            all.iter().filter_map(|(name, (_, found))| Some((Some(name.as_str()), found.clone()?)));
        set(&mut self.report.attachments, statuses.collect()).max(self.replace(
            &[Code::CloudFailed, Code::CloudRecovered, Code::CloudAttachFailed],
            conditions,
        ))
    }

    fn handle_late(&mut self, mut instances: BTreeSet<String>, now: BootNanos) -> Update {
        self.reported_late.retain(|_, at| now.since(*at) < LATE_REPORT_INTERVAL);
        instances.retain(|name| !self.reported_late.contains_key(name));
        self.reported_late.extend(instances.iter().map(|name| (name.clone(), now)));
        let late =
            Condition::new(Code::BalancingLate, "its virtual servers are not in the kernel yet");
        self.replace(&[], instances.iter().map(|name| (Some(name.as_str()), late.clone())))
    }

    fn replace_each(
        &mut self,
        code: Code,
        reasons: &BTreeMap<String, impl Clone + Into<Problem>>,
    ) -> Update {
        self.replace(&[code], of_instances(code, reasons))
    }

    /// Replaces conditions of the member. Each pair is a subject and a reason.
    fn replace_subjects<'a>(
        &mut self,
        code: Code,
        all: impl IntoIterator<Item = (&'a String, &'a String)>,
    ) -> Update {
        let condition = |(subject, why)| (None, Condition::new(code, why).about(subject));
        self.replace(&[code], all.into_iter().map(condition))
    }

    /// A fault that the test has found also explains why other calls fail.
    fn handle_arbiter(&mut self, calls: Option<Condition>, test: Option<Condition>) -> Update {
        (self.arbiter_calls, self.arbiter_test) = (calls.clone(), test.clone());
        let has_fault = test.as_ref().is_some_and(|test| test.code != Code::ArbiterUntested);
        let calls = calls.filter(|calls| !has_fault || calls.code != Code::ArbiterFailing);
        self.replace(&ARBITER_CODES, calls.into_iter().chain(test).map(|found| (None, found)))
    }

    fn replace_of_member(&mut self, code: Code, why: Option<impl Into<Problem>>) -> Update {
        self.replace_found(&[code], why.map(|why| Condition::new(code, why)))
    }

    fn replace_found(&mut self, codes: &[Code], found: Option<Condition>) -> Update {
        self.replace(codes, found.map(|found| (None, found)))
    }

    /// Replaces the conditions that have one of `codes`. A condition that lasts keeps its start.
    fn replace<'a>(
        &mut self,
        codes: &[Code],
        new: impl IntoIterator<Item = (Option<&'a str>, Condition)>,
    ) -> Update {
        let (unix_ms, revision) = self.now;
        let before = &self.report.conditions;
        let mut after = before.clone();
        after.remove(codes);
        for (instance, condition) in new {
            let known = before.find_same(instance, &condition).and_then(|known| known.since);
            let since = known.or(Some(Since { unix_ms, revision }));
            after.insert(instance, Condition { since, ..condition });
        }
        set(&mut self.report.conditions, after)
    }
}

fn of_instances(
    code: Code,
    reasons: &BTreeMap<String, impl Clone + Into<Problem>>,
) -> impl Iterator<Item = (Option<&str>, Condition)> {
    reasons.iter().map(move |(name, why)| (Some(name.as_str()), Condition::new(code, why.clone())))
}

fn set<T: PartialEq>(field: &mut T, value: T) -> Update {
    if *field == value {
        return Update::None;
    }
    *field = value;
    Update::Urgent
}

/// Records that a check has reached the revision `checked`. That is urgent only if the leader waits
/// for it. Otherwise each edit of the configuration would cause a report from every director.
fn advance(field: &mut Option<Revision>, checked: Revision, awaited: Revision) -> Update {
    match field.replace(checked) {
        Some(before) if before == checked => Update::None,
        Some(before) if before < awaited && awaited <= checked => Update::Urgent,
        Some(_) => Update::Routine,
        None => Update::Urgent,
    }
}
