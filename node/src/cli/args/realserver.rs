//! The arguments of `realserver`.

use std::net::IpAddr;
use std::path::PathBuf;

use clap::{Args, Subcommand, ValueEnum};

#[derive(Debug, Subcommand)]
pub(crate) enum RealServer {
    /// Accept packets for the VIP without answering ARP for it.
    Up {
        #[command(flatten)]
        options: RealServerOptions,
        /// As the virtual server forwards: dr, tun or nat.
        #[arg(long, value_enum)]
        mode: RealServerMode,
        /// With nat: the director's address on this side, for the default route.
        #[arg(long, value_name = "IP")]
        gateway: Option<IpAddr>,
    },
    /// Undo what `up` did, and nothing else.
    Down {
        #[command(flatten)]
        options: RealServerOptions,
        /// What was given to `up`; it is remembered, and need not be given.
        #[arg(long, value_enum)]
        mode: Option<RealServerMode>,
    },
}

#[derive(Debug, Args)]
pub(crate) struct RealServerOptions {
    /// The VIP; may be given several times.
    #[arg(long, required = true, value_name = "IP")]
    pub(crate) vip: Vec<IpAddr>,
    /// Print the commands, and run none.
    #[arg(long)]
    pub(crate) print: bool,
    /// Where to remember what was changed: /run/leasehold/realserver.
    #[arg(long, value_name = "DIR")]
    pub(crate) state_dir: Option<PathBuf>,
}

#[derive(Clone, Copy, Debug, ValueEnum)]
pub(crate) enum RealServerMode {
    Dr,
    Tun,
    Nat,
}
