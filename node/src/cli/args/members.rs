//! The arguments of the commands that manage the cluster's members.

use clap::{Subcommand, ValueEnum};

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
    },
    /// Take a member's vote.
    Demote {
        /// The member's name.
        node: String,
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
    },
    /// Remove a member for good. Wipe its data directory then: it holds keys of the cluster.
    Remove {
        /// The member's name.
        node: String,
    },
    /// Print a client certificate, for `--connect` from elsewhere. Needs a director's data
    /// directory. Keep it secret.
    Certificate {
        /// Who will use it; `history` shows this name.
        name: String,
    },
}
