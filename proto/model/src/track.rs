//! The interfaces, scripts, endpoints, processes and files that a director tracks to adjust its priority.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use crate::config::is_default;
use crate::notify::Notify;
use crate::virtual_server::{Script, default_one};

/// The items that an instance or sync group tracks, by name. With weight 0, a failed item is a
/// fault and the instance moves to another director.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub struct Tracking {
    #[serde(rename = "track_interface", skip_serializing_if = "BTreeMap::is_empty")]
    pub interfaces: BTreeMap<String, Weight>,
    #[serde(rename = "track_script", skip_serializing_if = "BTreeMap::is_empty")]
    pub scripts: BTreeMap<String, Weight>,
    #[serde(rename = "track_endpoint", skip_serializing_if = "BTreeMap::is_empty")]
    pub endpoints: BTreeMap<String, Weight>,
    #[serde(rename = "track_process", skip_serializing_if = "BTreeMap::is_empty")]
    pub processes: BTreeMap<String, Weight>,
    #[serde(rename = "track_file", skip_serializing_if = "BTreeMap::is_empty")]
    pub files: BTreeMap<String, Weight>,
}

impl Tracking {
    #[must_use]
    pub fn is_empty(&self) -> bool {
        *self == Self::default()
    }

    /// The items of each kind.
    pub fn kinds_mut(&mut self) -> [&mut BTreeMap<String, Weight>; 5] {
        let Self { interfaces, scripts, endpoints, processes, files } = self;
        [interfaces, scripts, endpoints, processes, files]
    }

    /// Adds the items of `more`, whose weights win.
    #[must_use]
    pub fn with(mut self, mut more: Self) -> Self {
        for (own, more) in self.kinds_mut().into_iter().zip(more.kinds_mut()) {
            own.extend(std::mem::take(more));
        }
        self
    }
}

/// The effect of a tracked item on the priority.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub struct Weight {
    /// A positive weight is added while the item is healthy. A negative weight is added while the
    /// item is unhealthy. With 0, an unhealthy item is a fault. Default: the weight in the item's
    /// definition.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub weight: Option<i16>,
    /// Negates the change of priority. With weight 0, a healthy item is the fault.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub reverse: bool,
}

/// `vrrp_script`: a command that is healthy while it exits with 0.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct TrackScript {
    pub script: Script,
    /// Command lines that replace the command of `script`, by director name.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub script_at: BTreeMap<String, String>,
    /// The time from one start to the next, in milliseconds.
    #[serde(default = "second")]
    pub interval_ms: u32,
    /// After this time the script is killed and counts as failed. Default: the interval.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub timeout_ms: Option<u32>,
    #[serde(default, skip_serializing_if = "is_default")]
    pub weight: Weight,
    /// The consecutive successes needed to become healthy.
    #[serde(default = "default_one")]
    pub rise: u32,
    /// The consecutive failures needed to become unhealthy.
    #[serde(default = "default_one")]
    pub fall: u32,
    /// The script counts as failed before its first result.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub init_fail: bool,
}

impl TrackScript {
    /// A tracked script with default settings.
    #[must_use]
    pub fn new(script: Script) -> Self {
        Self {
            script,
            script_at: BTreeMap::new(),
            interval_ms: second(),
            timeout_ms: None,
            weight: Weight::default(),
            rise: default_one(),
            fall: default_one(),
            init_fail: false,
        }
    }

    /// The script as `director` runs it.
    #[must_use]
    pub fn at(&self, director: &str) -> Script {
        let command = self.script_at.get(director).unwrap_or(&self.script.command).clone();
        Script { command, ..self.script.clone() }
    }
}

/// `vrrp_track_process`: healthy while enough matching processes run.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct TrackProcess {
    /// The program's name or path. With `param_match`, the program's parameters follow.
    pub process: String,
    #[serde(default, skip_serializing_if = "is_default")]
    pub param_match: ParamMatch,
    /// Compare the command line instead of the kernel's process name (`comm`).
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub full_command: bool,
    #[serde(default, skip_serializing_if = "is_default")]
    pub weight: Weight,
    /// The fewest matching processes that count as healthy.
    #[serde(default = "default_one")]
    pub quorum: u32,
    /// The most matching processes that count as healthy.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub quorum_max: Option<u32>,
    /// The delay in milliseconds before a higher process count changes the tracked state.
    #[serde(default, skip_serializing_if = "is_default")]
    pub fork_delay_ms: u32,
    /// The delay in milliseconds before a lower process count changes the tracked state.
    #[serde(default, skip_serializing_if = "is_default")]
    pub terminate_delay_ms: u32,
}

impl TrackProcess {
    /// A tracked process with default settings.
    #[must_use]
    pub fn new(process: &str) -> Self {
        Self {
            process: process.to_owned(),
            param_match: ParamMatch::default(),
            full_command: false,
            weight: Weight::default(),
            quorum: default_one(),
            quorum_max: None,
            fork_delay_ms: 0,
            terminate_delay_ms: 0,
        }
    }
}

/// How a process's parameters are compared.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum ParamMatch {
    /// The parameters must be equal. If none are configured, any parameters match.
    #[default]
    Exact,
    /// Like `Partial`, but the last configured parameter may be a prefix: `-c /etc` matches
    /// `-c /etc/a.conf -d`.
    Initial,
    /// The process may have further parameters: `-c a.conf` matches `-c a.conf -d`.
    Partial,
}

/// `track_file`: a file that contains a number. The number times the weight is added to the
/// priority.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct TrackFile {
    pub file: String,
    /// Default: 1. It is a fault if the number times the weight is -254 or less. With weight 0, any
    /// number but 0 is a fault.
    #[serde(default, skip_serializing_if = "is_default")]
    pub weight: Weight,
    /// The number to write at startup if the file does not exist.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub init: Option<i32>,
    /// Write `init` even if the file exists.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub overwrite: bool,
}

/// Instances that move together, because one lease covers them all.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub struct SyncGroup {
    /// The names of the instances. An instance can be in at most one sync group.
    pub members: Vec<String>,
    #[serde(skip_serializing_if = "Tracking::is_empty")]
    pub tracking: Tracking,
    #[serde(skip_serializing_if = "is_default")]
    pub notify: Notify,
    /// By director name.
    #[serde(rename = "director", skip_serializing_if = "BTreeMap::is_empty")]
    pub directors: BTreeMap<String, SyncGroupDirector>,
}

/// One director's additions to a sync group's settings.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub struct SyncGroupDirector {
    #[serde(skip_serializing_if = "Tracking::is_empty")]
    pub tracking: Tracking,
    #[serde(skip_serializing_if = "is_default")]
    pub notify: Notify,
}

impl SyncGroup {
    /// What `director` tracks for the whole group.
    #[must_use]
    pub fn tracking_at(&self, director: &str) -> Tracking {
        let own = self.directors.get(director).map(|own| own.tracking.clone());
        self.tracking.clone().with(own.unwrap_or_default())
    }

    /// The notify settings of `director`, with the group's as defaults.
    #[must_use]
    pub fn notify_at(&self, director: &str) -> Notify {
        self.directors
            .get(director)
            .map(|own| own.notify.clone())
            .unwrap_or_default()
            .or(&self.notify)
    }
}

fn second() -> u32 {
    1000
}
