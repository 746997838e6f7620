//! The arguments of the commands that show what the cluster does.

use std::time::{SystemTime, UNIX_EPOCH};

use clap::Args;
use leasehold_daemon::support::duration::parse_duration;

#[derive(Debug, Args)]
pub(crate) struct Status {
    /// Print JSON.
    #[arg(long)]
    pub(crate) json: bool,
    /// Refresh every second until interrupted.
    #[arg(long)]
    pub(crate) watch: bool,
    /// Show every problem, instance and virtual server, however many there are. Also show the
    /// members' IDs and the Raft term.
    #[arg(long)]
    pub(crate) all: bool,
}

#[derive(Debug, Args)]
pub(crate) struct Explain {
    /// An instance, a sync group or a VIP's address. The default is all instances.
    pub(crate) instance: Option<String>,
    /// Print JSON, one explanation on each line.
    #[arg(long)]
    pub(crate) json: bool,
}

#[derive(Debug, Args)]
pub(crate) struct Events {
    /// Show only events after this point: a duration before now (90m, 1h, 2d), or a time in UTC
    /// ("2026-11-21 03:00:00").
    #[arg(long, value_name = "WHEN", value_parser = unix_ms)]
    pub(crate) since: Option<u64>,
    /// Show only the events of this instance or sync group.
    #[arg(long, value_name = "NAME")]
    pub(crate) instance: Option<String>,
    /// Keep printing events as they happen.
    #[arg(short, long)]
    pub(crate) follow: bool,
    /// Print JSON, one event on each line.
    #[arg(long)]
    pub(crate) json: bool,
}

fn unix_ms(text: &str) -> Result<u64, String> {
    let at = match parse_duration(text) {
        Some(ago) => SystemTime::now().checked_sub(ago).unwrap_or(UNIX_EPOCH),
        None => humantime::parse_rfc3339_weak(text).map_err(|_| {
            "expected a duration, such as 1h, or a time in UTC, such as \"2026-11-21 03:00:00\""
        })?,
    };
    let since_epoch = at.duration_since(UNIX_EPOCH).unwrap_or_default();
    Ok(u64::try_from(since_epoch.as_millis()).unwrap_or(u64::MAX))
}

#[derive(Debug, Args)]
pub(crate) struct Ipvs {
    /// Show connections, packets and bytes per second.
    #[arg(long, conflicts_with = "stats")]
    rate: bool,
    /// Show the totals of connections, packets and bytes.
    #[arg(long)]
    stats: bool,
    /// Print JSON.
    #[arg(long, conflicts_with_all = ["rate", "stats"])]
    pub(crate) json: bool,
}

impl Ipvs {
    pub(crate) fn numbers(&self) -> Numbers {
        match (self.rate, self.stats) {
            (true, _) => Numbers::Rates,
            (false, true) => Numbers::Totals,
            (false, false) => Numbers::Connections,
        }
    }
}

/// Which counters the `ipvs` table shows.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Numbers {
    Connections,
    Totals,
    Rates,
}
