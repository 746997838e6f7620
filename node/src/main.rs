//! `leasehold`: the daemon, its guard and every command, in one binary. Its code is in libraries,
//! because Cargo compiles a library while its dependencies are still being optimised.

fn main() -> std::process::ExitCode {
    leasehold_cli::main()
}
