//! Decides when the faults differ enough from the latest alert to raise another.
//!
//! A fault is told once it has lasted for the delay. Its end is told once it has stayed away, which
//! takes longer each time that it returns. So a flapping fault soon just stays told.
//!
//! A fault that an operator's unfinished work explains is left out until that work is overdue,
//! unless it is told already.

use std::collections::BTreeMap;
use std::time::Duration;

use leasehold_model::{BootNanos, Code, HealthVerdict, Tag};
use leasehold_raft_core::state::Alert;

use super::compose::Situation;
use super::faults::{Fault, Faults, Observation, limit_keys};
use super::unfinished::WorkTimers;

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

#[derive(Debug, Default)]
pub struct FaultWatch {
    /// How long each fault has lasted. The time runs back more slowly while the fault is away, so
    /// short and frequent faults add up.
    ages: BTreeMap<String, (HealthVerdict, Duration)>,
    /// How long each told fault has been away.
    absences: BTreeMap<String, Duration>,
    /// `None` unless this member is the sender, and has a quorum.
    work: Option<WorkTimers>,
    last: Option<BootNanos>,
}

impl FaultWatch {
    /// An observation stands for at most this long, so a pause of the machine raises nothing.
    pub const LONGEST_INTERVAL: Duration = Duration::from_secs(4);

    /// `seen` is `None` on a member that is not a sender. The caller adds the result to the log.
    pub fn handle(&mut self, seen: Option<&Observation<'_>>, now: BootNanos) -> Option<Alert> {
        let elapsed = now.since(self.last.replace(now).unwrap_or(now));
        let seen = seen.filter(|seen| !seen.has(Code::LeaderSilent));
        let Some(seen) = seen else {
            self.rewind_absent(&Faults::new(), elapsed);
            self.absences.clear();
            self.work = None;
            return None;
        };
        let (told_verdict, told) = seen.told();
        let step = elapsed.min(Self::LONGEST_INTERVAL);
        let (faults, excused) = self.split_excused(seen, &told, step);
        let hidden = seen.hidden();
        let mut present =
            Faults::from_iter(hidden.keys().map(|key| (key.clone(), HealthVerdict::Degraded)));
        present.extend(faults.iter().map(|fault| (fault.key.clone(), fault.verdict)));
        let worst = present.values().copied().max().unwrap_or(HealthVerdict::Ok);
        self.rewind_absent(&present, elapsed);
        self.advance(seen, &present, &told, step);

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
        let verdict = present.values().copied().max().unwrap_or(HealthVerdict::Ok);
        // A young fault that replaces a told fault is no recovery.
        if verdict < told_verdict.min(worst)
            || seen.state.silence_at(seen.unix_ms).is_some()
            || (verdict <= told_verdict && seen.is_too_soon())
        {
            return None;
        }
        self.ages.retain(|key, _| !self.absences.contains_key(key));
        let faults = faults.iter().filter(|fault| present.contains_key(&fault.key)).collect();
        let mut alert =
            Situation { seen, faults, excused: &excused, told: &told, hidden }.alert(present);
        alert.faults.extend(flapping);
        Some(alert)
    }

    /// Since when each piece of work is unfinished. The caller records that, for the next leader.
    #[must_use]
    pub fn unfinished_since(&self) -> Option<&BTreeMap<String, u64>> {
        self.work.as_ref().map(|work| &work.since_unix_ms)
    }

    /// The faults that count, and those that unfinished work excuses.
    fn split_excused<'a>(
        &mut self,
        seen: &Observation<'a>,
        told: &Faults,
        elapsed: Duration,
    ) -> (Vec<Fault<'a>>, Vec<Fault<'a>>) {
        let all = seen.faults();
        if seen.has(Code::NoQuorum) {
            self.work = None;
        } else {
            let present = all.iter().filter_map(|fault| fault.work.as_ref()).collect();
            let timers = self.work.get_or_insert_with(|| WorkTimers::resume(seen));
            timers.advance(seen, &present, elapsed);
        }
        let is_overdue = |work: &String| {
            self.work.as_ref().is_some_and(|timers| timers.is_overdue(work, seen.unix_ms))
        };
        let (mut faults, excused): (Vec<_>, Vec<_>) = all.into_iter().partition(|fault| {
            fault.work.as_ref().is_none_or(is_overdue)
                || seen.open_alerts().any(|alert| alert.faults.contains_key(&fault.key))
        });
        limit_keys(&mut faults, told);
        (faults, excused)
    }

    fn rewind_absent(&mut self, present: &Faults, elapsed: Duration) {
        self.ages.retain(|key, (verdict, age)| {
            if !present.contains_key(key) {
                *age = age
                    .saturating_sub(elapsed / if *verdict == HealthVerdict::Down { 8 } else { 2 });
            }
            !age.is_zero()
        });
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
}
