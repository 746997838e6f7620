//! The arguments of the commands that manage the cluster's members.

use clap::{Args, Subcommand, ValueEnum};
use leasehold_daemon::support::duration::parse_duration;

use super::Output;

#[derive(Debug, Subcommand)]
pub(crate) enum Token {
    /// Print a single-use token that lets a host join the cluster.
    Create {
        /// A director can hold VIPs; a witness only votes.
        #[arg(long, default_value = "director", value_parser = ["director", "witness"])]
        role: String,
        /// How long the token is valid, such as 30m or 2h; at most 7d. A number alone is seconds.
        #[arg(long, default_value = "1h", value_name = "DURATION", value_parser = token_lifetime)]
        expires: u64,
        #[command(flatten)]
        output: Output,
    },
    /// List the tokens that can still be used.
    List(Output),
    /// Revoke an unused token.
    Revoke {
        /// The token, or its id in `token list`.
        token: String,
        #[command(flatten)]
        output: Output,
    },
}

#[derive(Debug, Subcommand)]
pub(crate) enum Certificate {
    /// Print a client certificate, for `--connect` from another host.
    ///
    /// Run this on a director. The output contains a private key, so keep it secret.
    Create(NewCertificate),
    /// List the client certificates that have not expired.
    List(Output),
    /// Revoke a client certificate, and close its connections.
    Revoke {
        /// An id from `certificate list`, or a name to revoke all certificates of that name.
        id_or_name: String,
        /// Accept a name that is not listed, as for a certificate from an earlier version.
        #[arg(long)]
        unlisted: bool,
        #[command(flatten)]
        output: Output,
    },
}

#[derive(Debug, Args)]
pub(crate) struct NewCertificate {
    /// The name of the certificate's user, shown by `history`.
    pub(crate) name: String,
    /// Which commands the certificate allows.
    #[arg(long, default_value = "administer")]
    pub(crate) role: ClientRole,
}

#[derive(Clone, Copy, Debug, ValueEnum)]
pub(crate) enum QuorumKind {
    /// Dynamic for a pair, and fixed from three members on. The default.
    Auto,
    /// Votes move, so that a clean stop never costs the quorum. In a pair, the holder has the vote.
    Dynamic,
    /// Every member votes, unless it was demoted.
    Fixed,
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
    /// Run this on the member whose address changes, even if its daemon is down. If that member is
    /// unreachable, run this on another member.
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
    /// Afterwards, wipe the member's data directory, which contains the cluster's keys.
    #[command(visible_alias = "rm")]
    Remove {
        /// The member's name.
        node: String,
        #[command(flatten)]
        output: Output,
    },
    /// The same as `certificate create`; undo it with `certificate revoke`.
    Certificate(NewCertificate),
}

#[derive(Clone, Copy, Debug, ValueEnum)]
pub(crate) enum ClientRole {
    /// status, explain, events, history, ipvs and the lists of members and real servers.
    View,
    /// Also move, unpin, drain, undrain, pause, resume, silence, timing --measure, and rs drain,
    /// disable, enable and weight.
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

#[derive(Debug, Args)]
pub(crate) struct Pause {
    /// How long to pause, such as 90s or 10m; at most 7d.
    #[arg(value_parser = seconds)]
    pub(crate) duration: u64,
    /// The reason for the pause, shown by `status` and `events`.
    #[arg(short, long, value_name = "TEXT")]
    pub(crate) message: Option<String>,
    #[command(flatten)]
    pub(crate) output: Output,
}

#[derive(Debug, Args)]
pub(crate) struct OkToStop {
    /// The member. The default is this host.
    pub(crate) node: Option<String>,
    /// Wait until the stop is safe.
    #[arg(long)]
    pub(crate) wait: bool,
    /// With --wait: fail after this long.
    #[arg(long, default_value = "60s", value_name = "DURATION", requires = "wait")]
    #[arg(value_parser = super::duration)]
    pub(crate) timeout: std::time::Duration,
    #[command(flatten)]
    pub(crate) output: Output,
}

fn seconds(text: &str) -> Result<u64, String> {
    let seconds = parse_duration(text).map(|span| span.as_secs());
    seconds
        .filter(|seconds| *seconds > 0)
        .ok_or_else(|| "expected a duration, such as 30m or 2h".to_owned())
}

/// Parses a token's lifetime, and returns it in seconds.
fn token_lifetime(text: &str) -> Result<u64, String> {
    const MAX: u64 = 7 * 24 * 60 * 60;
    let lifetime = text.parse().ok().or_else(|| seconds(text).ok());
    lifetime
        .filter(|lifetime| (1..=MAX).contains(lifetime))
        .ok_or_else(|| "expected a duration from 1s to 7d, such as 30m or 2h".to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_token_lifetime_is_a_duration_or_a_number_of_seconds() {
        for (text, expected) in [("600", 600), ("1s", 1), ("2h", 7200), ("7d", 604_800)] {
            assert_eq!(token_lifetime(text), Ok(expected));
        }
        for text in ["0", "0s", "500ms", "604801", "8d", "-1", "soon", ""] {
            assert!(token_lifetime(text).is_err(), "{text}");
        }
    }
}
