//! Summarizes a run as a table row, for comparing Leasehold with keepalived.

use std::collections::BTreeSet;
use std::fmt;

use super::report::outage_lengths;
use crate::check::{Run, overlaps, spans};

/// The figures of a saved run, over all VIPs.
#[derive(Clone, Debug)]
pub struct Row {
    system: String,
    seed: u64,
    /// For how long the observer probed.
    seconds: f64,
    faults: usize,
    probes: usize,
    /// Probes that two directors answered.
    twice: usize,
    /// The number of periods with duplicate replies. A period ends after one second without a
    /// duplicate.
    doubles: usize,
    longest_double_ms: f64,
    /// The number of outages of 50 ms or more.
    outages: usize,
    longest_outage_ms: f64,
    total_outage_s: f64,
}

impl Row {
    pub const HEAD: &str = "| system | seed | duration s | faults | probes | answered by two | \
        overlaps | longest overlap ms | outages | longest outage ms | total outage s |\n\
        | --- | --- | --- | --- | --- | --- | --- | --- | --- | --- | --- |";

    #[must_use]
    pub fn new(run: &Run) -> Row {
        let ms = |ns: u64| ns as f64 / 1e6;
        let vips: BTreeSet<_> = run.setup.vips.keys().copied().collect();
        let observers = run.observations.neighbours.values();
        let records: Vec<_> = observers
            .clone()
            .flat_map(|seen| &seen.records)
            .filter(|(vip, _)| vips.contains(vip))
            .map(|(_, record)| record)
            .collect();
        let doubles = overlaps(run);
        let outages: Vec<u64> = records.iter().flat_map(|record| outage_lengths(record)).collect();
        let lengths = doubles.iter().map(|period| period.last_ns - period.first_ns);
        let asked = observers.map(|seen| seen.ended_ns.saturating_sub(seen.started_ns)).max();
        let setup = &run.setup;
        // In a keepalived run, `profile` holds the product name, which contains spaces.
        let system = if setup.profile.contains(' ') {
            setup.profile.clone()
        } else {
            format!("leasehold, {}, {} directors", setup.profile, setup.directors.len())
        };
        Row {
            system,
            seed: setup.seed,
            seconds: ms(asked.unwrap_or(0)) / 1e3,
            faults: spans(&run.history).iter().filter(|span| span.certain.is_some()).count(),
            probes: records.iter().map(|record| record.sent_ns.len()).sum(),
            twice: doubles.iter().map(|period| period.probes).sum(),
            doubles: doubles.len(),
            longest_double_ms: ms(lengths.max().unwrap_or(0)),
            outages: outages.len(),
            longest_outage_ms: ms(outages.iter().copied().max().unwrap_or(0)),
            total_outage_s: ms(outages.iter().sum()) / 1e3,
        }
    }
}

impl fmt::Display for Row {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            f,
            "| {} | {} | {:.0} | {} | {} | {} | {} | {:.0} | {} | {:.0} | {:.1} |",
            self.system,
            self.seed,
            self.seconds,
            self.faults,
            self.probes,
            self.twice,
            self.doubles,
            self.longest_double_ms,
            self.outages,
            self.longest_outage_ms,
            self.total_outage_s
        )
    }
}
