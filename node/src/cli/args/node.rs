//! The arguments of the commands that set up, run and examine one node.

use std::net::{Ipv4Addr, SocketAddr};
use std::path::PathBuf;

use clap::{Args, Subcommand, ValueEnum};
use leasehold_raft::lease::Profile;

#[derive(Debug, Args)]
pub(crate) struct Init {
    /// This node's name.
    #[arg(long)]
    pub(crate) name: String,
    /// Where this node listens, and its peers reach it.
    #[arg(long, value_name = "HOST:PORT")]
    pub(crate) listen: String,
    /// How quickly the cluster reacts, and how much jitter it bears. `leasehold timing` changes it
    /// later.
    #[arg(
        long,
        default_value = "default",
        value_name = "fastest|fast|default|relaxed|wan|lifetime"
    )]
    pub(crate) profile: Profile,
}

#[derive(Debug, Args)]
pub(crate) struct Timing {
    /// Change to this profile: fastest, fast, default, relaxed, wan or lifetime.
    #[arg(conflicts_with_all = ["auto", "measure"])]
    pub(crate) profile: Option<Profile>,
    /// Change to the profile that this site bears, and keep to that as the site changes.
    #[arg(long, conflicts_with = "measure")]
    pub(crate) auto: bool,
    /// Measure round trips, syncs and lateness on all members, and change nothing.
    #[arg(long)]
    pub(crate) measure: bool,
    #[command(flatten)]
    pub(crate) output: super::Output,
}

#[derive(Debug, Args)]
pub(crate) struct Join {
    /// This node's name.
    #[arg(long)]
    pub(crate) name: String,
    /// Where this node listens, and its peers reach it.
    #[arg(long, value_name = "HOST:PORT")]
    pub(crate) listen: String,
    /// What `leasehold token create` printed.
    #[arg(long)]
    pub(crate) token: String,
    /// A member of the cluster.
    #[arg(value_name = "PEER:PORT")]
    pub(crate) peer: String,
}

#[derive(Debug, Args)]
pub(crate) struct Run {
    /// Refuse to start unless the cluster was made with this timing, or has changed its timing since.
    #[arg(long, value_name = "fastest|fast|default|relaxed|wan|lifetime")]
    pub(crate) profile: Option<Profile>,
    /// What silences a VIP when its lease ends. address-lifetime is for kernels without BPF: it is
    /// less safe, and needs the lifetime profile.
    #[arg(long, value_enum, default_value = "bpf", value_name = "KIND")]
    pub(crate) fence: Fence,
    /// Let a watchdog reset a director whose kernel hangs. Without a suitable one, `on` warns and
    /// `required` refuses to start.
    #[arg(long, value_enum, default_value = "off", value_name = "MODE")]
    pub(crate) watchdog: WatchdogMode,
    /// The watchdog to use.
    #[arg(long, default_value = "/dev/watchdog", value_name = "PATH")]
    pub(crate) watchdog_device: PathBuf,
    /// Run the guard, renewals and heartbeats at a real-time priority. Try it under your own load
    /// first: on a kernel without preemption, it has cost leases.
    #[arg(long)]
    pub(crate) real_time: bool,
    /// How much to log. The default is what RUST_LOG says, or else info.
    #[arg(long, value_enum, value_name = "LEVEL")]
    pub(crate) log_level: Option<LogLevel>,
    /// Where to serve metrics, probes and the status page, read-only and without authentication. A
    /// port alone is on loopback.
    #[arg(long, default_value = "127.0.0.1:9740", value_name = "[IP:]PORT|off", value_parser = http)]
    pub(crate) http: Http,
    /// Add the metrics of keepalived-exporter, for dashboards and alerts that expect those.
    #[arg(long)]
    pub(crate) keepalived_metrics: bool,
}

/// The address of the HTTP listener; `None` if it is off.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Http(pub(crate) Option<SocketAddr>);

fn http(text: &str) -> Result<Http, String> {
    if text == "off" {
        return Ok(Http(None));
    }
    let port = text.parse().map(|port: u16| (Ipv4Addr::LOCALHOST, port).into());
    match port.or_else(|_| text.parse::<SocketAddr>()) {
        Ok(address) if address.port() != 0 => Ok(Http(Some(address))),
        Ok(_) | Err(_) => Err("write a port, an address such as 0.0.0.0:9740, or off".to_owned()),
    }
}

#[derive(Clone, Copy, Debug, ValueEnum)]
pub(crate) enum Fence {
    Bpf,
    AddressLifetime,
}

#[derive(Clone, Copy, Debug, ValueEnum)]
pub(crate) enum WatchdogMode {
    Off,
    On,
    Required,
}

#[derive(Clone, Copy, Debug, ValueEnum)]
pub(crate) enum LogLevel {
    Error,
    Warn,
    Info,
    Debug,
    Trace,
}

#[derive(Debug, Args)]
pub(crate) struct Guard {
    #[arg(long)]
    pub(crate) daemon: i32,
    #[arg(long)]
    pub(crate) hung_after_ms: u64,
    /// Run at a real-time priority.
    #[arg(long)]
    pub(crate) real_time: bool,
    #[arg(long)]
    pub(crate) pin_dir: Option<PathBuf>,
    #[arg(long)]
    pub(crate) watchdog: Option<PathBuf>,
}

#[derive(Debug, Args)]
pub(crate) struct Close {
    /// Remove the fence of every node that ran on this machine, so that other programs can serve
    /// the VIPs. Needs no data directory.
    #[arg(long)]
    pub(crate) all: bool,
}

#[derive(Debug, Args)]
pub(crate) struct Doctor {
    /// Run no checks, and remove the fence that a former node left at this path.
    #[arg(long, value_name = "PATH", conflicts_with = "json")]
    pub(crate) remove_fence: Option<PathBuf>,
    /// Print JSON.
    #[arg(long)]
    pub(crate) json: bool,
}

#[derive(Debug, Subcommand)]
pub(crate) enum Ca {
    /// Create a new CA, and write it with its key to FILE. Keep it secret.
    New {
        /// The file to create.
        file: PathBuf,
    },
    /// Trust the new CA as well as the current one.
    Trust {
        /// The file that `ca new` wrote.
        file: PathBuf,
    },
    /// Switch this node's certificate to the new CA, and sign with it from now on.
    Adopt {
        /// The file that `ca new` wrote.
        file: PathBuf,
    },
    /// Stop trusting the old CA.
    Forget,
}
