//! `leasehold`: the daemon, its guard and every command, in one binary.

mod api;
mod cli;
mod daemon;
mod demo;
mod dial;
mod doctor;
mod guard;
mod guard_message;
mod health;
mod log;
mod notify;
mod paced;
mod place;
mod priority;
mod script;
mod spoken;
mod tracking;
mod utc;
mod wake;

use std::process::ExitCode;

use leasehold_node_lease::Group;

fn main() -> ExitCode {
    cli::main()
}
