//! The commands and their arguments. Their doc comments are the text of `--help` and of the manual
//! pages; `examples.txt` adds the examples.

mod config;
mod members;
mod node;
mod realserver;
mod show;

use std::path::PathBuf;

use clap::{Args, Parser, Subcommand};
use clap_complete::Shell;

pub(super) use config::*;
pub(super) use members::*;
pub(super) use node::*;
pub(super) use realserver::*;
pub(super) use show::*;

use super::bfd::Bfd;
use super::recover::Recover;
use super::revisions::{Diff, History, Rollback};

pub(super) const DATA_DIR: &str = "/var/lib/leasehold";

const GLOBAL: &str = "Global options";

/// Virtual IPs on a lease: a replacement for the keepalived and LVS pair without split brain.
#[derive(Debug, Parser)]
#[command(
    name = "leasehold",
    bin_name = "leasehold",
    version,
    max_term_width = 100,
    propagate_version = true
)]
pub(super) struct Arguments {
    #[command(subcommand)]
    pub(super) command: Command,

    /// This node's data directory.
    #[arg(long, global = true, help_heading = GLOBAL, default_value = DATA_DIR, value_name = "DIR")]
    pub(super) data_dir: PathBuf,

    /// Talk to the node at this address instead of the local daemon.
    #[arg(long, global = true, help_heading = GLOBAL, value_name = "HOST:PORT", requires = "certificate")]
    pub(super) connect: Option<String>,

    /// The client certificate to show to `--connect` (see `leasehold member certificate`).
    #[arg(long, global = true, help_heading = GLOBAL, value_name = "FILE")]
    pub(super) certificate: Option<PathBuf>,
}

/// The output option of the commands that change something.
#[derive(Clone, Copy, Debug, Args)]
pub(crate) struct Output {
    /// Print JSON.
    #[arg(long)]
    pub(crate) json: bool,
}

#[derive(Debug, Subcommand)]
pub(super) enum Command {
    /// Make this machine the first node of a new cluster.
    Init(Init),
    /// Join a cluster with a token.
    Join(Join),
    /// Run the daemon. It logs to the journal under systemd, and otherwise to standard error.
    Run(Run),
    /// Watch over a daemon. `run` starts it.
    #[command(hide = true)]
    Guard(Guard),
    /// Make a join token.
    Token {
        #[command(subcommand)]
        command: Token,
    },
    /// List, promote, demote and remove members.
    Member {
        #[command(subcommand)]
        command: Member,
    },
    /// Replace the cluster's certificate authority, without an outage.
    ///
    /// Run `trust` on every member in turn, with its daemon stopped. Then do the same with `adopt`,
    /// and then with `forget`.
    Ca {
        #[command(subcommand)]
        command: Ca,
    },
    /// Replace the cluster's configuration by FILE: TOML, or a keepalived.conf by its .conf name.
    Apply(Apply),
    /// Print one cluster configuration, made of each node's keepalived.conf.
    Import(Import),
    /// Print the configuration in force as TOML, or an earlier one, or one node's keepalived.conf.
    Export(Export),
    /// List the revisions of the configuration that are kept: who made each, when and what for.
    History(History),
    /// Show what changed from revision A to revision B, or to the one in force.
    Diff(Diff),
    /// Put an earlier revision's configuration in force again, as a new revision.
    Rollback(Rollback),
    /// Show members, instances and virtual servers, and first what is wrong.
    Status(Status),
    /// Show the kernel's table of virtual servers on this node, as ipvsadm -Ln does.
    Ipvs(Ipvs),
    /// Say why an instance is where it is.
    Explain(Explain),
    /// Show what happened: failovers and their causes, members, quorum, real servers, commands.
    Events(Events),
    /// Move an instance to a node. It stays there until that node can't hold it.
    Move {
        /// The instance or sync group.
        instance: String,
        /// The director that takes it.
        #[arg(long, value_name = "NODE", required_unless_present = "unpin")]
        to: Option<String>,
        /// The same as `leasehold unpin`.
        #[arg(long, conflicts_with = "to")]
        unpin: bool,
        #[command(flatten)]
        output: Output,
    },
    /// Undo a move: priorities decide again where an instance is.
    Unpin {
        /// The instance or sync group.
        instance: String,
        #[command(flatten)]
        output: Output,
    },
    /// Move everything off a node and give it nothing more.
    Drain {
        /// The director.
        node: String,
        #[command(flatten)]
        output: Output,
    },
    /// Let a drained node hold instances again.
    Undrain {
        /// The director.
        node: String,
        #[command(flatten)]
        output: Output,
    },
    /// Hold back mail and alerts during maintenance. Events are kept, and scripts still run.
    Silence(Silence),
    /// Show or change how quickly the cluster fails over. A change moves no VIP.
    Timing(Timing),
    /// Add, change and remove virtual servers, in words of ipvsadm, keepalived and the document.
    Vs {
        #[command(subcommand)]
        command: Vs,
    },
    /// Add, change and remove instances.
    Instance {
        #[command(subcommand)]
        command: Instance,
    },
    /// Change and list the global settings.
    Global {
        #[command(subcommand)]
        command: Global,
    },
    /// List, add, change, remove, drain, disable and weigh real servers.
    ///
    /// `add`, `set` and `rm` change the configuration. `drain`, `disable` and `weight` set an
    /// override, which survives failovers and restarts. It ends with `rs enable`, or when the real
    /// server is removed.
    Rs {
        #[command(subcommand)]
        command: Rs,
    },
    /// Check kernel, clock, disk, sysctls, peers and the link for what would not work.
    Doctor(Doctor),
    /// Ask BIRD or FRR whether the BFD session to a neighbour is up. Exits with 1 if it is not.
    ///
    /// Use it in a tracked script or a misc check, as root.
    Bfd(Bfd),
    /// Clean up after a killed daemon and guard: close the fence and unbind the VIPs.
    ///
    /// The systemd unit runs this after the daemon exits.
    Close(Close),
    /// Leave the cluster for good: hand over, stop the daemon, remove its data.
    Leave,
    /// Make this machine a real server, or undo that.
    Realserver {
        #[command(subcommand)]
        command: RealServer,
    },
    /// Make a new cluster of this node's data, after a majority of the members is lost for good.
    ///
    /// Stop the daemon first. You must type the names of the lost nodes. If no node is lost but
    /// their addresses have changed, `--address` keeps the cluster.
    Recover(Recover),
    /// Show failovers of three directors in network namespaces on this machine.
    Demo,
    /// Print the script that completes commands in a shell.
    Completion {
        /// The shell.
        shell: Shell,
    },
    /// Write the manual pages.
    Manual {
        /// Where to write them, such as /usr/local/share/man/man8.
        directory: PathBuf,
    },
}
