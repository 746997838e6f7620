//! Format versions of log entries and snapshots.
//!
//! A cluster is upgraded node by node, and an older member stops at an entry that it cannot parse.
//! So each daemon announces at startup the latest format that it reads. An entry is proposed only
//! once all members read its format.

use leasehold_model::Override;

use super::config_format::{format_of_all, format_of_change};
use super::{Command, FIRST, Member, State};

/// The latest format that this version reads.
pub const FORMAT: u8 = 13;

/// The format of the previous release, the oldest that may run beside this version. Everything is
/// written in this format unless it needs a later one.
pub const OLDEST_PEER: u8 = 12;

/// The release that brought [`OLDEST_PEER`].
pub const OLDEST_RELEASE: &str = "0.6.0";

/// The first format with `last_server_grace_ms`.
pub const LAST_SERVER_GRACE: u8 = 13;

/// The first format with [`Override::Reset`].
const RESET_OVERRIDE: u8 = 13;

impl Command {
    /// The format in which this command is written.
    #[must_use]
    pub fn format(&self) -> u8 {
        // No recursion: Rust 1.95 miscompiles `command.format().max(N)` at opt-level 3. It gives the
        // range of that `max` to the whole function.
        let mut format = OLDEST_PEER;
        let mut commands = vec![self];
        while let Some(command) = commands.pop() {
            match command {
                Self::Transaction(all) | Self::Leases { changes: all } => commands.extend(all),
                Self::Unconfirmed { change: inner, .. } | Self::Asked { command: inner, .. } => {
                    commands.push(inner);
                }
                Self::Apply { config, .. } => format = format.max(format_of_all([&**config])),
                Self::Revise(part) => {
                    format = part.changes.iter().map(format_of_change).fold(format, u8::max);
                }
                Self::Override { word: Some(Override::Reset), .. } => {
                    format = format.max(RESET_OVERRIDE);
                }
                // A new command needs an arm of its own, with a format that no release reads yet.
                Self::Found { .. }
                | Self::Discard
                | Self::Confirm { .. }
                | Self::Revert { .. }
                | Self::Grant { .. }
                | Self::Release { .. }
                | Self::Handover { .. }
                | Self::Pin { .. }
                | Self::Unpin { .. }
                | Self::Retired { .. }
                | Self::Started { .. }
                | Self::Drain { .. }
                | Self::Vote { .. }
                | Self::AddToken { .. }
                | Self::Credentials(_)
                | Self::Admit { .. }
                | Self::Enrol { .. }
                | Self::Stopping { .. }
                | Self::DynamicQuorum(_)
                | Self::AutoQuorum
                | Self::CaughtUp { .. }
                | Self::Yield { .. }
                | Self::Forks(_)
                | Self::Overrule { .. }
                | Self::Override { .. }
                | Self::Address { .. }
                | Self::OwnRealServers { .. }
                | Self::SpareAddresses { .. }
                | Self::Remove { .. }
                | Self::Withdraw { .. }
                | Self::Record { .. }
                | Self::Retime { .. }
                | Self::Shortened { .. }
                | Self::RenewWithVoters
                | Self::Pause(_)
                | Self::CommonResults { .. }
                | Self::ClientRecords { .. }
                | Self::SpareVote(_)
                | Self::Alert(_)
                | Self::LeftToKeepalived { .. }
                | Self::Work(_)
                | Self::Migration(_)
                | Self::Silence(_) => {}
            }
        }
        format
    }
}

impl State {
    /// The latest format that every member reads, ignoring members that never started.
    #[must_use]
    pub fn common_format(&self) -> u8 {
        self.started_members().map(|member| member.format).min().unwrap_or(FIRST)
    }

    /// The members that last ran a version which can't work beside this one.
    pub fn too_old_members(&self) -> impl Iterator<Item = &Member> {
        self.started_members().filter(|member| member.is_too_old())
    }

    /// Whether no lease may be granted, until each [too old member](Self::too_old_members) has started
    /// again or was removed. Only a cluster of 0.1.0 waits, because its leases follow another protocol.
    #[must_use]
    pub fn awaits_old_members(&self) -> bool {
        !self.renews_with_voters() && self.too_old_members().next().is_some()
    }

    /// The reason not to propose `command`, if a member's version rules it out.
    #[must_use]
    pub fn unsupported_reason(&self, command: &Command) -> Option<String> {
        if let Command::Started { node, format, .. } = command
            && *format < OLDEST_PEER
        {
            return Some(format!(
                "{} runs a version before {OLDEST_RELEASE}, which can't work beside this version; \
                 upgrade it",
                self.name_of(*node)
            ));
        }
        // A member that is too old must be upgraded before it reads anything.
        let needed = command.format();
        let old = self.started_members().find(|member| member.format.max(OLDEST_PEER) < needed)?;
        Some(format!(
            "{} runs an earlier version, which does not support this change; upgrade it first",
            old.name
        ))
    }

    fn started_members(&self) -> impl Iterator<Item = &Member> {
        self.members.values().filter(|member| member.incarnation > 0)
    }

    /// The format in which a snapshot of this state is written.
    #[must_use]
    pub fn format(&self) -> u8 {
        let draft = self.draft.iter().map(|draft| &*draft.config);
        let previous = self.unconfirmed.iter().map(|change| &*change.config);
        let documents =
            self.history.documents().chain(draft).chain(previous).chain([&*self.config]);
        let removed = self.unconfirmed.iter().flat_map(|change| change.overrides.values());
        let has_reset = self.overrides.values().chain(removed).any(|word| *word == Override::Reset);
        format_of_all(documents).max(if has_reset { RESET_OVERRIDE } else { OLDEST_PEER })
    }
}

impl Member {
    /// Whether its last start was with a version that can't work beside this one.
    #[must_use]
    pub fn is_too_old(&self) -> bool {
        self.incarnation > 0 && self.format < OLDEST_PEER
    }
}
