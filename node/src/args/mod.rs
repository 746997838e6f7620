//! The commands and their arguments. Their doc comments are the text of `--help` and of the manual
//! pages; `examples.txt` adds the examples.

mod cluster_file;
mod config;
pub(crate) mod edit_args;
pub(crate) mod examples;
pub(crate) mod guesses;
pub(crate) mod help;
mod members;
mod node;
mod realserver;
mod setup;
mod show;

use std::path::PathBuf;

use clap::{Args, Parser, Subcommand};
use clap_complete::Shell;

pub(super) use cluster_file::*;
pub(super) use config::*;
pub(super) use members::*;
pub(super) use node::*;
pub(super) use realserver::*;
pub(super) use setup::*;
pub(super) use show::*;

use crate::commands::bfd::Bfd;
use crate::commands::diff::Diff;
use crate::commands::recover::Recover;
use crate::commands::revisions::{History, Rollback};

pub(crate) const DATA_DIR: &str = "/var/lib/leasehold";

const GLOBAL: &str = "Global options";

/// Virtual IPs on a lease: a replacement for the keepalived and LVS pair without split brain.
#[derive(Debug, Parser)]
#[command(
    name = "leasehold",
    bin_name = "leasehold",
    version,
    max_term_width = help::MAX_WIDTH,
    propagate_version = true
)]
pub(super) struct Arguments {
    #[command(subcommand)]
    pub(super) command: Command,

    /// This member's data directory. On a host with only one witness, the default is that
    /// witness's.
    #[arg(long, global = true, help_heading = GLOBAL, default_value = DATA_DIR, value_name = "DIR")]
    pub(super) data_dir: PathBuf,

    /// Connect to this member instead of the local daemon. Of several, separated by commas, the first
    /// director that has a quorum is used. The default port is 7400.
    #[arg(long, global = true, help_heading = GLOBAL, value_name = "HOST[:PORT]", requires = "certificate")]
    #[arg(value_delimiter = ',')]
    pub(super) connect: Vec<String>,

    /// The client certificate for `--connect` (see `leasehold certificate create`).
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
    /// Make a cluster of bare hosts over ssh, or add hosts to it.
    ///
    /// Run this on one of the hosts, or on any other. It logs in with your own ssh, as root or by sudo.
    /// It checks all hosts, shows its plan, and asks. It upgrades and replaces nothing. If it is
    /// interrupted, run it again. To add members, name them together with the cluster's other hosts.
    Setup(Setup),
    /// Upgrade a cluster's hosts over ssh, one at a time.
    ///
    /// It saves a backup, and restarts a member only if the quorum and every VIP survive that. It stops
    /// at the first problem, and can be run again. After the last host there is no way back.
    Upgrade(Upgrade),
    /// Remove a whole cluster from its hosts over ssh. Its VIPs go down.
    ///
    /// It saves a backup, stops every member, and only then removes the fences, the files and the
    /// program. What another cluster uses stays. If it is interrupted, run it again.
    ///
    /// Given a host that has left its cluster, it removes the secret and the program there.
    Uninstall(Uninstall),
    /// Do the work of `setup`, `upgrade` or `uninstall` on this host. They start this command.
    #[command(hide = true)]
    SetupAgent,
    /// Create a new cluster with this host as its first member.
    Init(Init),
    /// Join a cluster with a token.
    Join(Join),
    /// Run the daemon.
    ///
    /// It logs to the journal under systemd, and otherwise to standard error.
    Run(Run),
    /// Make the shared secret of a cluster file.
    Secret {
        #[command(subcommand)]
        command: Secret,
    },
    /// Wait until every member is up and every instance is served.
    Wait {
        /// Fail after this long.
        #[arg(long, default_value = "60s", value_name = "DURATION", value_parser = duration)]
        timeout: std::time::Duration,
        #[command(flatten)]
        output: Output,
    },
    /// Check a configuration or cluster file, without a daemon.
    Check {
        /// FILE.toml, FILE.conf in keepalived's format, or - for TOML on standard input. The default is
        /// this host's cluster file.
        file: Option<PathBuf>,
        #[command(flatten)]
        output: Output,
    },
    /// Show or set whether votes move when members stop.
    Quorum {
        /// The new setting.
        kind: Option<QuorumKind>,
        #[command(flatten)]
        output: Output,
    },
    /// Supervise a daemon. `run` starts this command.
    #[command(hide = true)]
    Guard(Guard),
    /// Create, list and revoke join tokens.
    Token {
        #[command(subcommand)]
        command: Token,
    },
    /// Create, list and revoke client certificates.
    Certificate {
        #[command(subcommand)]
        command: Certificate,
    },
    /// List, promote, demote and remove members.
    Member {
        #[command(subcommand)]
        command: Member,
    },
    /// Replace the cluster's certificate authority, without an outage.
    ///
    /// Create the new CA with `new`. Then run `trust` on one member at a time, while that member's
    /// daemon is stopped. Repeat this round with `adopt`, and then with `forget`.
    Ca {
        #[command(subcommand)]
        command: Ca,
    },
    /// Replace the cluster's configuration with a .toml or keepalived .conf file.
    ///
    /// Every VIP, virtual server and other setting that the file lacks is removed. The directors
    /// validate the change first.
    ///
    /// A cluster file also sets the timing and the quorum, if it states them. If it has nothing but
    /// the members and those two, the configuration stays as it is. No member is removed.
    Apply(Apply),
    /// Change the configuration in an editor.
    ///
    /// This brings this host's cluster file up to date, opens it in $SUDO_EDITOR, $VISUAL or
    /// $EDITOR, shows the difference, lets the directors validate it, and reloads. It also works on
    /// a director without a file.
    Edit(EditFile),
    /// Apply this host's edited cluster file, after the directors have validated it.
    ///
    /// The file is refused if a VIP that it lists would go down, or if the cluster was changed in another
    /// way since the file last matched it. `systemctl reload` and SIGHUP do the same.
    Reload(Reload),
    /// Keep a change that was applied with --confirm-within.
    Confirm {
        /// Fail unless this revision is active.
        revision: Option<u64>,
        #[command(flatten)]
        output: Output,
    },
    /// Merge each member's keepalived.conf into one configuration, and print it.
    Import(Import),
    /// Move in from a running keepalived: rehearse its files, and then cut over.
    ///
    /// With files, this imports them, starts the rehearsal and writes this host's cluster file. The
    /// directors then only run the checks, and keepalived serves until `leasehold migrate switch`.
    Migrate(Migrate),
    /// Print the configuration as TOML, or as one director's keepalived.conf.
    Export(Export),
    /// List the configuration's revisions, with author, time and message.
    History(History),
    /// Compare the cluster file with what runs, or two revisions with each other.
    Diff(Diff),
    /// Restore an earlier configuration, as a new revision.
    Rollback(Rollback),
    /// Show the health, members, instances and virtual servers.
    Status(Status),
    /// Show the cluster's health and its problems, for a monitoring system.
    ///
    /// Exits with 0 if the cluster is ok, 1 if it is degraded, 2 if it is down, and 3 if the daemon
    /// does not report the health.
    Health(Output),
    /// Print the names of the instances or members. The shell completion runs this command.
    #[command(hide = true)]
    Names { list: String },
    /// Show this member's IPVS table, like `ipvsadm -Ln`.
    Ipvs(Ipvs),
    /// Show which director holds an instance, and why.
    Explain(Explain),
    /// Show past events, such as failovers and their causes.
    ///
    /// Events also record changes of members, the quorum and real servers, and operators' commands.
    Events(Events),
    /// Move an instance to a director, and pin it there.
    ///
    /// The instance stays there until that director can't hold it, or until `leasehold unpin`.
    Move {
        /// The instance, its sync group, or one of its VIPs.
        instance: String,
        /// The director to move it to.
        #[arg(long, value_name = "MEMBER")]
        to: String,
        #[command(flatten)]
        output: Output,
    },
    /// Undo a move, so that priorities decide which director holds the instance.
    Unpin {
        /// The instance, its sync group, or one of its VIPs.
        instance: String,
        #[command(flatten)]
        output: Output,
    },
    /// Move all instances off a director, and keep them off.
    Drain {
        /// The director. The default is this host.
        node: Option<String>,
        #[command(flatten)]
        output: Output,
    },
    /// Let a drained director hold instances again.
    Undrain {
        /// The director. The default is this host.
        node: Option<String>,
        #[command(flatten)]
        output: Output,
    },
    /// Check that the quorum and every VIP survive the stop of a member.
    ///
    /// Exits with 0 if they do, and with 1 and the reason if they do not or that is unknown. The
    /// answer is for one clean stop, now, and does not cover real servers on that host.
    OkToStop(OkToStop),
    /// Keep the VIPs in place for a time, so that a service can be restarted.
    ///
    /// Priorities and the checks of services then move nothing. A holder's death, a lost interface,
    /// `follow_role`, `move`, `drain` and a stop still move a VIP. Run this on the host whose
    /// service you restart.
    Pause(Pause),
    /// End a pause now.
    Resume(Output),
    /// Mute mail and alerts during maintenance.
    ///
    /// Events are still recorded, and scripts still run.
    Silence(Silence),
    /// Test the channels that alerts are sent to.
    Alert {
        #[command(subcommand)]
        command: crate::commands::alert::Alert,
    },
    /// Show or change how quickly the cluster fails over.
    ///
    /// Changing the timing does not move any VIP.
    Timing(Timing),
    /// List, add, change and remove virtual servers.
    ///
    /// Settings can be given as ipvsadm options, keepalived keywords or configuration keys.
    Vs {
        #[command(subcommand)]
        command: Vs,
    },
    /// List, add, change and remove instances.
    Instance {
        #[command(subcommand)]
        command: Instance,
    },
    /// List, add, change and remove the scripts that instances track.
    Script {
        #[command(subcommand)]
        command: Script,
    },
    /// List, add, change and remove the endpoints that instances track.
    Endpoint {
        #[command(subcommand)]
        command: Endpoint,
    },
    /// List and change the global settings.
    Global {
        #[command(subcommand)]
        command: Global,
    },
    /// List, add, change, remove, drain and disable real servers, and set weights.
    ///
    /// `add`, `set` and `rm` change the configuration. `drain`, `disable` and `weight` set an
    /// override, which survives failovers and restarts. An override ends with `rs enable`, or when
    /// the real server is removed.
    Rs {
        #[command(subcommand)]
        command: Rs,
    },
    /// Check the kernel, clock, disk, sysctls, peers and network for problems.
    Doctor(Doctor),
    /// Print what a bug report needs, from all members and without secrets.
    ///
    /// The output is JSON: status, events, logs, configurations and facts about each host. The
    /// command needs no quorum and no local daemon, and names what it could not get.
    Bundle {
        /// This host's cluster file, if it is not at the default path.
        #[arg(long, value_name = "FILE")]
        cluster_file: Option<PathBuf>,
    },
    /// Ask BIRD or FRR whether the BFD session to a neighbour is up.
    ///
    /// Exits with 1 if the session is not up. Use it as root, in a tracked script or a misc check.
    Bfd(Bfd),
    /// Close the fence and unbind the VIPs, after the daemon and guard were killed.
    ///
    /// The systemd unit runs this after the daemon exits.
    Close,
    /// Remove the fence from this host, so that other programs can serve the VIPs.
    ///
    /// Stop the daemon first. This removes the fence of every member that ran on this host, and
    /// unmasks keepalived after a migration. It needs no data directory.
    RemoveFence,
    /// Leave the cluster: hand over the VIPs, stop the daemon, delete its data.
    Leave,
    /// End a fork of the history, on a member of the side that lost.
    ///
    /// Saves this member's configuration, stops the daemon and deletes its data. With a cluster file, the
    /// member then joins the side that serves.
    Rejoin,
    /// Make this side the winner of a fork that it has lost.
    ///
    /// Nothing is wiped. The other side yields when it hears of this, and until then both answer. The
    /// decision holds only against that side.
    Overrule(crate::commands::overrule::Overrule),
    /// Configure this host as a real server, or undo that.
    Realserver {
        #[command(subcommand)]
        command: RealServer,
    },
    /// Create a new cluster from this member's data, after a majority is permanently lost.
    ///
    /// Stop the daemon first. You must type the names of the lost members. If no member is lost and
    /// only the addresses have changed, use `--address`, which keeps the cluster.
    Recover(Recover),
    /// Demonstrate failovers, with three directors in network namespaces.
    ///
    /// Without root, it runs in a user namespace, with a slower and weaker fence that needs no BPF.
    /// It leaves nothing behind.
    Demo {
        /// Afterwards, leave the cluster up until Ctrl-C, and print commands to try and the address
        /// of the status page.
        #[arg(long)]
        keep: bool,
    },
    /// Print a static pod that runs a director on a Kubernetes control plane node.
    StaticPod {
        /// The image. The default is this version's, under the name that its archive has.
        #[arg(long)]
        image: Option<String>,
    },
    /// Print a shell completion script.
    Completion {
        /// The shell.
        shell: Shell,
    },
    /// Write the manual pages.
    Manual {
        /// The directory to write to, such as /usr/local/share/man/man8.
        directory: PathBuf,
    },
}
