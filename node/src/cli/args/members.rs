//! The arguments of the commands that manage the cluster's members.

use clap::{Args, Subcommand, ValueEnum};

use super::Output;

#[derive(Debug, Subcommand)]
pub(crate) enum Token {
    /// Print a token that lets one machine join once.
    Create {
        /// A director can hold VIPs; a witness only votes.
        #[arg(long, default_value = "director")]
        role: Role,
        /// How long the token is good for, in seconds: 1 to 604800.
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
    /// Give a member a vote.
    Promote {
        /// The member's name.
        node: String,
        #[command(flatten)]
        output: Output,
    },
    /// Take a member's vote.
    Demote {
        /// The member's name.
        node: String,
        #[command(flatten)]
        output: Output,
    },
    /// Change a member's address.
    ///
    /// Run it on that member, whose daemon may be down, or on another if that member is unreachable.
    Address {
        /// The member's name.
        node: String,
        /// Where it listens from now on.
        #[arg(value_name = "HOST:PORT")]
        address: String,
        #[command(flatten)]
        output: Output,
    },
    /// Remove a member for good. Wipe its data directory then: it holds keys of the cluster.
    #[command(visible_alias = "rm")]
    Remove {
        /// The member's name.
        node: String,
        #[command(flatten)]
        output: Output,
    },
    /// Print a client certificate, for `--connect` from elsewhere. Needs a director's data
    /// directory. Keep it secret.
    Certificate {
        /// Who will use it; `history` shows this name.
        name: String,
        /// What it allows.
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
    /// Everything.
    Administer,
}

#[derive(Debug, Args)]
pub(crate) struct Silence {
    /// For how long, such as 30m or 2h; 7d at most.
    #[arg(required_unless_present = "end", requires = "message", value_parser = seconds)]
    pub(crate) duration: Option<u64>,
    /// What it is for: `status` and `events` show it.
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
        .ok_or_else(|| "write a length of time, such as 30m or 2h".to_owned())
}
