//! Prints the daemons' own log lines, each with the simulation time and its host.

use std::cell::Cell;
use std::fmt;

use tracing_subscriber::fmt::format::Writer;
use tracing_subscriber::fmt::time::FormatTime;

thread_local! {
    /// The simulation time in nanoseconds, and the host that is being stepped.
    static ORIGIN: Cell<(u64, usize)> = const { Cell::new((0, 0)) };
}

struct Origin;

impl FormatTime for Origin {
    fn format_time(&self, line: &mut Writer<'_>) -> fmt::Result {
        let (now, host) = ORIGIN.get();
        write!(line, "{} ms host {host}", now / 1_000_000)
    }
}

pub(crate) fn set_origin(now: u64, host: usize) {
    ORIGIN.set((now, host));
}

pub(crate) fn print(filter: &str) {
    tracing_subscriber::fmt().with_env_filter(filter).with_ansi(false).with_timer(Origin).init();
}
