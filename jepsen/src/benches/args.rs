//! The arguments of `leasehold-jepsen bench`.

use std::path::PathBuf;

use clap::{Subcommand, ValueEnum};
use leasehold_jepsen::bench::balancing::{Change, Kind as Forwarding};
use leasehold_jepsen::bench::{checks, migration, removal, rolling};
use leasehold_lab::cluster::Fault;

#[derive(Clone, Copy, ValueEnum)]
pub(crate) enum Profile {
    Fastest,
    Fast,
    Default,
    Relaxed,
    Wan,
}

impl Profile {
    pub(super) fn name(self) -> &'static str {
        match self {
            Self::Default => "default",
            Self::Fastest => "fastest",
            Self::Fast => "fast",
            Self::Relaxed => "relaxed",
            Self::Wan => "wan",
        }
    }
}

#[derive(Subcommand)]
pub(crate) enum Bench {
    /// The README's figures, beside keepalived: failovers, idle cost, and 10,000 checks
    Headline {
        #[arg(long, default_value_t = 5)]
        runs: usize,
    },
    /// Outages and duplicate answers of every fault, as a client sees them
    Failover {
        #[arg(long, default_value_t = 10)]
        runs: usize,
        #[arg(long, default_value = "default")]
        profile: Profile,
        /// Put a pair of Debian's keepalived through the same faults first
        #[arg(long)]
        keepalived: bool,
        /// Only the fault of this name in the table, such as "link cut"; may be repeated
        #[arg(long, value_parser = fault_named)]
        fault: Vec<Fault>,
    },
    /// One VIP moves while the cluster serves many others
    Crowd {
        #[arg(long, value_delimiter = ',', default_value = "1,1000,3000")]
        instances: Vec<usize>,
        #[arg(long, default_value_t = 21)]
        moves: usize,
    },
    /// Two of three directors lost, and one of them back
    Quorum {
        #[arg(long, default_value_t = 3)]
        runs: usize,
    },
    /// Changes acknowledged before every process is killed, and found after
    Durability {
        #[arg(long, default_value_t = 50)]
        rounds: usize,
        /// At most so many changes a round; the kill comes at a random one
        #[arg(long, default_value_t = 40)]
        changes: usize,
    },
    /// Configurations written to three members, how long each takes; beside etcd
    Writes {
        /// At the same time; one row each
        #[arg(long, value_delimiter = ',', default_values_t = [1, 64])]
        writers: Vec<usize>,
        /// How long each is measured
        #[arg(long, default_value_t = 20, value_parser = clap::value_parser!(u64).range(1..))]
        seconds: u64,
        /// About how large a configuration is
        #[arg(long, default_value_t = 1024)]
        bytes: usize,
    },
    /// What it takes to apply a large configuration
    Documents {
        /// Virtual servers of three real servers each; one row each
        #[arg(long, value_delimiter = ',', default_values_t = [1000, 10_000])]
        services: Vec<usize>,
    },
    /// What one weight costs in a large configuration; memory and restart after many
    Changes {
        #[arg(long, value_delimiter = ',', default_values_t = [100, 1000, 10_000, 50_000])]
        services: Vec<usize>,
        #[arg(long, default_value_t = 1000)]
        changes: usize,
    },
    /// How long a VIP is silent while large configurations cross narrow links
    Narrow(Narrow),
    /// An upgrade node by node, and the way back, while the configuration keeps changing
    Upgrade {
        /// The binary of version 0.1.0
        #[arg(long, value_name = "BINARY")]
        from: PathBuf,
    },
    /// An upgrade node by node under open flows, with every frame from a VIP judged
    RollingUpgrade {
        /// The binary to upgrade from
        #[arg(long, value_name = "BINARY")]
        from: PathBuf,
        /// How the old daemons are ended; a new cluster for each
        #[arg(long, value_enum, value_delimiter = ',', default_value = "sigterm,drain-kill")]
        ending: Vec<rolling::Ending>,
    },
    /// CPU, memory and takeover time with 1, 100 and 1,000 VIPs held
    Steady,
    /// What holder, leader and third member cost while nothing happens; beside keepalived
    Idle,
    /// What a holder costs while containers' interfaces come and go, and whether it keeps answering
    Interfaces {
        #[arg(long, default_value_t = 500)]
        veths: u16,
    },
    /// How evenly many instances on one director advertise, and the cost; beside keepalived
    Adverts {
        #[arg(long, default_value_t = 250)]
        instances: usize,
        /// How long each is measured
        #[arg(long, default_value_t = 30, value_parser = clap::value_parser!(u64).range(1..))]
        seconds: u64,
    },
    /// How late thousands of checks a second come, and what they cost; beside keepalived
    Checks {
        /// Real servers, each asked once a second; one row each
        #[arg(long, value_delimiter = ',', default_values_t = [1000, 5000, 10_000])]
        checks: Vec<usize>,
        #[arg(long, value_enum, default_value = "tcp")]
        kind: checks::Kind,
        /// How long each is measured
        #[arg(long, default_value_t = 30, value_parser = clap::value_parser!(u64).range(1..))]
        seconds: u64,
        /// Keep who is measured to the first processor, and the real servers off it
        #[arg(long)]
        one_core: bool,
        /// The director is to forward to the real servers as well. In a machine with IPVS
        #[arg(long)]
        held: bool,
    },
    /// How soon failed real servers are removed, and back; beside keepalived
    Removal {
        /// Only these, comma-separated
        #[arg(long, value_enum, value_delimiter = ',',
            default_values_t = removal::Checker::ALL)]
        checkers: Vec<removal::Checker>,
        #[arg(long, default_value_t = 10)]
        rounds: usize,
    },
    /// A live keepalived pair replaced by a cluster, and put back; as a client sees it
    Migration {
        #[arg(long, default_value_t = 5)]
        rounds: usize,
        /// One to three; alone, a director yields to the pair and to nobody else
        #[arg(long, default_value_t = migration::DIRECTORS_MAX)]
        directors: usize,
    },
    /// What clients see of a failover under load, by NAT, DR and TUN. In a machine with IPVS
    Balancing(Balancing),
    /// Daemon and guard killed while they change a thousand services. In a machine with IPVS
    Convergence {
        #[arg(long, default_value_t = 50)]
        rounds: usize,
    },
}

/// Each combination of these is one row.
#[derive(clap::Args)]
pub(crate) struct Narrow {
    #[arg(long, value_delimiter = ',', default_value = "default,fast")]
    pub(super) profile: Vec<Profile>,
    /// How many of the three members run
    #[arg(long, value_delimiter = ',', default_value = "3,2",
        value_parser = clap::value_parser!(u8).range(2..=3))]
    pub(super) up: Vec<u8>,
    /// Virtual servers of two real servers each
    #[arg(long, value_delimiter = ',', default_value = "1000,10000,50000")]
    pub(super) services: Vec<u16>,
    /// What each member can send, in Mbit/s
    #[arg(long, value_delimiter = ',', default_value = "5,10,20,50,100")]
    pub(super) mbit: Vec<u32>,
    /// Give the document to a follower instead of the leader
    #[arg(long)]
    pub(super) at_follower: bool,
}

#[derive(clap::Args)]
pub(crate) struct Balancing {
    /// New connections a second
    #[arg(long, default_value_t = 200)]
    pub(super) rate: usize,
    /// Of each change; a row has their sum and their longest gap
    #[arg(long, default_value_t = 1)]
    pub(super) runs: usize,
    #[arg(long, value_enum, value_delimiter = ',', default_value = "nat,direct,tunnel")]
    pub(super) forwarding: Vec<Forwarding>,
    #[arg(long, value_enum, value_delimiter = ',', default_value = "move,drain,stop,upgrade,kill")]
    pub(super) change: Vec<Change>,
    /// Only with connection sync, or only without
    #[arg(long)]
    pub(super) sync: Option<bool>,
}

fn fault_named(name: &str) -> Result<Fault, String> {
    let found = Fault::ALL.into_iter().find(|one| one.name() == name);
    found.ok_or_else(|| format!("use one of {:?}", Fault::ALL.map(Fault::name)))
}
