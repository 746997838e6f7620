//! The dry run of `apply`: which settings would change, and which instances would move.
//!
//! [`changes`] compares the two configurations in their TOML form, so that no setting can be
//! overlooked. A [`Transition`] runs [`placement`](crate::placement) on the new configuration, with
//! the reports that the directors are predicted to send. A preflight adds their [`Findings`].

mod added_vips;
mod compare;
mod hints;
mod interfaces;
mod member_routes;
mod moves;
mod network;
mod overrides;
mod preflight;
mod readable;
mod served_ports;
mod summary;
mod text;
mod transition;

#[cfg(test)]
mod preflight_tests;
#[cfg(test)]
mod tests;

use serde::{Deserialize, Serialize};

pub use added_vips::{LinkVips, added_vips};
pub use compare::{changes, public_changes};
pub use hints::{hints, ignored_weight, slow_check_hint};
pub use interfaces::missing_interfaces;
pub use member_routes::{MemberRoutes, RoutingChange};
pub use moves::ClusterView;
pub(crate) use moves::holders;
pub use network::HostNetwork;
pub use overrides::outage_by_override;
pub use preflight::{AllFindings, Findings, Judgement, needs_preflight};
pub use readable::{readable_toml, without_unreadable_defaults};
pub use served_ports::served_ports_taken;
pub use summary::summary;
pub use transition::{Transition, changes_tracking, may_have_effects};

/// The result of a dry run. [`std::fmt::Display`] formats it for the terminal.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Plan {
    pub changes: Vec<Change>,
    pub moves: Vec<Move>,
    /// `moves` is incomplete: the prediction reached its round limit.
    #[serde(skip_serializing_if = "std::ops::Not::not", default)]
    pub more_moves: bool,
}

/// A section of the configuration that is added, removed or changed.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Change {
    /// The TOML section: `global`, `instance`, `virtual_server`, `real_server`, ...
    pub kind: String,
    /// Empty for `global`.
    pub name: String,
    pub what: What,
    /// The differing settings, sorted by name; all settings of an added or removed section.
    #[serde(skip_serializing_if = "Vec::is_empty", default)]
    pub settings: Vec<Setting>,
    /// The changed real servers, if the section is a virtual server.
    #[serde(skip_serializing_if = "Vec::is_empty", default)]
    pub real_servers: Vec<Change>,
}

impl Change {
    /// Whether `other` does some of this too. A section that both add counts only if they add the same.
    #[must_use]
    pub fn has_part_of(&self, other: &Self) -> bool {
        if (&self.kind, &self.name, self.what) != (&other.kind, &other.name, other.what) {
            return false;
        }
        if self.what != What::Changed {
            return self == other;
        }
        let is_shared = |own: &Self| other.real_servers.iter().any(|real| own.has_part_of(real));
        self.settings.iter().any(|setting| other.settings.contains(setting))
            || self.real_servers.iter().any(is_shared)
    }

    /// Whether an old or a new value may be a password or the like.
    #[must_use]
    pub fn may_have_secrets(&self) -> bool {
        let section = match self.kind.as_str() {
            "global" | "virtual_server" => vec![self.kind.as_str()],
            "real_server" => vec!["virtual_server", "real_server"],
            kind => vec![kind, &self.name],
        };
        let is_secret = |Setting { name, before, after }: &Setting| {
            let keys = Vec::from_iter(section.iter().copied().chain(name.split('.')));
            let mut values = before.iter().chain(after);
            values.any(|value| leasehold_node_config::redact::may_be_secret(&keys, value))
        };
        self.settings.iter().any(is_secret) || self.real_servers.iter().any(Self::may_have_secrets)
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum What {
    Added,
    Removed,
    Changed,
}

/// A changed setting. For an added or removed setting or list item, one side is `None`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Setting {
    /// The dotted key within the section, such as `director.ds1.priority`.
    pub name: String,
    pub before: Option<String>,
    pub after: Option<String>,
}

/// An instance or a VIP that would get another holder.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Move {
    pub subject: Subject,
    pub name: String,
    /// The names of the old and the new director; `None` for no holder.
    pub from: Option<String>,
    pub to: Option<String>,
    pub why: String,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Subject {
    Instance,
    Vip,
}
