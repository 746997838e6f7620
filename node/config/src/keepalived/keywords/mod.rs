//! The table of all keepalived keywords and whether Leasehold supports each. The warnings of an
//! import and `docs/reference/keepalived.md` are generated from it.

mod global;
mod lvs;
pub(super) mod manual;
pub(super) mod values;
mod vrrp;

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::sync::LazyLock;

use crate::document::spelling::distance;

/// Whether Leasehold supports a keyword.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Status {
    /// Supported, with the same meaning as in keepalived.
    Supported,
    /// Not implemented yet: ignored with a warning.
    NotYet,
    /// Does not apply to Leasehold: ignored with a warning.
    NotApplicable,
}

/// The block in which a keyword is valid.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Block {
    Root,
    GlobalDefs,
    GarpGroup,
    TrackGroup,
    Ssl,
    SyncGroup,
    Script,
    TrackProcess,
    TrackFile,
    Instance,
    VirtualAddress,
    VirtualRoute,
    VirtualRule,
    Authentication,
    AuthHmac,
    VirtualServerGroup,
    VirtualServer,
    RealServer,
    Checker,
    Http,
    Url,
    Smtp,
    Dns,
    Misc,
    Udp,
    BfdCheck,
    FileCheck,
    Bfd,
}

/// One keyword in one block.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Keyword {
    pub name: &'static str,
    pub block: Block,
    pub status: Status,
    /// What the keyword does in Leasehold, what to use instead, or why it is ignored.
    pub note: &'static str,
}

impl Keyword {
    /// The warning that this keyword is ignored.
    pub(super) fn warning(&self) -> String {
        let what = match self.status {
            Status::Supported | Status::NotYet => "is not supported yet",
            Status::NotApplicable => "does not apply to Leasehold",
        };
        format!("`{}` {what}: {}", self.name, self.note)
    }
}

/// Space-separated keywords, with the status and the note that they share.
type Row = (&'static str, Status, &'static str);
type Table = &'static [(Block, &'static [Row])];

const TABLES: &[Table] = &[global::TABLE, vrrp::TABLE, lvs::TABLE];

/// The whole table, in the order of the documentation.
pub fn all() -> impl Iterator<Item = Keyword> {
    let blocks = TABLES.iter().flat_map(|table| table.iter());
    let rows = blocks.flat_map(|(block, rows)| rows.iter().map(move |row| (*block, row)));
    rows.flat_map(|(block, (names, status, note))| {
        names.split(' ').map(move |name| Keyword { name, block, status: *status, note })
    })
}

/// Looks up the keyword `name` in `block`.
#[must_use]
pub(super) fn find(block: Block, name: &str) -> Option<Keyword> {
    KNOWN.get(&(block, name)).copied()
}

/// Whether a keyword of this name is supported in any block.
pub(super) fn is_supported(name: &str) -> bool {
    SUPPORTED.contains(name)
}

/// The TOML key that corresponds to `keyword`; most have the same name. The import uses the key to
/// locate validation errors. The export uses the key to name omitted settings.
pub(super) fn toml_key(keyword: &str) -> &str {
    match keyword {
        "vrrp_garp_interval" => "garp_interval_us",
        "vrrp_gna_interval" => "gna_interval_us",
        "vrrp_min_garp" => "garp",
        "smtp_connect_timeout" => "smtp_connect_timeout_ms",
        "group" => "members",
        "interval" => "interval_ms",
        "timeout" => "timeout_ms",
        "delay" | "fork_delay" => "fork_delay_ms",
        "terminate_delay" => "terminate_delay_ms",
        "init_file" => "init",
        "lvs_sched" => "lb_algo",
        "lvs_method" => "lb_kind",
        "sh-port" | "sh-fallback" | "mh-port" | "mh-fallback" => "flags",
        "flag-1" | "flag-2" | "flag-3" => "flags",
        "delay_loop" => "delay_loop_ms",
        "connect_timeout" => "connect_timeout_ms",
        "delay_before_retry" => "delay_before_retry_ms",
        "warmup" => "warmup_ms",
        "connect_ip" | "connect_port" => "connect",
        "regex_options" => "regex",
        "regex_no_match" => "no_match",
        "regex_min_offset" => "min_offset",
        "regex_max_offset" => "max_offset",
        "require_reply" | "min_reply_length" | "max_reply_length" => "reply",
        same => same,
    }
}

/// The name to use for the TOML setting `key` in a message about a keepalived.conf.
pub(super) fn of_toml_key(key: &str) -> &str {
    match key {
        "garp" => "a garp setting",
        "check" => "a health check",
        "flags" => "a scheduler flag",
        "fork_delay_ms" => "fork_delay",
        "reverse" => "weight",
        "script_group" => "script_user",
        "group" => "user",
        "overwrite" => "init_file",
        key if is_supported(key) => key,
        key => SUPPORTED.iter().copied().find(|keyword| toml_key(keyword) == key).unwrap_or(key),
    }
}

/// Whether keepalived uses the first line if this keyword is repeated. Usually it uses the last.
pub(super) fn keeps_first(block: Block, name: &str) -> bool {
    match name {
        "notify_priority_changes" => false,
        "weight" => matches!(block, Block::TrackProcess | Block::TrackFile),
        "quorum_up" | "quorum_down" | "lvs_sync_daemon" | "lvs_sync_daemon_interface" => true,
        "group" | "process" | "file" | "digest" | "name" => true,
        name => name.starts_with("notify") || name.contains("_notify_fifo"),
    }
}

static KNOWN: LazyLock<BTreeMap<(Block, &str), Keyword>> = LazyLock::new(|| {
    let mut known = BTreeMap::new();
    for keyword in all() {
        known.entry((keyword.block, keyword.name)).or_insert(keyword);
    }
    known
});

static SUPPORTED: LazyLock<BTreeSet<&str>> = LazyLock::new(|| {
    let served = all().filter(|keyword| keyword.status == Status::Supported);
    served.map(|keyword| keyword.name).collect()
});

/// A hint for the unknown keyword `name`. Suggests a similar keyword of `block`, or names the block
/// where `name` is valid.
pub(super) fn suggest(block: Block, name: &str) -> Option<String> {
    // Many keywords of an instance have a global default with the prefix `vrrp_`.
    let twin = name.strip_prefix("vrrp_").map_or_else(|| format!("vrrp_{name}"), str::to_owned);
    if find(block, &twin).is_some() {
        return Some(format!("in {block} the keyword is `{twin}`"));
    }
    let here = || all().filter(move |keyword| keyword.block == block);
    let near = here().map(|keyword| (distance(keyword.name, name), keyword.name)).min();
    // Allow more typos in a long name.
    let far = if name.len() > 12 { 3 } else { 2 };
    if let Some((distance, near)) = near
        && distance <= far
        && name.len() > 3
    {
        return Some(format!("did you mean `{near}`?"));
    }
    let elsewhere = all().find(|keyword| keyword.name == name)?;
    Some(format!("it belongs in {}", elsewhere.block))
}

impl fmt::Display for Status {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Supported => "supported",
            Self::NotYet => "not supported yet",
            Self::NotApplicable => "not applicable",
        })
    }
}

impl fmt::Display for Block {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Root => "the root of the file",
            Self::GlobalDefs => "global_defs",
            Self::GarpGroup => "garp_group",
            Self::TrackGroup => "track_group",
            Self::Ssl => "SSL",
            Self::SyncGroup => "vrrp_sync_group",
            Self::Script => "vrrp_script",
            Self::TrackProcess => "vrrp_track_process",
            Self::TrackFile => "track_file",
            Self::Instance => "vrrp_instance",
            Self::VirtualAddress => "virtual_ipaddress",
            Self::VirtualRoute => "virtual_routes",
            Self::VirtualRule => "virtual_rules",
            Self::Authentication => "authentication",
            Self::AuthHmac => "auth_hmac",
            Self::VirtualServerGroup => "virtual_server_group",
            Self::VirtualServer => "virtual_server",
            Self::RealServer => "real_server",
            Self::Checker => "every checker",
            Self::Http => "HTTP_GET and SSL_GET",
            Self::Url => "url",
            Self::Smtp => "SMTP_CHECK",
            Self::Dns => "DNS_CHECK",
            Self::Misc => "MISC_CHECK",
            Self::Udp => "UDP_CHECK",
            Self::BfdCheck => "BFD_CHECK",
            Self::FileCheck => "FILE_CHECK",
            Self::Bfd => "bfd_instance",
        })
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    #[test]
    fn no_keyword_is_listed_twice_in_a_block() {
        let mut seen = BTreeSet::new();
        for keyword in all() {
            assert!(seen.insert((keyword.block, keyword.name)), "{keyword:?}");
        }
    }

    #[test]
    fn every_keyword_has_a_name_and_a_note() {
        for keyword in all() {
            assert!(!keyword.name.is_empty() && !keyword.note.is_empty(), "{keyword:?}");
        }
    }

    #[test]
    fn a_keyword_is_suggested_for_swapped_letters() {
        let hint = suggest(Block::Instance, "preemtp_delay");
        assert_eq!(hint.as_deref(), Some("did you mean `preempt_delay`?"));
    }

    #[test]
    fn a_misplaced_keyword_gets_a_hint_at_its_block() {
        let hint = suggest(Block::Instance, "vrrp_strict");
        assert_eq!(hint.as_deref(), Some("it belongs in global_defs"));
    }
}
