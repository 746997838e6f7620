//! `leasehold`: the daemon, its guard and every command, in one binary.
//!
//! The modules are listed by rank, highest first, with an empty line between two ranks. A module
//! uses only modules of lower rank. `tests/tests/tidy.rs` checks that rule here, and in every module
//! whose comment refers to this file.

mod cli;

mod daemon;

mod api;

mod director;

mod member;

mod support;

fn main() -> std::process::ExitCode {
    support::panics::install_hook();
    support::sys::use_built_in_name_services();
    cli::main()
}
