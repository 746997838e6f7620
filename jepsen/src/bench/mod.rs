//! Reproducible benchmarks. Where a comparison makes sense, keepalived is measured in the same run.

pub mod adverts;
pub mod checks;
pub mod command;
pub mod connections;
pub mod convergence;
pub mod crowd;
pub mod durability;
pub mod failover;
pub mod flapping;
pub mod headline;
pub mod idle;
pub mod interfaces;
mod jitter;
mod lateness;
mod lease_thread;
pub mod load;
pub mod migration;
pub mod open_connections;
pub mod overload;
pub mod pair;
pub mod quorum;
pub mod rates;
pub mod real_servers;
pub mod removal;
pub mod renewals;
pub mod rolling;
pub mod steady;
mod usage;
pub mod waiting_clients;
pub mod writes;

use std::path::Path;
use std::time::Duration;

use clap::ValueEnum;
use leasehold_lab::vm::{Job, Kernel, has_module, inside};
use leasehold_lab::{Host, Process, Program, Result, nanos, now_ns, until};

use crate::workload::pool::failed;

/// Whether this kernel has IPVS, or no other kernel is left to try.
fn has_ipvs() -> bool {
    has_module("ip_vs") || inside()
}

/// Runs `bench` with these words on a kernel that has both IPVS and nftables.
fn run_emulated(binary: &Path, words: &str) -> Result<bool> {
    run_on(Kernel::Emulated, binary, words)
}

fn run_on(kernel: Kernel, binary: &Path, words: &str) -> Result<bool> {
    let program = std::env::current_exe().map_err(failed("locating this program"))?;
    let program = program.to_string_lossy();
    // Daemons that start with a nice value keep it, and so leave the clients a share of the one CPU.
    let argv = ["nice", "-n", "1", &program, "bench"].into_iter().chain(words.split(' '));
    let env = vec![("LEASEHOLD_BIN".to_owned(), binary.display().to_string())];
    Ok(Job { kernel, env, ..Job::new(argv) }.run()?.status == 0)
}

/// The values as the command line takes them.
fn names(values: &[impl ValueEnum]) -> String {
    let values = values.iter().filter_map(ValueEnum::to_possible_value);
    Vec::from_iter(values.map(|value| value.get_name().to_owned())).join(",")
}

fn start_haproxy(host: &Host, config: &str) -> Result<Process> {
    const FILE: &str = "/run/haproxy.cfg";
    std::fs::write(host.file(FILE), config).map_err(failed(FILE))?;
    Program::new("haproxy", "haproxy").args(["-f", FILE]).start(host)
}

/// Waits for `span`.
fn wait_out(span: Duration) -> Result<()> {
    let end = now_ns() + nanos(span);
    until("time to pass", span * 2, || (now_ns() >= end).then_some(()))
}

/// Formats the minimum, median and maximum of `values`.
#[must_use]
pub fn spread(values: &[f64]) -> String {
    let mut sorted = values.to_vec();
    sorted.sort_by(f64::total_cmp);
    match (sorted.first(), sorted.get(sorted.len() / 2), sorted.last()) {
        (Some(min), Some(median), Some(max)) => format!("{min:.0} / {median:.0} / {max:.0}"),
        _ => "-".to_owned(),
    }
}
