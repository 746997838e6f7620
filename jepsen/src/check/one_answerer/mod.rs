//! Checks that at most one director replies for a VIP at any instant.
//!
//! A reply was sent at some time between the sending of its probe and its own arrival. So a reply
//! *certainly precedes* another only if it arrived, timestamp error included, before the other's
//! probe was sent. There are four proofs of a violation:
//! 1. Two directors reply to the same probe.
//! 2. No grant explains a reply. Replies that are certainly ordered must have their epochs in the
//!    same order. No reply may use an epoch after its holder has reported its end, or after any
//!    member has acted on a newer one. Each reply is assigned the oldest epoch of its director that
//!    these rules allow. The rules only give lower bounds, so if that choice fails, all choices do.
//! 3. A director replies again, after another director did, sooner than a VIP can move away and
//!    back. This proof is for records that lack grants.
//! 4. No grant explains a frame whose source is the VIP, by the rules of proof 2.
//!
//! Proof 1 does not apply to a reply that a fault may have delayed, but proof 2 still does.

mod frames;
mod grants;
mod incident;
mod returned;
#[cfg(test)]
mod tests;

use std::collections::BTreeMap;
use std::net::IpAddr;

use leasehold_lab::observer::observation::Reply as Dated;
use leasehold_lab::{Mac, Observation};

use self::grants::Grants;
use self::incident::Incident;
pub use self::incident::Overlap;
use super::{Judged, Run, Span, Violation, ms, plural, spans};
use crate::history::{Nanos, Setup};

/// A reply whose MAC address identifies its sender.
#[derive(Clone, Debug, PartialEq, Eq)]
struct Answer {
    sent_ns: Nanos,
    /// The latest time at which the reply can have been sent: its arrival plus the timestamp error.
    until_ns: Nanos,
    by: String,
}

impl Answer {
    fn certainly_before(&self, asked_ns: Nanos) -> bool {
        self.until_ns < asked_ns
    }
}

/// The findings for one VIP.
#[derive(Default)]
struct Found {
    violations: Vec<Violation>,
    doubts: Vec<String>,
    /// Frames that were not checked, because a fault had disabled their sender's fence.
    unfenced: usize,
}

pub(super) fn judge(run: &Run) -> Judged {
    let observers = &run.observations.neighbours;
    let records = observers.values().flat_map(|seen| &seen.records);
    let known = records.filter(|(vip, _)| run.setup.vips.contains_key(vip));
    let (mut answers, mut shared, mut misdated) = (0_usize, 0_usize, 0_usize);
    for answer in known.flat_map(|(_, record)| &record.replies) {
        answers += 1;
        misdated += usize::from(is_misdated(answer));
        shared += usize::from(is_shared(answer.mac));
    }
    if answers == 0 {
        return Judged::nothing("no reply for any VIP was observed");
    }
    let faults = spans(&run.history);
    let mut found = Found::default();
    for (vip, group) in &run.setup.vips {
        let of_vip = one_vip(run, *vip, group, &faults);
        found.violations.extend(of_vip.violations);
        found.doubts.extend(of_vip.doubts);
        found.unfenced += of_vip.unfenced;
    }
    for (name, seen) in observers {
        if seen.frames_lost > 0 {
            found
                .doubts
                .push(format!("observer {name} lost {}", plural(seen.frames_lost, "frame")));
        }
    }
    let notes = std::iter::once(format!(
        "{} for {}: {shared} from a shared virtual MAC, {misdated} timestamped before the \
         probe; timestamps are accurate to {}",
        plural(answers, "reply"),
        plural(run.setup.vips.len(), "VIP"),
        ms(run.setup.error_bound_ns)
    ));
    let resolutions = observers.iter().map(|(name, seen)| probe_resolution(name, seen));
    let notes = notes.chain(resolutions).chain(frames::note(run, found.unfenced));
    Judged::by(found.violations, &found.doubts, notes.collect())
}

fn one_vip(run: &Run, vip: IpAddr, group: &str, faults: &[Span]) -> Found {
    let mut found = Found::default();
    let answers = answers_of(run, vip);
    for seen in run.observations.neighbours.values() {
        let (incidents, held_back) = same_probe(&run.setup, seen, vip, faults);
        found.violations.extend(incidents.into_iter().map(Violation::from));
        if held_back > 0 {
            found.doubts.push(format!(
                "two directors replied to {} for {vip} while a fault delayed packets",
                plural(held_back, "probe")
            ));
        }
    }
    let grants = Grants::of(&run.observations.reports, group, run.setup.error_bound_ns);
    if grants.is_empty() || !run.setup.grants_complete {
        returned::judge(vip, &answers, run.setup.quickest_return_ns, &mut found.violations);
    }
    if grants.is_empty() {
        let returns = returned::count(&answers);
        if returns > 0 {
            found.doubts.push(format!(
                "{vip} returned to a former holder {}, and no grants were reported",
                plural(returns, "time")
            ));
        }
        return found;
    }
    let mut unexplained = grants.unexplained(vip, &answers, |count| plural(count, "reply"));
    let (ungranted, unfenced) = frames::unexplained(run, vip, &grants, faults);
    unexplained.extend(ungranted);
    found.unfenced = unfenced;
    if run.setup.grants_complete {
        found.violations.extend(unexplained);
    } else if let Some(first) = unexplained.first() {
        found.doubts.push(format!(
            "no reported grant explains {} of replies for {vip}, but the reports may be \
             incomplete; first case: {first}",
            plural(unexplained.len(), "sequence")
        ));
    }
    found
}

/// The replies seen by all observers, sorted by when the probe was sent.
fn answers_of(run: &Run, vip: IpAddr) -> Vec<Answer> {
    let observers = run.observations.neighbours.values();
    let records = observers.filter_map(|seen| seen.records.get(&vip));
    let mut answers: Vec<Answer> = records
        .flat_map(|record| &record.replies)
        .filter(|answer| !is_shared(answer.mac) && !is_misdated(answer))
        .map(|answer| Answer {
            sent_ns: answer.sent_ns,
            until_ns: answer.received_ns + run.setup.error_bound_ns,
            by: name(&run.setup, answer.mac),
        })
        .collect();
    answers.sort_by_key(|answer| (answer.sent_ns, answer.until_ns));
    answers
}

/// The periods in which two directors answered the same probes for a VIP (proof 1 only).
#[must_use]
pub fn overlaps(run: &Run) -> Vec<Overlap> {
    let faults = spans(&run.history);
    let mut found = Vec::new();
    for (vip, seen) in run
        .setup
        .vips
        .keys()
        .flat_map(|vip| run.observations.neighbours.values().map(move |seen| (*vip, seen)))
    {
        let (incidents, _) = same_probe(&run.setup, seen, vip, &faults);
        found.extend(incidents.iter().map(|incident| incident.to_overlap(vip)));
    }
    found
}

/// Applies proof 1. This also detects two directors behind one virtual MAC, because that MAC
/// answers a probe twice. Also returns how many double replies a delay fault may explain.
fn same_probe(
    setup: &Setup,
    seen: &Observation,
    vip: IpAddr,
    faults: &[Span],
) -> (Vec<Incident>, usize) {
    let Some(record) = seen.records.get(&vip) else { return (Vec::new(), 0) };
    let mut by_question: BTreeMap<Nanos, Vec<(Nanos, Mac)>> = BTreeMap::new();
    for answer in &record.replies {
        by_question.entry(answer.sent_ns).or_default().push((answer.received_ns, answer.mac));
    }
    let mut held_back = 0_usize;
    let mut incidents = Vec::new();
    for (sent_ns, mut answers) in by_question {
        answers.sort_unstable();
        let Some(&(first_ns, first)) = answers.first() else { continue };
        for &(received_ns, mac) in &answers[1..] {
            let (first_name, second_name) = (name(setup, first), name(setup, mac));
            let may = |wanted: fn(&Span) -> bool| {
                faults
                    .iter()
                    .filter(|span| wanted(span))
                    .any(|span| span.possible.start <= received_ns && sent_ns <= span.possible.end)
            };
            let excused = if first_name == second_name {
                // A second reply from the same MAC is harmless, unless the directors share that
                // MAC.
                !is_shared(mac) || may(|span| span.fault.effect.duplicates)
            } else {
                may(|span| span.fault.effect.delay_ns > 0)
            };
            if first_name != second_name && excused {
                held_back += 1;
            } else if !excused {
                let after = |at_ns: Nanos| ms(at_ns.saturating_sub(sent_ns));
                let who = [first_name.clone(), second_name.clone()];
                incident::add(&mut incidents, who, sent_ns, || {
                    format!(
                        "{vip}: one probe was answered by {first_name} after {} and by \
                         {second_name} after {}",
                        after(first_ns),
                        after(received_ns)
                    )
                });
            }
        }
    }
    (incidents, held_back)
}

fn name(setup: &Setup, mac: Mac) -> String {
    setup.director(mac).map_or_else(|| mac.to_string(), str::to_owned)
}

/// The kernel timestamps arrivals by the wall clock, so a clock step may put a reply before its
/// probe. Such a timestamp can't be used for ordering.
fn is_misdated(answer: &Dated) -> bool {
    answer.received_ns < answer.sent_ns
}

/// Whether `mac` is a VRRP virtual MAC, which all directors share (RFC 9568, section 7.3).
fn is_shared(mac: Mac) -> bool {
    matches!(mac.0, [0, 0, 0x5e, 0, 1 | 2, _])
}

/// Describes how often an observer probed. The probe rate limits which overlaps can be detected.
fn probe_resolution(name: &str, seen: &Observation) -> String {
    let asked = seen.records.iter().map(|(vip, record)| {
        let mut steps: Vec<Nanos> =
            record.sent_ns.windows(2).map(|pair| pair[1].saturating_sub(pair[0])).collect();
        steps.sort_unstable();
        let median = steps.get(steps.len() / 2).copied().unwrap_or(0);
        (median, seen.probe_gap_ns(*vip, seen.started_ns, seen.ended_ns))
    });
    let (median, longest) = asked.fold((0, 0), |(a, b), (c, d)| (a.max(c), b.max(d)));
    format!(
        "observer {name} probed each VIP every {} (median), and its longest pause was {}; \
         shorter overlaps of two directors may be missed",
        ms(median),
        ms(longest)
    )
}
