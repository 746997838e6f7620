//! The arguments of the commands that read and change the configuration.

use std::path::PathBuf;

use clap::{Args, Subcommand};
use leasehold_node_core::changes::migration::ObjectionKind;

use super::Output;
use super::edit_args::{
    AddEndpoint, AddInstance, AddRealServer, AddScript, AddVirtualServer, RmEndpoint, RmInstance,
    RmRealServer, RmScript, RmVirtualServer, SetEndpoint, SetGlobal, SetInstance, SetRealServer,
    SetScript, SetVirtualServer,
};

#[derive(Debug, Args)]
pub(crate) struct Apply {
    /// The configuration file: FILE.toml, FILE.conf in keepalived's format, or - for TOML on
    /// standard input. The default is this host's cluster file.
    pub(crate) file: Option<PathBuf>,
    /// Validate the file and show what would happen, but change nothing.
    #[arg(long)]
    pub(crate) dry_run: bool,
    /// Accept a file without instances, which removes every VIP.
    #[arg(long)]
    pub(crate) allow_empty: bool,
    #[command(flatten)]
    pub(crate) safeguards: Safeguards,
    /// Apply only if the current revision is N.
    #[arg(long, value_name = "N")]
    pub(crate) if_revision: Option<u64>,
    /// The reason for the change, shown by `history`; at most 1024 bytes.
    #[arg(short, long, value_name = "TEXT", default_value = "", hide_default_value = true)]
    pub(crate) message: String,
    /// Print JSON.
    #[arg(long)]
    pub(crate) json: bool,
}

// The options of `apply`, the editing commands and `rollback`. A doc comment here would replace the
// description of those commands.
#[derive(Clone, Copy, Debug, Default, Args)]
pub(crate) struct Safeguards {
    /// Do not let the directors validate the change, and ask nothing. Without this, it is refused
    /// if a served VIP or pool that stays configured would go down; a terminal asks you instead.
    #[arg(long)]
    pub(crate) force: bool,
    /// Refuse such a change on a terminal too.
    #[arg(long, conflicts_with = "force")]
    pub(crate) keep_serving: bool,
    /// Roll the change back unless `leasehold confirm` follows within this time, from 1s to 24h.
    #[arg(long, value_name = "DURATION", value_parser = super::duration)]
    pub(crate) confirm_within: Option<std::time::Duration>,
}

#[derive(Debug, Args)]
pub(crate) struct Export {
    /// Print a whole cluster file, with the members, the timing and the quorum. Use this for backups.
    #[arg(long, conflicts_with = "keepalived")]
    pub(crate) cluster: bool,
    /// Write what runs into this host's cluster file, and keep its comments. The earlier file is
    /// kept beside it.
    #[arg(long, conflicts_with_all = ["cluster", "keepalived", "revision"])]
    pub(crate) to_cluster_file: bool,
    /// Read this member's copy, which may be out of date. Works without a quorum or a daemon.
    #[arg(long)]
    pub(crate) local: bool,
    /// Print this revision instead of the current revision.
    #[arg(long, value_name = "N")]
    pub(crate) revision: Option<u64>,
    /// Print JSON that includes the revision: {"revision": N, "toml": "..."}. Pass N to `apply
    /// --if-revision`.
    #[arg(long)]
    pub(crate) json: bool,
    /// Print a keepalived.conf for the director MEMBER, and warn of settings that keepalived lacks.
    #[arg(long, value_name = "MEMBER", conflicts_with = "json")]
    pub(crate) keepalived: Option<String>,
    /// Convert this TOML file instead of the cluster's configuration. Needs no daemon.
    #[arg(long, value_name = "FILE", requires = "keepalived", conflicts_with_all = ["local", "revision"])]
    pub(crate) from: Option<PathBuf>,
}

#[derive(Debug, Args)]
pub(crate) struct Import {
    /// MEMBER=FILE for each host that ran keepalived.
    #[arg(required = true, value_name = "MEMBER=FILE", value_parser = node_and_file)]
    pub(crate) files: Vec<(String, PathBuf)>,
}

#[derive(Debug, Args)]
#[command(subcommand_negates_reqs = true)]
#[command(override_usage = "leasehold migrate MEMBER=FILE...\n       leasehold migrate COMMAND")]
pub(crate) struct Migrate {
    /// A copy of keepalived.conf from each director that runs keepalived.
    #[arg(required = true, value_name = "MEMBER=FILE", value_parser = node_and_file)]
    pub(crate) files: Vec<(String, PathBuf)>,
    #[command(subcommand)]
    pub(crate) command: Option<MigrateCommand>,
}

#[derive(Clone, Debug, Subcommand)]
pub(crate) enum MigrateCommand {
    /// Show who would hold each VIP. Exits with 1 unless the rehearsal passes or the cutover has
    /// succeeded.
    Status(Output),
    /// Let the directors run the checks' scripts that `migrate status` lists.
    AllowScripts,
    /// Let scripts on this director run without the sandbox of its unit, as under keepalived.
    ///
    /// This adds a drop-in to the unit. In a rehearsal, it also restarts the daemon. The scripts and
    /// the daemon then have all of root's rights.
    LiftSandbox,
    /// Stop and mask keepalived, take its VIPs over where they are, and check that their ports answer.
    Switch {
        /// Do not call systemctl, but say when to stop keepalived on which director.
        #[arg(long)]
        by_hand: bool,
        /// Cut over although checks fail, provided that every VIP stays where it is.
        #[arg(long)]
        ignore_failing_checks: bool,
        /// Cut over despite the rehearsal's blockers of this kind.
        #[arg(long, value_name = "KIND", value_delimiter = ',')]
        #[arg(value_parser = ObjectionKind::ALL.map(ObjectionKind::name))]
        accept: Vec<String>,
    },
    /// Give up a cutover that is waiting, or else end the rehearsal and remove its configuration.
    Cancel,
    /// After the cutover, unmask keepalived, and stop warning that it runs or that the cutover
    /// failed.
    Forget,
}

fn node_and_file(argument: &str) -> Result<(String, PathBuf), String> {
    match argument.split_once('=') {
        Some((node, file)) if !node.is_empty() && !file.is_empty() => {
            Ok((node.to_owned(), PathBuf::from(file)))
        }
        Some(_) | None => {
            Err("expected MEMBER=FILE, such as ds1=/etc/keepalived/keepalived.conf".to_owned())
        }
    }
}

#[derive(Debug, Subcommand)]
pub(crate) enum Vs {
    /// Add a virtual server.
    Add(AddVirtualServer),
    /// Change settings of a virtual server.
    Set(SetVirtualServer),
    /// Remove a virtual server with its real servers.
    #[command(visible_alias = "remove")]
    Rm(RmVirtualServer),
    /// List virtual servers and their real servers, as arguments for `add`.
    List {
        /// List only this virtual server.
        #[arg(value_name = "VS")]
        name: Vec<String>,
        /// Print JSON.
        #[arg(long)]
        json: bool,
    },
}

#[derive(Debug, Subcommand)]
pub(crate) enum Instance {
    /// Add an instance.
    Add(AddInstance),
    /// Change settings of an instance.
    Set(SetInstance),
    /// Remove an instance with its virtual addresses.
    #[command(visible_alias = "remove")]
    Rm(RmInstance),
    /// List instances, as arguments for `add`.
    List {
        /// List only this instance.
        name: Option<String>,
        /// Print JSON.
        #[arg(long)]
        json: bool,
    },
}

#[derive(Debug, Subcommand)]
pub(crate) enum Script {
    /// Add a script. An instance tracks it after `instance set NAME track_script+=SCRIPT`.
    Add(AddScript),
    /// Change settings of a script.
    Set(SetScript),
    /// Remove a script that nothing tracks.
    #[command(visible_alias = "remove")]
    Rm(RmScript),
    /// List scripts, as arguments for `add`.
    List {
        /// List only this script.
        name: Option<String>,
        /// Print JSON.
        #[arg(long)]
        json: bool,
    },
}

#[derive(Debug, Subcommand)]
pub(crate) enum Endpoint {
    /// Add an endpoint. An instance tracks it after `instance set NAME track_endpoint+=ENDPOINT`.
    Add(AddEndpoint),
    /// Change settings of an endpoint.
    Set(SetEndpoint),
    /// Remove an endpoint that nothing tracks.
    #[command(visible_alias = "remove")]
    Rm(RmEndpoint),
    /// List endpoints, as arguments for `add`.
    List {
        /// List only this endpoint.
        name: Option<String>,
        /// Print JSON.
        #[arg(long)]
        json: bool,
    },
}

#[derive(Debug, Subcommand)]
pub(crate) enum Global {
    /// Change settings of `[global]`.
    Set(SetGlobal),
    /// List the settings, as arguments for `set`.
    List {
        /// Print JSON.
        #[arg(long)]
        json: bool,
    },
}

#[derive(Debug, Subcommand)]
pub(crate) enum Rs {
    /// Add a real server to a virtual server.
    Add(AddRealServer),
    /// Change settings of a real server.
    ///
    /// This changes the configuration, so the history and backups have it. For a passing change of
    /// the weight, use `rs weight`.
    Set(SetRealServer),
    /// Remove a real server, after its connections have drained.
    #[command(visible_alias = "remove")]
    Rm(RmRealServer),
    /// List real servers with their state, weight, connections and failed checks.
    List {
        /// List only the real servers of this virtual server, named as in `status`.
        #[arg(value_name = "VS")]
        name: Vec<String>,
        /// Print JSON.
        #[arg(long)]
        json: bool,
    },
    /// Stop sending new connections to a real server; existing connections continue.
    #[command(override_usage = named_usage("drain"))]
    Drain {
        #[command(flatten)]
        named: Named,
        /// Return only when the server's TCP connections have ended.
        #[arg(long)]
        wait: bool,
        /// With --wait: fail after this long. The server stays drained.
        #[arg(long, default_value = "60s", value_name = "DURATION", requires = "wait")]
        #[arg(value_parser = super::node::duration)]
        timeout: std::time::Duration,
        /// With --wait: when the time is over, do not fail, but reset the connections that are
        /// still open.
        #[arg(long, requires = "wait")]
        reset: bool,
    },
    /// Treat a real server as down, even if its checks pass.
    #[command(override_usage = named_usage("disable"))]
    Disable(Named),
    /// Remove the override that `drain`, `disable` or `weight` set.
    ///
    /// A server that was drained or disabled is checked at once, and gets clients when its checks
    /// have passed.
    #[command(override_usage = named_usage("enable"))]
    Enable {
        #[command(flatten)]
        named: Named,
        /// Return only when the server gets clients.
        #[arg(long)]
        wait: bool,
        /// With --wait: fail after this long. The server stays enabled.
        #[arg(long, default_value = "60s", value_name = "DURATION", requires = "wait")]
        #[arg(value_parser = super::node::duration)]
        timeout: std::time::Duration,
    },
    /// Override the weight of a real server: 0 to 65535.
    ///
    /// The override is not in the history or in a backup, and ends with `rs enable`. For a lasting
    /// change, use `rs set weight=N`.
    #[command(override_usage = "leasehold rs weight [OPTIONS] <VS> <RS> <N>\n       \
                                leasehold rs weight [OPTIONS] <ADDRESS>... <N>")]
    Weight {
        /// The virtual server (named as in `status`), the real server, and the weight. Addresses
        /// alone stand for their real servers in all virtual servers.
        #[arg(required = true, num_args = 2.., value_name = "SERVER")]
        words: Vec<String>,
        #[command(flatten)]
        options: OverrideOptions,
    },
}

fn named_usage(command: &str) -> String {
    let start = format!("leasehold rs {command} [OPTIONS]");
    format!("{start} <VS> <RS>\n       {start} <ADDRESS>...")
}

/// A virtual server and a real server, or only addresses. The virtual server may span several
/// arguments, as in `fwmark 7`.
#[derive(Debug, Args)]
pub(crate) struct Named {
    /// The virtual server (ADDRESS:PORT[/udp|/sctp], fwmark N or group NAME), followed by the real
    /// server (ADDRESS:PORT). Or only a real server's address, to act on it in all virtual servers.
    /// Give both addresses of a server that has IPv4 and IPv6.
    #[arg(required = true, value_name = "SERVER")]
    pub(crate) words: Vec<String>,
    #[command(flatten)]
    pub(crate) options: OverrideOptions,
}

#[derive(Clone, Copy, Debug, Args)]
pub(crate) struct OverrideOptions {
    /// Refuse if the virtual server would go down, as without its last usable real server. On a
    /// terminal, the default is to ask.
    #[arg(long)]
    pub(crate) keep_serving: bool,
    #[command(flatten)]
    pub(crate) output: Output,
}
