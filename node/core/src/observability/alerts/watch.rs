//! Decides when the faults differ enough from the latest alert to raise another.
//!
//! A fault is told once it has lasted for the delay. Its end is told once it has stayed away, which
//! takes longer each time that it returns. So a flapping fault soon just stays told.

use std::collections::BTreeMap;
use std::time::Duration;

use leasehold_model::{Alerts, BootNanos, Code, HealthVerdict, Tag};
use leasehold_raft_core::state::{Alert, AlertLog, State};

use super::Channel;
use super::message::shortened;
use crate::observability::cluster_health::{ClusterHealth, ListedCondition};

/// The seconds for which a fault must stay away, by how often it began within [`RECENT_MS`].
const ENDED_AFTER_S: [u64; 6] = [5, 5, 10, 60, 300, 900];
const RECENT_MS: u64 = 3_600_000;

/// A fault that has begun this often is flapping.
const FLAPPING: usize = 3;

/// After this many recent alerts, only a worse verdict is told sooner than [`SPACING_MS`].
const BURST: usize = 20;
const SPACING_MS: u64 = 300_000;

/// A restarting member hides its faults. While the cluster is unsettled, an absence therefore
/// counts this many times less.
const UNSETTLED_DISCOUNT: u32 = 12;

/// Limits on the size of an alert.
const FAULTS_MAX: usize = 64;
const LINES_MAX: usize = 10;
const LINE_BYTES: usize = 1000;
const SUMMARY_BYTES: usize = 120;

type Faults = BTreeMap<String, HealthVerdict>;

/// What a sender sees.
pub struct Observation<'a> {
    pub node: &'a str,
    pub state: &'a State,
    /// The recorded alerts, followed by this member's others.
    pub log: &'a AlertLog,
    pub health: &'a ClusterHealth,
    pub unix_ms: u64,
}

#[derive(Debug, Default)]
pub struct FaultWatch {
    /// How long each fault has lasted. The time runs back more slowly while the fault is away, so
    /// short and frequent faults add up.
    ages: BTreeMap<String, (HealthVerdict, Duration)>,
    /// How long each told fault has been away.
    absences: BTreeMap<String, Duration>,
    last: Option<BootNanos>,
}

impl FaultWatch {
    /// An observation stands for at most this long, so a pause of the machine raises nothing.
    pub const LONGEST_INTERVAL: Duration = Duration::from_secs(4);

    /// `seen` is `None` on a member that is not a sender. The caller adds the result to the log.
    pub fn handle(&mut self, seen: Option<&Observation<'_>>, now: BootNanos) -> Option<Alert> {
        let elapsed = now.since(self.last.replace(now).unwrap_or(now));
        let seen = seen.filter(|seen| !seen.has(Code::LeaderSilent));
        let mut present = seen.map(Observation::faults).unwrap_or_default();
        self.ages.retain(|key, (verdict, age)| {
            if !present.contains_key(key) {
                *age = age
                    .saturating_sub(elapsed / if *verdict == HealthVerdict::Down { 8 } else { 2 });
            }
            !age.is_zero()
        });
        let Some(seen) = seen else {
            self.absences.clear();
            return None;
        };
        let (told_verdict, told) = seen.told();
        self.advance(seen, &present, &told, elapsed.min(Self::LONGEST_INTERVAL));

        let is_worse = present.iter().any(|(key, verdict)| {
            self.ages[key].1 >= seen.delay() && (!told.contains_key(key) || *verdict > told_verdict)
        });
        // A younger fault is probably part of the same incident.
        present.retain(|key, _| told.contains_key(key) || self.ages[key].1 >= seen.delay() / 3);
        let (ended, open): (Vec<_>, Vec<_>) = self.absences.keys().partition(|key| {
            self.absences[*key].as_secs()
                >= ENDED_AFTER_S[seen.beginnings(key).min(ENDED_AFTER_S.len() - 1)]
        });
        let flapping = open.iter().filter(|key| seen.beginnings(key) >= FLAPPING);
        let flapping: Faults = flapping.map(|key| ((*key).clone(), told[*key])).collect();
        let is_better = !ended.is_empty()
            && (open.is_empty() || (open.len() == flapping.len() && !present.is_empty()));
        if !is_worse && !is_better {
            return None;
        }
        let mut alert = seen.alert(present);
        // A young fault that replaces a told fault is no recovery.
        if alert.verdict < told_verdict.min(seen.health.verdict)
            || seen.state.silence_at(seen.unix_ms).is_some()
            || (alert.verdict <= told_verdict && seen.is_too_soon())
        {
            return None;
        }
        self.ages.retain(|key, _| !self.absences.contains_key(key));
        alert.faults.extend(flapping);
        Some(alert)
    }

    fn advance(
        &mut self,
        seen: &Observation<'_>,
        present: &Faults,
        told: &Faults,
        elapsed: Duration,
    ) {
        for (key, verdict) in present {
            let (_, age) = self.ages.entry(key.clone()).or_insert((*verdict, Duration::ZERO));
            *age = seen.delay().min(*age + elapsed);
        }
        let is_unsettled = present.keys().any(|key| !told.contains_key(key))
            || seen.health.conditions.iter().any(|found| found.code.has(Tag::Pending));
        let gain = if is_unsettled { elapsed / UNSETTLED_DISCOUNT } else { elapsed };
        let absent = told.keys().filter(|key| !present.contains_key(*key));
        let longer = |key: &String| {
            (key.clone(), self.absences.get(key).map_or(gain, |so_far| *so_far + gain))
        };
        self.absences = absent.map(longer).collect();
    }
}

impl Observation<'_> {
    fn delay(&self) -> Duration {
        let configured = self.state.config.global.alerts.alert_delay_ms;
        Duration::from_millis(configured.unwrap_or(Alerts::ALERT_DELAY_MS).into())
    }

    fn has(&self, code: Code) -> bool {
        self.health.conditions.iter().any(|found| found.code == code)
    }

    /// The conditions that count, worst first. Without a quorum, no leader has weighed the member's
    /// lesser conditions, which may be no faults at all.
    fn conditions(&self) -> impl Iterator<Item = &ListedCondition> {
        let has_quorum = !self.has(Code::NoQuorum);
        self.health.conditions.iter().filter(move |found| match HealthVerdict::of(found.severity) {
            HealthVerdict::Ok => false,
            HealthVerdict::Degraded if self.awaits_takeover(found) => false,
            HealthVerdict::Degraded => {
                has_quorum || found.code.has(Tag::Uninformed) || found.is_contested_fork()
            }
            HealthVerdict::Down => true,
        })
    }

    /// Whether the condition concerns only instances that keepalived still serves and reports on.
    fn awaits_takeover(&self, found: &ListedCondition) -> bool {
        !found.instances.is_empty()
            && found
                .instances
                .iter()
                .all(|name| crate::lease::member::awaits_takeover(self.state, name))
    }

    fn faults(&self) -> Faults {
        let all = self.conditions().flat_map(|found| {
            keys(found).into_iter().map(|key| (key, HealthVerdict::of(found.severity)))
        });
        let further = (1..self.dead_real_servers())
            .map(|nth| (format!("further real server {nth}"), HealthVerdict::Degraded));
        all.chain(further).take(FAULTS_MAX).collect()
    }

    /// The most that any director finds. A server that stays dead must not hide the next.
    fn dead_real_servers(&self) -> usize {
        let mut counts = BTreeMap::new();
        let dead = self.conditions().filter(|found| found.code == Code::RealServerDown);
        dead.flat_map(|found| &found.members)
            .for_each(|member| *counts.entry(member).or_default() += 1);
        counts.into_values().max().unwrap_or(0)
    }

    fn told(&self) -> (HealthVerdict, Faults) {
        let latest = self.log.alerts().last();
        latest.map_or((HealthVerdict::Ok, Faults::new()), |alert| {
            (alert.verdict, alert.faults.clone())
        })
    }

    fn alerts_within(&self, span_ms: u64) -> impl Iterator<Item = &Alert> {
        let all = self.log.alerts().iter().map(AsRef::as_ref);
        all.filter(move |alert: &&Alert| alert.unix_ms.abs_diff(self.unix_ms) < span_ms)
    }

    /// How often the fault has begun recently.
    fn beginnings(&self, key: &str) -> usize {
        let mut told = Vec::from_iter(
            self.alerts_within(RECENT_MS).map(|alert| alert.faults.contains_key(key)),
        );
        told.dedup();
        told.into_iter().filter(|is_told| *is_told).count()
    }

    fn is_too_soon(&self) -> bool {
        self.alerts_within(RECENT_MS).count() >= BURST
            && self.alerts_within(SPACING_MS).next().is_some()
    }

    /// Where the first instance of a condition is now. A member without a quorum does not know.
    fn holder_of(&self, found: &ListedCondition) -> Option<String> {
        let name = found.instances.first().filter(|_| !self.has(Code::NoQuorum))?;
        let instance = self.state.config.instances.get(name).filter(|own| !own.shared)?;
        let holder = self.state.leases.get(self.state.groups.get(name)?)?.holder?;
        let vip = instance.vips().next()?.address;
        Some(format!("{name} ({vip}) is held by {}.", self.state.name_of(holder)))
    }

    fn alert(&self, faults: Faults) -> Alert {
        let verdict = faults.values().copied().max().unwrap_or(HealthVerdict::Ok);
        let is_told =
            |found: &&ListedCondition| keys(found).iter().any(|key| faults.contains_key(key));
        let told: Vec<_> = self.conditions().filter(is_told).collect();
        let summary = told.first().map_or_else(|| "well again".to_owned(), |first| first.cause());
        // The headline may count a fault that is too young to be told.
        let headline = (verdict == self.health.verdict).then(|| self.health.headline.clone());
        let holder = told.first().and_then(|first| self.holder_of(first));
        let unproven =
            self.health.conditions.iter().filter(|own| own.code == Code::DirectorUnproven);
        let listed = told.iter().copied().chain(unproven).take(LINES_MAX).map(|found| {
            format!(
                "{}\nWhat to do: {}",
                shortened(&found.cause(), LINE_BYTES),
                shortened(&found.remedy, LINE_BYTES)
            )
        });
        let more = (told.len() > LINES_MAX)
            .then(|| "`leasehold health` lists the other conditions.".to_owned());
        Alert {
            number: self.log.next_number(),
            first_unknown: self.state.alerts.next_number(),
            cluster: self.state.cluster.clone(),
            node: self.node.to_owned(),
            unix_ms: self.unix_ms,
            verdict,
            is_own_view: self.has(Code::NoQuorum),
            summary: shortened(&summary, SUMMARY_BYTES),
            lines: headline.into_iter().chain(listed).chain(more).chain(holder).collect(),
            faults,
            undelivered: Channel::all(&self.state.config.global.alerts).into_keys().collect(),
            omits_local_channels: false,
        }
    }
}

/// What makes a fault the same fault. An outage is the same whatever its reason, and a dead real
/// server whichever directors have noticed it.
fn keys(found: &ListedCondition) -> Vec<String> {
    let verdict = HealthVerdict::of(found.severity);
    let kind = format!("{} {}", verdict.keyword(), found.code.name());
    if verdict == HealthVerdict::Down && !found.instances.is_empty() {
        found
            .instances
            .iter()
            .take(FAULTS_MAX / 2)
            .map(|name| format!("outage of {name}"))
            .collect()
    } else if found.members.is_empty() || found.code == Code::RealServerDown {
        vec![kind]
    } else {
        found.members.iter().map(|member| format!("{kind} on {member}")).collect()
    }
}
