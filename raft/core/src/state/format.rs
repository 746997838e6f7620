//! Format versions of log entries and snapshots.
//!
//! A cluster is upgraded node by node, and an older member stops at an entry that it cannot parse.
//! So each daemon announces at startup the latest format that it reads. An entry is proposed only
//! once all members read its format.

use std::collections::BTreeSet;

use leasehold_model::{Change, CheckKind, Config, Instance, ServiceMatch, Vip};

use super::{Command, Member, State};
use crate::lease::Timing;

/// The latest format that this version reads. Entries, snapshots and configurations are written in
/// the earliest one that can hold them:
///
/// 1. the first release;
/// 2. [`Command::Leases`], [`Command::Address`], [`Command::Unpin`], one address on several links,
///    and `track_gateway`;
/// 3. [`Command::Revise`], [`Command::Discard`], [packed](State::pack) snapshots, `script_at`,
///    `lo`, `leasehold bfd`, and documents that earlier versions refuse;
/// 4. [`Command::Asked`], [`Command::Record`], [`Command::Silence`] and shared instances;
/// 5. [`Command::Retime`] and [`Command::Shortened`];
/// 6. [`Command::SpareAddresses`] and [`Command::RenewWithVoters`]. After the latter: events about paths, and a ttl that is shorter than an
///    election;
/// 7. [`Command::DynamicQuorum`] and [`Command::Stopping`];
/// 8. [`Command::Credentials`], [`Command::Enrol`], and signed entries for witnesses.
pub const FORMAT: u8 = 8;

/// The first format with revocable credentials and restricted witnesses.
pub const CREDENTIALS: u8 = 8;

/// The first format with a dynamic quorum.
const DYNAMIC_QUORUM: u8 = 7;

/// The first format in which the voters confirm renewals.
pub const VOTER_RENEWALS: u8 = 6;

/// The first format in which the timing can change.
const TIMING: u8 = 5;

/// The first format in which members add to the journal.
pub const EVENTS: u8 = 4;

/// The first format with shared instances.
const SHARED: u8 = 4;

/// The first format in which a revision is stored as its changes.
pub const CHANGES: u8 = 3;

/// The format assumed for a member that never announced one.
pub const FIRST: u8 = 1;

/// The `serde` default for format fields, which the first release did not write.
pub(super) fn first() -> u8 {
    FIRST
}

#[expect(clippy::trivially_copy_pass_by_ref, reason = "serde calls it")]
pub(super) fn is_first(format: &u8) -> bool {
    *format == FIRST
}

impl Command {
    /// The earliest format that can hold this command.
    #[must_use]
    pub fn format(&self) -> u8 {
        match self {
            Self::Credentials(_) | Self::Enrol { .. } => CREDENTIALS,
            Self::Asked { command, .. } if let Self::Credentials(_) = &**command => CREDENTIALS,
            Self::DynamicQuorum(_) | Self::Stopping { .. } => DYNAMIC_QUORUM,
            Self::Asked { command, .. } if let Self::DynamicQuorum(_) = &**command => {
                DYNAMIC_QUORUM
            }
            Self::RenewWithVoters | Self::SpareAddresses { .. } => VOTER_RENEWALS,
            Self::Retime { to, .. } => format_of_timing(to),
            Self::Shortened { .. } => TIMING,
            // No recursion: Rust 1.95 miscompiles `command.format().max(EVENTS)` at opt-level 3. It
            // gives the range of that `max` to the whole function, so `format() < 3` is false even
            // for an arm that returns 1. No other function of this shape was found in Leasehold;
            // its dependencies were not searched.
            Self::Asked { command, .. } if let Self::Retime { to, .. } = &**command => {
                format_of_timing(to)
            }
            Self::Asked { .. } | Self::Record { .. } | Self::Silence(_) => EVENTS,
            Self::Revise(part) if part.changes.iter().any(writes_shared) => SHARED,
            Self::Revise(_) | Self::Discard => CHANGES,
            Self::Leases { .. } | Self::Address { .. } | Self::Unpin { .. } => 2,
            Self::Apply { config, .. } => format_of(config),
            Self::Found { .. }
            | Self::Grant { .. }
            | Self::Release { .. }
            | Self::Handover { .. }
            | Self::Pin { .. }
            | Self::Retired { .. }
            | Self::Started { .. }
            | Self::Drain { .. }
            | Self::Vote { .. }
            | Self::AddToken { .. }
            | Self::Admit { .. }
            | Self::Override { .. }
            | Self::Remove { .. } => FIRST,
        }
    }
}

fn format_of_timing(timing: &Timing) -> u8 {
    if timing.outlasts_election() { TIMING } else { VOTER_RENEWALS }
}

fn writes_shared(change: &Change) -> bool {
    matches!(change, Change::Instance(_, Some(instance)) if instance.shared)
}

/// The earliest format that supports every setting in `config`.
fn format_of(config: &Config) -> u8 {
    if has_shared(config) {
        return SHARED;
    }
    if breaks_earlier_rules(config) || uses_routing(config) {
        return 3;
    }
    let mut seen = BTreeSet::new();
    // The first release does not distinguish the same address on two links. It would open the
    // address under the lease of either link.
    let is_first = |instance: &Instance| {
        instance.track_gateway.is_empty() && instance.vips().all(|vip| seen.insert(vip.address))
    };
    if config.instances.values().all(is_first) { FIRST } else { 2 }
}

fn has_shared(config: &Config) -> bool {
    config.instances.values().any(|instance| instance.shared)
}

/// Whether an earlier version would fail to decode `config`, or would refuse every edit of it.
fn breaks_earlier_rules(config: &Config) -> bool {
    let is_new = |instance: &Instance| {
        let is_free = |vip: &Vip| {
            let interface = vip.dev.as_ref().unwrap_or(&instance.interface);
            vip.label.as_ref().is_some_and(|label| !label.starts_with(interface))
        };
        instance.virtual_ipaddress.is_empty() || instance.vips().any(is_free)
    };
    let (mut services, mut destinations, mut serves_itself) = (0, 0, false);
    for server in &config.virtual_servers {
        for service in config.service_matches(server) {
            services += 1;
            destinations += server.real_servers.len() + usize::from(server.sorry_server.is_some());
            let ServiceMatch::Address { address, .. } = service else { continue };
            serves_itself |= server.real_servers.iter().any(|real| real.address.ip() == address);
        }
    }
    config.scripts.values().any(|script| !script.script_at.is_empty())
        || config.instances.values().any(is_new)
        || serves_itself
        || services.max(config.groups.len()) > 16_384
        || destinations.max(config.files.len()) > 65_536
}

/// Whether `config` uses `lo` or `leasehold bfd`. Earlier versions refuse an instance or VIP on
/// `lo`, and `leasehold bfd` always fails on those versions.
fn uses_routing(config: &Config) -> bool {
    let is_on_lo = |instance: &Instance| {
        let own = instance.directors.values().filter_map(|own| own.interface.as_ref());
        let devs = instance.vips().filter_map(|vip| vip.dev.as_ref());
        own.chain(devs).chain([&instance.interface]).any(|name| name == "lo")
    };
    let reals = config.virtual_servers.iter().flat_map(|server| &server.real_servers);
    let checks = reals.flat_map(|real| &real.checks).filter_map(|check| {
        if let CheckKind::Misc(misc) = &check.kind { Some(&misc.script) } else { None }
    });
    let mut scripts = config.scripts.values().map(|tracked| &tracked.script).chain(checks);
    config.instances.values().any(is_on_lo)
        || scripts.any(|script| script.command.starts_with("leasehold bfd "))
}

impl State {
    /// The latest format that every member reads, ignoring members that never started.
    #[must_use]
    pub fn common_format(&self) -> u8 {
        self.started_members().map(|member| member.format).min().unwrap_or(FIRST)
    }

    /// The reason to refuse `command`, if a member runs a version that cannot read it.
    #[must_use]
    pub fn unsupported_reason(&self, command: &Command) -> Option<String> {
        let format = command.format();
        let old = self.started_members().find(|member| member.format < format)?;
        Some(format!(
            "{} runs an earlier version, which does not support this change; upgrade it first",
            old.name
        ))
    }

    /// Wraps `command` with its author, if every member can read such entries.
    #[must_use]
    pub fn with_author(&self, author: &str, command: Command) -> Command {
        if self.common_format() < EVENTS {
            return command;
        }
        Command::Asked { author: author.to_owned(), command: Box::new(command) }
    }

    fn started_members(&self) -> impl Iterator<Item = &Member> {
        self.members.values().filter(|member| member.incarnation > 0)
    }

    /// The earliest format that holds this state.
    #[must_use]
    pub fn format(&self) -> u8 {
        if self.clients.is_some() {
            return CREDENTIALS;
        }
        if self.dynamic_quorum || !self.stopped.is_empty() {
            return DYNAMIC_QUORUM;
        }
        if self.renews_with_voters() || !self.spare_addresses.is_empty() {
            return VOTER_RENEWALS;
        }
        if self.retimed.is_some() {
            return TIMING;
        }
        if self.draft.is_some() || self.history.is_shared() {
            let draft = self.draft.iter().map(|draft| &*draft.config);
            let mut all = self.history.documents().chain(draft).chain([&*self.config]);
            return if all.any(has_shared) { SHARED } else { CHANGES };
        }
        let past = self.history.documents().map(format_of);
        past.fold(format_of(&self.config), u8::max)
    }
}
