//! Produces the README's table, which compares Leasehold with keepalived for each fault of the
//! holder.

use std::path::PathBuf;

use leasehold_lab::Result;
use leasehold_lab::cluster::Fault;

use super::failover::{self, Runs};
use super::spread;

pub const HEAD: &str = "| fault of the holder | Leasehold | keepalived, adverts every 1 s | \
                        keepalived, adverts every 100 ms |\n| --- | --- | --- | --- |";

const FAULTS: [(Fault, &str); 4] = [
    (Fault::KillAll, "`kill -9` of all its processes"),
    (Fault::Partition, "partition from its peers"),
    (Fault::PowerLoss, "power loss"),
    (Fault::Terminate, "clean stop"),
];

/// Reports a row for each fault. Returns true if Leasehold never gave duplicate replies.
///
/// # Errors
/// If the cluster or keepalived does not start.
pub fn run(binary: PathBuf, runs: usize, mut report: impl FnMut(String)) -> Result<bool> {
    let mut own = Vec::new();
    let faults = FAULTS.map(|(fault, _)| fault);
    failover::leasehold(binary, "default", &faults, runs, |_, results| own.push(results))?;
    for ((fault, name), own) in FAULTS.into_iter().zip(&own) {
        let usual = failover::keepalived(2, 1.0, fault, runs)?;
        let quick = failover::keepalived(3, 0.1, fault, runs)?;
        report(format!("| {name} | {} | {} | {} |", cell(own), cell(&usual), cell(&quick)));
    }
    Ok(own.iter().all(|results| results.with_duplicates() == 0))
}

/// Formats a table cell. The cell mentions it if two machines replied at once. Otherwise the short
/// outage would look like a good result.
fn cell(results: &Runs) -> String {
    match results.with_duplicates() {
        0 => format!("down for {} ms", spread(&results.outages_ms)),
        runs => format!("**both answer** in {runs} of {} runs", results.duplicates.len()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_split_brain_is_never_shown_as_a_short_outage() {
        let results = |duplicates| Runs { outages_ms: vec![4.0, 9.0, 5.0], duplicates };
        assert_eq!(cell(&results(vec![0, 0, 0])), "down for 4 / 5 / 9 ms");
        assert_eq!(cell(&results(vec![0, 187, 0])), "**both answer** in 1 of 3 runs");
    }
}
