//! The arguments of the commands that show what the cluster does.

use clap::Args;

#[derive(Debug, Args)]
pub(crate) struct Status {
    /// Print JSON.
    #[arg(long)]
    pub(crate) json: bool,
    /// Print again every second until interrupted.
    #[arg(long)]
    pub(crate) watch: bool,
}

#[derive(Debug, Args)]
pub(crate) struct Explain {
    /// The instance or sync group.
    pub(crate) instance: String,
    /// Print JSON.
    #[arg(long)]
    pub(crate) json: bool,
}

#[derive(Debug, Args)]
pub(crate) struct Ipvs {
    /// Connections, packets and bytes a second.
    #[arg(long, conflicts_with = "stats")]
    rate: bool,
    /// Connections, packets and bytes in all.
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

/// Which numbers a table shows.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Numbers {
    Connections,
    Totals,
    Rates,
}
