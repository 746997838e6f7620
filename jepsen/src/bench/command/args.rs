//! The arguments of `leasehold-jepsen bench`.

use std::path::PathBuf;

use crate::bench::{
    checks, load, migration, open_connections, overload, pair, real_servers, removal, rolling,
};
use clap::{Subcommand, ValueEnum};
use leasehold_lab::cluster::Fault;
use leasehold_lab::peers::arbiter::Store;

#[derive(Clone, Copy, ValueEnum)]
pub enum Profile {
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
pub enum Bench {
    /// Measure the README's figures against keepalived: failover, idle cost and 10,000 checks
    Headline {
        #[arg(long, default_value_t = 5)]
        runs: usize,
    },
    /// Measure the outage and duplicate replies that a client sees for each fault
    Failover {
        #[arg(long, default_value_t = 10)]
        runs: usize,
        #[arg(long, default_value = "default")]
        profile: Profile,
        /// First measure a keepalived pair under the same faults
        #[arg(long)]
        keepalived: bool,
        /// Inject only this fault, named as in the table, such as "link cut"; may be repeated
        #[arg(long, value_parser = fault_named)]
        fault: Vec<Fault>,
    },
    /// Measure what becomes of the clients of a server on the holder, beside keepalived
    WaitingClients {
        #[arg(long, default_value_t = 3)]
        runs: usize,
    },
    /// Count the balanced connections that outlive their director, beside keepalived and HAProxy
    OpenConnections(open_connections::Options),
    /// Measure the cost and the speed of tickles with many connections to the holder itself
    Connections {
        #[arg(long, value_delimiter = ',', default_value = "0,10000,100000",
            value_parser = clap::value_parser!(u32).range(..=100_000))]
        connections: Vec<u32>,
        #[arg(long, default_value_t = 5)]
        moves: usize,
    },
    /// Measure what clients see when one of two real servers fails, beside keepalived and HAProxy
    RealServers(real_servers::Options),
    /// Count broken connections and alerts while healthy real servers lose packets
    Soak(real_servers::soak::Options),
    /// Measure the cost and the speed of ending the connections of a dead real server
    DeadServer {
        #[arg(long, value_delimiter = ',', default_value = "100,10000",
            value_parser = clap::value_parser!(u16).range(1..=19_000))]
        connections: Vec<u16>,
    },
    /// Measure the faults of a pair with an arbiter, beside keepalived
    Pair(Pair),
    /// Measure pairs whose preferred director's link flaps and then stays down, beside keepalived
    Flapping {
        #[arg(long, default_value_t = 600)]
        seconds: u64,
        /// Determines the lengths of the flaps
        #[arg(long, default_value_t = 1)]
        seed: u64,
    },
    /// Measure outages with short ttls, a second network, a distant witness and faults of the leader
    Renewals {
        #[arg(long, default_value_t = 10)]
        runs: usize,
        #[arg(long, default_value_t = 100)]
        leader_faults: usize,
    },
    /// Measure the outage when one VIP moves while the cluster serves many others
    Crowd {
        #[arg(long, value_delimiter = ',', default_value = "1,1000,3000")]
        instances: Vec<usize>,
        #[arg(long, default_value_t = 21)]
        moves: usize,
    },
    /// Measure requests a second: IPVS beside keepalived, or without IPVS nftables beside HAProxy
    Rates {
        #[arg(long, value_delimiter = ',', default_value = "1,2000")]
        servers: Vec<usize>,
    },
    /// Measure thousands of new connections a second, their cost, and faults under them, beside HAProxy
    Load(load::Options),
    /// Kill two of three directors, restart one, and measure when the VIP goes down and returns
    Quorum {
        #[arg(long, default_value_t = 3)]
        runs: usize,
    },
    /// Check that acknowledged changes survive when every process is killed
    Durability {
        #[arg(long, default_value_t = 50)]
        rounds: usize,
        /// Maximum number of changes per round; the kill comes during a random change
        #[arg(long, default_value_t = 40)]
        changes: usize,
    },
    /// Measure the latency and rate of configuration writes to three members, compared with etcd
    Writes {
        /// Numbers of concurrent writers; one row each
        #[arg(long, value_delimiter = ',', default_values_t = [1, 64])]
        writers: Vec<usize>,
        /// Duration of each measurement
        #[arg(long, default_value_t = 20, value_parser = clap::value_parser!(u64).range(1..))]
        seconds: u64,
        /// Approximate size of a configuration
        #[arg(long, default_value_t = 1024)]
        bytes: usize,
    },
    /// Measure how long it takes to apply a large configuration
    Documents {
        /// Numbers of virtual servers, with three real servers per virtual server; one row each
        #[arg(long, value_delimiter = ',', default_values_t = [1000, 10_000])]
        services: Vec<usize>,
    },
    /// Measure the cost of weight changes in a large configuration, then memory and restart time
    Changes {
        #[arg(long, value_delimiter = ',', default_values_t = [100, 1000, 10_000, 50_000])]
        services: Vec<usize>,
        #[arg(long, default_value_t = 1000)]
        changes: usize,
    },
    /// Measure VIP outages while large configurations are replicated over slow links
    Narrow(Narrow),
    /// Upgrade and roll back one member at a time, while the configuration keeps changing
    Upgrade {
        /// The binary of the previous release
        #[arg(long, value_name = "BINARY")]
        from: PathBuf,
    },
    /// Upgrade one member at a time under open flows, with failovers in between. Fails after a
    /// frame without a grant, or if a status reports a fork
    RollingUpgrade {
        /// The binary to upgrade from
        #[arg(long, value_name = "BINARY")]
        from: PathBuf,
        /// How to stop the old daemons; each method is tested on a new cluster
        #[arg(long, value_enum, value_delimiter = ',', default_value = "sigterm,drain-kill")]
        ending: Vec<rolling::Ending>,
        /// 3, or 2 for a pair
        #[arg(long, default_value_t = 3, value_parser = clap::value_parser!(u8).range(2..=3))]
        directors: u8,
        /// Upgrade an armed pair, with the arbiter `ssh` or `s3`
        #[arg(long, conflicts_with = "directors")]
        arbiter: Option<Store>,
    },
    /// Count moves and measure outages while the holder is overloaded, compared with keepalived
    Overload {
        /// How long each load lasts
        #[arg(long, default_value_t = 25, value_parser = clap::value_parser!(u64).range(5..=600))]
        seconds: u64,
        #[arg(long, value_delimiter = ',', default_value = "tcp,udp,connections,packets,memory")]
        load: Vec<overload::Load>,
    },
    /// Measure CPU, memory and takeover time with 1, 100 and 1,000 VIPs
    Steady,
    /// Measure the resource use of each member of an idle cluster, compared with keepalived
    Idle,
    /// Measure a holder's resource use and outages while container interfaces are added and deleted
    Interfaces {
        #[arg(long, default_value_t = 500)]
        veths: u16,
    },
    /// Measure advert jitter and resource use with many instances, compared with keepalived
    Adverts {
        #[arg(long, default_value_t = 250)]
        instances: usize,
        /// Duration of each measurement
        #[arg(long, default_value_t = 30, value_parser = clap::value_parser!(u64).range(1..))]
        seconds: u64,
    },
    /// Measure lateness and cost of thousands of health checks a second, compared with keepalived
    Checks {
        /// Numbers of real servers, which are checked once a second; one row each
        #[arg(long, value_delimiter = ',', default_values_t = [1000, 5000, 10_000])]
        checks: Vec<usize>,
        #[arg(long, value_enum, default_value = "tcp")]
        kind: checks::Kind,
        /// Duration of each measurement
        #[arg(long, default_value_t = 30, value_parser = clap::value_parser!(u64).range(1..))]
        seconds: u64,
        /// Pin the system under test to CPU 0, and the real servers to the other CPUs
        #[arg(long)]
        one_core: bool,
        /// Make the director also forward traffic to the real servers.
        #[arg(long)]
        held: bool,
    },
    /// Measure how soon failed real servers are removed and restored, compared with keepalived
    Removal {
        /// The health checkers to test, comma-separated
        #[arg(long, value_enum, value_delimiter = ',',
            default_values_t = removal::Checker::ALL)]
        checkers: Vec<removal::Checker>,
        #[arg(long, default_value_t = 10)]
        rounds: usize,
    },
    /// Measure what a client sees when a VIP moves from a keepalived pair to a cluster and back
    Migration {
        #[arg(long, default_value_t = 5)]
        rounds: usize,
        /// Number of directors, 1 to 3; a single director can yield only to the keepalived pair
        #[arg(long, default_value_t = migration::DIRECTORS_MAX)]
        directors: usize,
    },
    /// Kill the daemon while it changes 1,000 services, then check the IPVS table. Needs IPVS
    Convergence {
        #[arg(long, default_value_t = 50)]
        rounds: usize,
    },
}

#[derive(clap::Args)]
pub struct Pair {
    /// `ssh` or `s3`
    #[arg(long)]
    pub(super) arbiter: Store,
    #[arg(long, default_value_t = 3)]
    pub(super) runs: usize,
    /// Inject only these faults, comma-separated
    #[arg(long, value_enum, value_delimiter = ',')]
    pub(super) fault: Vec<pair::Case>,
    /// Write the daemons' logs into this existing directory
    #[arg(long, value_name = "DIR")]
    pub(super) logs: Option<PathBuf>,
}

/// The options of `bench narrow`. Each combination of their values gives one row.
#[derive(clap::Args)]
pub struct Narrow {
    #[arg(long, value_delimiter = ',', default_value = "default,fast")]
    pub(super) profile: Vec<Profile>,
    /// How many of the three members run
    #[arg(long, value_delimiter = ',', default_value = "3,2",
        value_parser = clap::value_parser!(u8).range(2..=3))]
    pub(super) up: Vec<u8>,
    /// Numbers of virtual servers, with two real servers per virtual server
    #[arg(long, value_delimiter = ',', default_value = "1000,10000,50000")]
    pub(super) services: Vec<u16>,
    /// Each member's outgoing bandwidth, in Mbit/s
    #[arg(long, value_delimiter = ',', default_value = "5,10,20,50,100")]
    pub(super) mbit: Vec<u32>,
    /// Apply the document through a follower instead of the leader
    #[arg(long)]
    pub(super) at_follower: bool,
}

fn fault_named(name: &str) -> Result<Fault, String> {
    let found = Fault::ALL.into_iter().find(|fault| fault.name() == name);
    found.ok_or_else(|| format!("use one of {:?}", Fault::ALL.map(Fault::name)))
}
