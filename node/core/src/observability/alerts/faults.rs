//! Turns conditions into faults. Its key says what makes a fault the same fault: an outage is the
//! same whatever its reason, and a dead real server whichever directors have noticed it.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use leasehold_model::{Alerts, Code, HealthVerdict, Tag};
use leasehold_raft_core::state::{Alert, AlertLog, State};

use crate::lease::member::awaits_takeover;
use crate::observability::cluster_health::{ClusterHealth, ListedCondition};

/// The start of an outage's key. The instance's name follows.
pub(super) const OUTAGE_OF: &str = "outage of ";

/// The faults of one verdict beyond this number share a key.
const KEYS_MAX: usize = 32;

/// The verdict of each fault, by its key.
pub(super) type Faults = BTreeMap<String, HealthVerdict>;

/// What a sender sees.
pub struct Observation<'a> {
    pub node: &'a str,
    pub state: &'a State,
    /// The recorded alerts, followed by this member's others.
    pub log: &'a AlertLog,
    pub health: &'a ClusterHealth,
    /// This member has no quorum, but those that it can't reach may have.
    pub others_may_serve: bool,
    pub unix_ms: u64,
}

pub(super) struct Fault<'a> {
    pub(super) key: String,
    pub(super) verdict: HealthVerdict,
    /// The instance whose outage this is.
    pub(super) instance: Option<&'a str>,
    /// The member that reports the fault, unless it is an outage or concerns no member.
    pub(super) member: Option<&'a str>,
    /// Names the operator's unfinished work that explains the fault.
    pub(super) work: Option<String>,
    pub(super) condition: &'a ListedCondition,
}

impl<'a> Observation<'a> {
    pub(super) fn delay(&self) -> Duration {
        let configured = self.state.config.global.alerts.alert_delay_ms;
        Duration::from_millis(configured.unwrap_or(Alerts::ALERT_DELAY_MS).into())
    }

    pub(super) fn has(&self, code: Code) -> bool {
        self.health.conditions.iter().any(|found| found.code == code)
    }

    /// The verdict and the faults of the latest alert.
    pub(super) fn told(&self) -> (HealthVerdict, Faults) {
        let latest = self.log.alerts().last();
        latest.map_or((HealthVerdict::Ok, Faults::new()), |alert| {
            (alert.verdict, alert.faults.clone())
        })
    }

    /// The faults, in the order of their conditions. A key may occur several times.
    pub(super) fn faults(&self) -> Vec<Fault<'a>> {
        let all = self.health.conditions.iter().filter(|found| self.counts(found));
        all.flat_map(|found| self.faults_of(found)).collect()
    }

    /// The latest alert, and the leader's latest of the incident. A member's own view lacks the
    /// faults that only a leader knows, but it does not end them.
    pub(super) fn open_alerts(&self) -> impl Iterator<Item = &'a Alert> {
        let latest_first = self.log.alerts().iter().rev().map(AsRef::as_ref);
        let mut incident =
            latest_first.take_while(|alert: &&Alert| alert.verdict != HealthVerdict::Ok);
        let latest = incident.clone().next();
        latest.into_iter().chain(incident.find(|alert| !alert.is_own_view))
    }

    /// The told faults that nobody can report, since their only reporter is absent, with that member.
    pub(super) fn hidden(&self) -> BTreeMap<String, String> {
        let is_absent = |member: &String| {
            let mut all = self.health.conditions.iter();
            all.any(|found| found.code == Code::MemberUnreachable && found.members.contains(member))
        };
        let all = self.open_alerts().flat_map(|alert| alert.reporters.clone());
        all.filter(|(_, member)| is_absent(member)).collect()
    }

    /// Without a quorum, no leader has weighed the member's lesser conditions, which may be no
    /// faults at all. An instance that keepalived still serves is keepalived's to report on.
    fn counts(&self, found: &ListedCondition) -> bool {
        let is_served_by_keepalived = || {
            !found.instances.is_empty()
                && found.instances.iter().all(|name| awaits_takeover(self.state, name))
        };
        match HealthVerdict::of(found.severity) {
            HealthVerdict::Ok => false,
            HealthVerdict::Degraded if is_served_by_keepalived() => false,
            HealthVerdict::Degraded => {
                !self.has(Code::NoQuorum)
                    || found.code.has(Tag::Uninformed)
                    || found.is_contested_fork()
            }
            HealthVerdict::Down => true,
        }
    }

    fn faults_of(&self, condition: &'a ListedCondition) -> Vec<Fault<'a>> {
        let ListedCondition { code, instances, members, subject, is_expected, .. } = condition;
        let verdict = HealthVerdict::of(condition.severity);
        let fault =
            |key, work| Fault { key, verdict, instance: None, member: None, work, condition };
        let reported =
            |member: &'a String, key, work| Fault { member: Some(member), ..fault(key, work) };
        let kind = format!("{} {}", verdict.keyword(), code.name());
        if *is_expected && !instances.is_empty() {
            // No client has lost anything, so this is no outage even when it is told.
            let unfinished = |name| {
                let key = format!("new virtual server of {name}");
                Fault { verdict: HealthVerdict::Degraded, ..fault(key.clone(), Some(key)) }
            };
            instances.iter().map(unfinished).collect()
        } else if verdict == HealthVerdict::Down && !instances.is_empty() {
            let outage = |name: &'a String| Fault {
                instance: Some(name),
                ..fault(format!("{OUTAGE_OF}{name}"), None)
            };
            instances.iter().map(outage).collect()
        } else if *code == Code::RealServerDown {
            let key = if subject.is_empty() { kind } else { format!("real server {subject}") };
            let work =
                |member| is_expected.then(|| key.clone()).or(self.work_on(member, condition));
            members.iter().map(|member| reported(member, key.clone(), work(member))).collect()
        } else if members.is_empty() {
            vec![fault(kind, None)]
        } else {
            let of = |member| {
                reported(member, format!("{kind} on {member}"), self.work_on(member, condition))
            };
            members.iter().map(of).collect()
        }
    }

    /// The work on a member that explains its condition.
    fn work_on(&self, member: &String, found: &ListedCondition) -> Option<String> {
        if found.code == Code::FileNotApplied || found.is_expected {
            return Some(format!("cluster file of {member}"));
        }
        // A drained director without a quorum may be the last that can tell of an outage.
        let is_lesser = HealthVerdict::of(found.severity) < HealthVerdict::Down
            && found.code != Code::NoQuorum
            && !found.is_contested_fork();
        (is_lesser && self.is_drained(member)).then(|| format!("drain of {member}"))
    }

    fn is_drained(&self, name: &str) -> bool {
        self.state.node_named(name).is_some_and(|(_, member)| member.drained)
    }
}

/// Bounds the number of keys. A fault that is told keeps its key, or it would seem to have ended.
pub(super) fn limit_keys(faults: &mut [Fault<'_>], told: &Faults) {
    for (verdict, shared) in
        [(HealthVerdict::Down, "further outages"), (HealthVerdict::Degraded, "further faults")]
    {
        let all = faults.iter_mut().filter(|fault| fault.verdict == verdict);
        let (known, new): (Vec<_>, Vec<_>) = all.partition(|fault| told.contains_key(&fault.key));
        let mut keys = BTreeSet::new();
        for fault in known.into_iter().chain(new) {
            if keys.len() < KEYS_MAX || keys.contains(&fault.key) {
                keys.insert(fault.key.clone());
            } else {
                shared.clone_into(&mut fault.key);
            }
        }
    }
}
