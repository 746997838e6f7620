//! `leasehold`: the daemon, its guard and every command, in one binary.
//!
//! The modules stand in ranks, highest first, with an empty line between two ranks. A module uses
//! only those of lower ranks: `tests/tests/tidy.rs` reads this list and checks it.

mod cli;

mod daemon;
mod demo;
mod doctor;

mod http;

mod metrics;

mod api;

mod health;
mod lease;
mod reach;

mod cluster;
mod guard;
mod handover;
mod kernel;
mod notify;
mod services;
mod tracking;
mod vrrp;

mod events;
mod script;
mod thread;

mod panics;
mod priority;

mod adverts;
mod dial;
mod log;
mod out;
mod own_address;
mod paced;
mod paths;
mod remainders;
mod sys;
mod utc;
mod wake;

fn main() -> std::process::ExitCode {
    panics::end_the_process();
    cli::main()
}
