//! The text report of a run.

use std::collections::BTreeMap;
use std::fmt;
use std::net::IpAddr;
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::time::Duration;

use leasehold_lab::Observation;
use leasehold_lab::observer::observation::Record;

use super::Settings;
use crate::check::{self, Checker, Judged, OverallVerdict, Verdict, plural};
use crate::history::{F, Kind as Done, Op, Outcome};
use crate::nemesis::{Active, FaultRecord, Kind};

/// A fault that has ended may still cause an outage for this long, while a lease runs out.
const AFTERMATH_NS: u64 = 2_000_000_000;

/// The shortest gap between replies that counts as an outage.
const OUTAGE_NS: u64 = 50_000_000;

/// The last reply before each outage in `record`, and the first reply after it.
fn outage_times(record: &Record) -> impl Iterator<Item = Range<u64>> {
    let gaps = record.replies.windows(2).map(|pair| pair[0].received_ns..pair[1].received_ns);
    gaps.filter(|gap| gap.end >= gap.start + OUTAGE_NS)
}

/// The length of each outage in `record`.
pub(super) fn outage_lengths(record: &Record) -> Vec<u64> {
    outage_times(record).map(|gap| gap.end - gap.start).collect()
}

/// The results of a run.
#[derive(Clone)]
pub struct Report {
    pub seed: u64,
    pub command: String,
    pub folder: PathBuf,
    pub faults: Vec<FaultRecord>,
    /// By type of operation, how many were acknowledged, refused and in doubt.
    pub operations: BTreeMap<&'static str, [usize; 3]>,
    /// How long the cluster took to recover after the last heal, or why it did not recover.
    pub recovery: Result<Duration, String>,
    /// By VIP: the number of outages, the longest in ms, and their total in ms.
    pub outages: BTreeMap<IpAddr, (usize, f64, f64)>,
    /// When the longest of those outages began and ended.
    pub longest_outage: Option<Range<u64>>,
    /// The worst wake-up delay of a normal-priority thread, in ms. The test machine may have added
    /// this much to an outage.
    pub late_ms: f64,
    /// How often a director went on with the spare vote. `None` without an arbiter.
    pub wins: Option<usize>,
    pub judged: Vec<(Checker, Judged)>,
    /// The one-answerer verdict for the VIP that moves between groups.
    pub wanderer: Option<Judged>,
    /// Failures of the testbed, not of the product. If there is any such failure, the run proves
    /// nothing.
    pub failures: Vec<String>,
}

impl Report {
    pub(super) fn new(
        settings: &Settings,
        folder: &Path,
        active: &Active,
        history: &[Op],
        recovery: Result<Duration, String>,
    ) -> Report {
        let mut operations: BTreeMap<&'static str, [usize; 3]> = BTreeMap::new();
        for op in history {
            let place = match op.kind {
                Done::Invoke => continue,
                Done::Ok => 0,
                Done::Fail => 1,
                Done::Info => 2,
            };
            match op.f {
                F::Start(_) | F::Stop(_) | F::Voters(_) => {}
                F::Read(_)
                | F::Write(_)
                | F::Cas(_)
                | F::Provisional(_)
                | F::Get(_)
                | F::Command(_) => {
                    operations.entry(op.f.name()).or_default()[place] += 1;
                }
            }
        }
        Report {
            seed: settings.seed,
            command: settings.command(),
            folder: folder.to_owned(),
            faults: active.records.clone(),
            operations,
            recovery,
            outages: BTreeMap::new(),
            longest_outage: None,
            late_ms: active.late_ns as f64 / 1e6,
            wins: None,
            judged: Vec::new(),
            wanderer: None,
            failures: Vec::new(),
        }
    }

    /// Computes each VIP's outage figures from the observation.
    pub(super) fn add_outages(&mut self, seen: &Observation) {
        let ms = |ns: u64| ns as f64 / 1e6;
        for (vip, record) in &seen.records {
            let long = outage_lengths(record);
            let worst = long.iter().copied().max().unwrap_or(0);
            self.outages.insert(*vip, (long.len(), ms(worst), ms(long.iter().sum())));
        }
        let all = seen.records.values().flat_map(outage_times);
        self.longest_outage = all.max_by_key(|gap| gap.end - gap.start);
    }

    /// Lists the faults that were active during the longest outage, with times from its beginning.
    fn write_longest_outage(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Some(Range { start, end }) = self.longest_outage else { return Ok(()) };
        let seconds = |ns: u64| (ns as f64 - start as f64) / 1e9;
        writeln!(f, "\nfaults during the longest outage, from 0 to {:.1} s:", seconds(end))?;
        let is_active = |record: &&FaultRecord| {
            !matches!(record.outcome, Outcome::Skipped { .. })
                && record.from_ns < end
                && start < record.until_ns + AFTERMATH_NS
        };
        self.faults.iter().filter(is_active).try_for_each(|record| {
            let (from, until) = (seconds(record.from_ns), seconds(record.until_ns));
            writeln!(f, "    {from:.1} to {until:.1} s, {}", line(record))
        })
    }

    /// The worst of all verdicts. A cluster that did not recover counts as broken; a testbed
    /// failure makes the result unclear.
    #[must_use]
    pub fn sum(&self) -> OverallVerdict {
        let wandering = match self.wanderer.as_ref().map(|judged| &judged.verdict) {
            Some(Verdict::Invalid(_)) => OverallVerdict::Broken,
            // Without grants, an unknown verdict is expected for this VIP.
            Some(Verdict::Valid | Verdict::Unknown(_)) => OverallVerdict::Good,
            None => OverallVerdict::Unclear,
        };
        let recovery =
            if self.recovery.is_ok() { OverallVerdict::Good } else { OverallVerdict::Broken };
        let testbed =
            if self.failures.is_empty() { OverallVerdict::Good } else { OverallVerdict::Unclear };
        check::sum(&self.judged).max(wandering).max(recovery).max(testbed)
    }

    /// The checker with the earliest violation, and that violation's time.
    fn first_violation(&self) -> Option<(&'static str, u64)> {
        let judged = self.judged.iter().map(|(checker, judged)| (checker.name, judged));
        let all = judged.chain(self.wanderer.as_ref().map(|judged| ("wanderer", judged)));
        let found = all.filter_map(|(name, judged)| match &judged.verdict {
            Verdict::Invalid(all) => {
                let instants = all.iter().map(|violation| violation.at_ns).filter(|at| *at > 0);
                instants.min().map(|at| (name, at))
            }
            Verdict::Valid | Verdict::Unknown(_) => None,
        });
        found.min_by_key(|(_, at)| *at)
    }

    /// Describes the first violation, with the time since the first fault.
    fn describe_first_violation(&self) -> String {
        let Some((judge, at_ns)) = self.first_violation() else {
            return "no violation with a timestamp was found".to_owned();
        };
        let was_injected = |record: &&FaultRecord| {
            record.from_ns <= at_ns && !matches!(record.outcome, Outcome::Skipped { .. })
        };
        let before: Vec<&FaultRecord> = self.faults.iter().filter(was_injected).collect();
        let begun_ns = self.faults.first().map_or(at_ns, |record| record.from_ns);
        let last = before.last().map_or_else(|| "none".to_owned(), |record| record.kind.name());
        format!(
            "first violation: found by {judge}, {:.1} s after the first fault began, with {} \
             injected by then; latest fault: {last}",
            at_ns.saturating_sub(begun_ns) as f64 / 1e9,
            plural(before.len(), "fault")
        )
    }

    /// Formats a table with one row for each fault.
    #[must_use]
    pub fn timeline(&self) -> String {
        let first_ns = self.faults.first().map_or(0, |record| record.from_ns);
        let mut text = "| from s | to s | fault | nodes | outcome | details |\n\
            | --- | --- | --- | --- | --- | --- |\n"
            .to_owned();
        for record in &self.faults {
            let at = |ns: u64| ns.saturating_sub(first_ns) as f64 / 1e9;
            text += &format!(
                "| {:.3} | {:.3} | {} | {} | {} | {} |\n",
                at(record.from_ns),
                at(record.until_ns),
                record.kind.name(),
                record.nodes.join(" "),
                outcome_text(&record.outcome),
                record.legend
            );
        }
        text
    }
}

/// The progress line that is printed when a fault is injected.
pub(super) fn line(record: &FaultRecord) -> String {
    let nodes = record.nodes.join(" ");
    format!("{}: {} [{nodes}] {}", record.kind.name(), record.legend, outcome_text(&record.outcome))
}

fn outcome_text(outcome: &Outcome) -> String {
    match outcome {
        Outcome::Installed => "installed".to_owned(),
        Outcome::Skipped { reason } => format!("skipped: {}", first_line(reason)),
        Outcome::Indeterminate { reason } => format!("in doubt: {}", first_line(reason)),
    }
}

fn first_line(text: &str) -> &str {
    text.lines().next().unwrap_or_default()
}

impl fmt::Display for Report {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        writeln!(f, "seed {}; to repeat this run: {}", self.seed, self.command)?;
        writeln!(f, "\n| fault | installed | skipped | in doubt | last reason |")?;
        writeln!(f, "| --- | --- | --- | --- | --- |")?;
        let mut by_kind: BTreeMap<Kind, ([usize; 3], String)> = BTreeMap::new();
        for record in &self.faults {
            let (counts, why) = by_kind.entry(record.kind).or_default();
            let (place, reason) = match &record.outcome {
                Outcome::Installed => (0, None),
                Outcome::Skipped { reason } => (1, Some(reason)),
                Outcome::Indeterminate { reason } => (2, Some(reason)),
            };
            counts[place] += 1;
            if let Some(reason) = reason {
                first_line(reason).clone_into(why);
            }
        }
        for (kind, ([installed, skipped, doubt], why)) in &by_kind {
            writeln!(f, "| {} | {installed} | {skipped} | {doubt} | {why} |", kind.name())?;
        }
        writeln!(f, "\n| operation | acknowledged | refused | in doubt |")?;
        writeln!(f, "| --- | --- | --- | --- |")?;
        for (name, [ok, fail, info]) in &self.operations {
            writeln!(f, "| {name} | {ok} | {fail} | {info} |")?;
        }
        writeln!(f, "\n| VIP | outages of 50 ms or more | longest ms | total ms |")?;
        writeln!(f, "| --- | --- | --- | --- |")?;
        for (vip, (number, longest, all)) in &self.outages {
            writeln!(f, "| {vip} | {number} | {longest:.0} | {all:.0} |")?;
        }
        self.write_longest_outage(f)?;
        writeln!(f, "\nscheduling delay on the test machine: up to {:.0} ms", self.late_ms)?;
        if let Some(wins) = self.wins {
            writeln!(f, "the spare vote was won {}", plural(wins, "time"))?;
        }
        match &self.recovery {
            Ok(took) => writeln!(f, "recovered {:.1} s after the last heal", took.as_secs_f64())?,
            Err(why) => writeln!(f, "NOT recovered: {why}")?,
        }
        write!(f, "{}", check::format_verdicts(&self.judged))?;
        if let Some(Judged { verdict: Verdict::Invalid(all), .. }) = &self.wanderer {
            writeln!(f, "wanderer      INVALID, {}", plural(all.len(), "violation"))?;
            for violation in all.iter().take(5) {
                writeln!(f, "  ! {violation}")?;
            }
        }
        writeln!(f, "{}", self.describe_first_violation())?;
        for failure in &self.failures {
            writeln!(f, "the testbed failed: {failure}")?;
        }
        writeln!(f, "run saved in {}", self.folder.display())
    }
}
