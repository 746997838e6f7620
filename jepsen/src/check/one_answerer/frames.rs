//! Proof 4: checks every frame that a director sent from a VIP against the grants.

use std::collections::BTreeMap;
use std::net::IpAddr;

use leasehold_lab::{Carried, Frame, Mac};

use super::grants::Grants;
use super::{Answer, name};
use crate::check::{Run, Span, Violation, plural};
use crate::history::{Nanos, Setup};

/// Returns the violations for one VIP's frames that no grant explains. Also returns the number of
/// frames that a fault excuses.
pub(super) fn unexplained(
    run: &Run,
    vip: IpAddr,
    grants: &Grants,
    faults: &[Span],
) -> (Vec<Violation>, usize) {
    let records = run.observations.neighbours.values().filter_map(|seen| seen.records.get(&vip));
    let frames = records.flat_map(|record| &record.frames);
    let mut by_kind: BTreeMap<(Mac, Carried), Vec<Answer>> = BTreeMap::new();
    let mut excused = 0;
    // Skip frames that seem to arrive before they were sent, which a wall clock step can cause.
    for frame in frames.filter(|frame| frame.earliest_ns <= frame.received_ns) {
        let answer = Answer {
            sent_ns: frame.earliest_ns,
            until_ns: frame.received_ns + run.setup.error_bound_ns,
            by: name(&run.setup, frame.mac),
        };
        if is_unfenced(&run.setup, frame, faults) {
            excused += 1;
        } else {
            by_kind.entry((frame.mac, frame.carried)).or_default().push(answer);
        }
    }
    let mut violations = Vec::new();
    for ((_, carried), mut sent) in by_kind {
        sent.sort_by_key(|answer| (answer.sent_ns, answer.until_ns));
        let describe = |count| format!("{} of {carried}", plural(count, "frame"));
        violations.extend(grants.unexplained(vip, &sent, describe));
    }
    violations.sort_by_key(|violation| violation.at_ns);
    (violations, excused)
}

/// How many frames of each kind were recorded; `None` if the observers had no tap.
pub(super) fn note(run: &Run, unfenced: usize) -> Option<String> {
    let records = run.observations.neighbours.values().flat_map(|seen| seen.records.values());
    let mut counts: BTreeMap<Carried, usize> = BTreeMap::new();
    for frame in records.flat_map(|record| &record.frames) {
        *counts.entry(frame.carried).or_default() += 1;
    }
    let kinds: Vec<String> =
        counts.iter().map(|(kind, count)| format!("{count} of {kind}")).collect();
    (!kinds.is_empty()).then(|| {
        format!(
            "frames from VIPs: {}; {unfenced} not checked, because a fault had just disabled \
             the sender's fence",
            kinds.join(", ")
        )
    })
}

/// Whether a fault had disabled the sender's fence, and the daemon still had time to restore it.
fn is_unfenced(setup: &Setup, frame: &Frame, faults: &[Span]) -> bool {
    let excuses = |span: &Span| {
        let within_ns: Nanos = span.fault.effect.unfenced_ns;
        let begun_ns = span.certain.as_ref().map_or(span.possible.start, |certain| certain.start);
        within_ns > 0
            && span.possible.start <= frame.received_ns + setup.error_bound_ns
            && frame.earliest_ns <= begun_ns + within_ns
            && span.fault.nodes.iter().any(|node| setup.director(frame.mac) == Some(node))
    };
    faults.iter().any(excuses)
}
