//! The arguments of the commands that manage the cluster's members.

use clap::{Args, Subcommand, ValueEnum};

use super::Output;

#[derive(Debug, Subcommand)]
pub(crate) enum Token {
    /// Print a single-use token that lets a machine join the cluster.
    Create {
        /// A director can hold VIPs; a witness only votes.
        #[arg(long, default_value = "director")]
        role: Role,
        /// How long the token is valid, in seconds: 1 to 604800.
        #[arg(long, default_value = "3600", value_name = "SECONDS",
              value_parser = clap::value_parser!(u64).range(1..=604_800))]
        expires: u64,
        #[command(flatten)]
        output: Output,
    },
}

#[derive(Clone, Copy, Debug, ValueEnum)]
pub(crate) enum Role {
    Director,
    Witness,
}

#[derive(Debug, Subcommand)]
pub(crate) enum Member {
    /// List the members.
    List {
        /// Print JSON.
        #[arg(long)]
        json: bool,
    },
    /// Make a member a voter.
    Promote {
        /// The member's name.
        node: String,
        #[command(flatten)]
        output: Output,
    },
    /// Make a member a non-voter.
    Demote {
        /// The member's name.
        node: String,
        #[command(flatten)]
        output: Output,
    },
    /// Change a member's address.
    ///
    /// Run this on the member itself, even if its daemon is down. If that member is unreachable,
    /// run it on another member.
    Address {
        /// The member's name.
        node: String,
        /// The member's new address.
        #[arg(value_name = "HOST:PORT")]
        address: String,
        #[command(flatten)]
        output: Output,
    },
    /// Remove a member permanently.
    ///
    /// Wipe its data directory afterwards, because that contains the cluster's keys.
    #[command(visible_alias = "rm")]
    Remove {
        /// The member's name.
        node: String,
        #[command(flatten)]
        output: Output,
    },
    /// Print a client certificate, for `--connect` from another machine.
    ///
    /// Run this on a director. The output contains a private key, so keep it secret.
    Certificate {
        /// The name of the certificate's user, shown by `history`.
        name: String,
        /// Which commands the certificate allows.
        #[arg(long, default_value = "administer")]
        role: ClientRole,
    },
}

#[derive(Clone, Copy, Debug, ValueEnum)]
pub(crate) enum ClientRole {
    /// status, explain, events, history, ipvs and the lists of members and real servers.
    View,
    /// Also move, unpin, drain, undrain, silence, timing --measure, and rs drain, disable, enable
    /// and weight.
    Operate,
    /// All commands.
    Administer,
}

#[derive(Debug, Args)]
pub(crate) struct Silence {
    /// How long to mute alerts, such as 30m or 2h; at most 7d.
    #[arg(required_unless_present = "end", requires = "message", value_parser = seconds)]
    pub(crate) duration: Option<u64>,
    /// The reason for the silence, shown by `status` and `events`.
    #[arg(short, long, value_name = "TEXT")]
    pub(crate) message: Option<String>,
    /// End the silence now.
    #[arg(long, conflicts_with_all = ["duration", "message"])]
    end: bool,
    #[command(flatten)]
    pub(crate) output: Output,
}

fn seconds(text: &str) -> Result<u64, String> {
    let seconds = humantime::parse_duration(text).ok().map(|span| span.as_secs());
    seconds
        .filter(|seconds| *seconds > 0)
        .ok_or_else(|| "expected a duration, such as 30m or 2h".to_owned())
}
