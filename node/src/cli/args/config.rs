//! The arguments of the commands that read and change the configuration.

use std::path::PathBuf;

use clap::{Args, Subcommand};

use super::Output;
use crate::cli::words::{
    AddInstance, AddRealServer, AddVirtualServer, RmInstance, RmRealServer, RmVirtualServer,
    SetGlobal, SetInstance, SetRealServer, SetVirtualServer,
};

#[derive(Debug, Args)]
pub(crate) struct Apply {
    /// The configuration.
    pub(crate) file: PathBuf,
    /// Say what would happen, and change nothing.
    #[arg(long)]
    pub(crate) dry_run: bool,
    /// Accept a file without instances, which removes every VIP.
    #[arg(long)]
    pub(crate) allow_empty: bool,
    /// Refuse unless the configuration in force has this revision.
    #[arg(long, value_name = "N")]
    pub(crate) if_revision: Option<u64>,
    /// What the change is for, at most 1024 bytes: `history` shows it.
    #[arg(short, long, value_name = "TEXT", default_value = "", hide_default_value = true)]
    pub(crate) message: String,
    /// Print JSON.
    #[arg(long)]
    pub(crate) json: bool,
}

#[derive(Debug, Args)]
pub(crate) struct Export {
    /// Read this node's copy, which may be old. Works without a quorum.
    #[arg(long)]
    pub(crate) local: bool,
    /// Print this revision instead of the one in force.
    #[arg(long, value_name = "N")]
    pub(crate) revision: Option<u64>,
    /// Print JSON with the revision, for `apply --if-revision`: {"revision": N, "toml": "..."}.
    #[arg(long)]
    pub(crate) json: bool,
    /// Print this director's keepalived.conf, and warn of settings that keepalived lacks.
    #[arg(long, value_name = "NODE", conflicts_with = "json")]
    pub(crate) keepalived: Option<String>,
    /// Convert this TOML file, without asking a daemon.
    #[arg(long, value_name = "FILE", requires = "keepalived", conflicts_with_all = ["local", "revision"])]
    pub(crate) from: Option<PathBuf>,
}

#[derive(Debug, Args)]
pub(crate) struct Import {
    /// NODE=FILE for each node that ran keepalived.
    #[arg(required = true, value_name = "NODE=FILE", value_parser = node_and_file)]
    pub(crate) files: Vec<(String, PathBuf)>,
}

fn node_and_file(argument: &str) -> Result<(String, PathBuf), String> {
    match argument.split_once('=') {
        Some((node, file)) if !node.is_empty() && !file.is_empty() => {
            Ok((node.to_owned(), PathBuf::from(file)))
        }
        Some(_) | None => {
            Err("write NODE=FILE, as in ds1=/etc/keepalived/keepalived.conf".to_owned())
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
    /// List virtual servers and their real servers, in the words that `add` takes.
    List {
        /// This one only.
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
    /// List instances, in the words that `add` takes.
    List {
        /// This one only.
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
    /// List the settings, in the words that `set` takes.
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
    Set(SetRealServer),
    /// Remove a real server, after its connections have drained.
    #[command(visible_alias = "remove")]
    Rm(RmRealServer),
    /// List real servers with their state, weight and connections, and why one is down.
    List {
        /// Those of this virtual server only, named as status shows it.
        #[arg(value_name = "VS")]
        name: Vec<String>,
        /// Print JSON.
        #[arg(long)]
        json: bool,
    },
    /// Send a real server no new connections; existing ones continue.
    Drain(Named),
    /// Treat a real server as down, whatever its checks say.
    Disable(Named),
    /// Remove the override that `drain`, `disable` or `weight` set.
    Enable(Named),
    /// Override the weight of a real server: 0 to 65535.
    Weight {
        /// The virtual server, as status shows it, and the real server; then the weight.
        #[arg(required = true, num_args = 3..=5, value_names = ["VS", "RS", "N"])]
        words: Vec<String>,
        #[command(flatten)]
        output: Output,
    },
}

/// A virtual server and a real server. The first may take several arguments, as in `fwmark 7`.
#[derive(Debug, Args)]
pub(crate) struct Named {
    /// The virtual server, as status shows it: ADDRESS:PORT[/udp|/sctp], fwmark N, group NAME; and
    /// the real server: ADDRESS:PORT.
    #[arg(required = true, num_args = 2..=4, value_names = ["VS", "RS"])]
    pub(crate) words: Vec<String>,
    #[command(flatten)]
    pub(crate) output: Output,
}
