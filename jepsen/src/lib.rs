//! Black-box tests and benchmarks that verify Leasehold's guarantees.

pub mod bench;
pub mod check;
pub mod history;
pub mod nemesis;
pub mod report;
pub mod run;
pub mod workload;
