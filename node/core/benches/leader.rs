//! Measures how long the leader takes to handle one event, with many instances on three directors.
//! No network, disk or kernel is involved.
//!
//! `cargo bench -p leasehold-node-core --bench leader [-- INSTANCES]`

#![expect(clippy::print_stdout, reason = "the figures are the output")]
#![expect(clippy::disallowed_methods, clippy::disallowed_types, reason = "it takes the time")]

#[path = "../src/lease/leader/tests/site.rs"]
mod site;

#[expect(dead_code, reason = "the unit tests use more of the fixtures")]
#[path = "../src/fixtures.rs"]
mod fixtures;

use std::time::Instant;

use leasehold_model::GroupId;
use leasehold_node_core::lease;
use leasehold_node_core::lease::leader::{
    Contact, Leader, LeaderCommand, Leases, Reply, ReportMessage, Settled,
};
use leasehold_raft_core::state::Command;
use site::{DS1, DS2, DS3, LeaderWithDirectors};

const ROUNDS: usize = 20;

fn main() {
    // Cargo passes `--bench`.
    let count = std::env::args().skip(1).find_map(|word| word.parse().ok()).unwrap_or(3000);
    println!("{count} instances on three directors; µs, median and longest of {ROUNDS}");
    report(count, "every director reports", |site| {
        for node in [DS1, DS2, DS3] {
            site.report(node, site.now, site.state.applied, site.daemons[&node].report.clone());
            site.settle();
        }
    });
    report(count, "one instance is to move", |site| {
        site.commit(Command::Pin { group: GroupId(1), node: DS2 });
        site.settle();
        assert_eq!(site.state.leases[&GroupId(1)].handover, Some(DS2));
    });
    report(count, "a guard releases a third of them", |site| {
        site.kill(DS1);
        assert!(site.state.leases.values().all(|lease| lease.holder != Some(DS1)));
    });
}

fn report(instances: usize, name: &str, event: impl Fn(&mut LeaderWithDirectors)) {
    let mut took = [(); ROUNDS].map(|()| {
        let mut site = LeaderWithDirectors::new(instances);
        let begun = Instant::now();
        event(&mut site);
        begun.elapsed().as_micros()
    });
    took.sort_unstable();
    println!("{:7} {:7}  {name}", took[ROUNDS / 2], took[ROUNDS - 1]);
}
