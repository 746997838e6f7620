//! The kinds of tracked objects, and the limits that TOML shares with keepalived.conf.

use std::collections::BTreeMap;
use std::ops::RangeInclusive;

use leasehold_model::{Config, Tracking, Weight};

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Tracked {
    Interface,
    Script,
    Endpoint,
    Process,
    File,
}

/// The interval and timeout of a tracked script can be up to a day.
pub(crate) const INTERVAL_MS: RangeInclusive<u32> = 1..=86_400_000;
pub(crate) const ENDPOINT_INTERVAL_MS: RangeInclusive<u32> = 100..=86_400_000;
pub(crate) const DELAY_MS: RangeInclusive<u32> = 0..=86_400_000;
/// A quorum of 0 is useful with `quorum_max`, to require that a process does not run.
pub(crate) const QUORUM: RangeInclusive<u32> = 0..=65_535;
pub(crate) const COUNT: RangeInclusive<u32> = 1..=1_000_000;

impl Tracked {
    pub(crate) const ALL: [Self; 5] =
        [Self::Interface, Self::Script, Self::Endpoint, Self::Process, Self::File];

    /// The setting that lists tracked objects of this kind. keepalived has the same keyword.
    pub(crate) fn setting(self) -> &'static str {
        match self {
            Self::Interface => "track_interface",
            Self::Script => "track_script",
            Self::Endpoint => "track_endpoint",
            Self::Process => "track_process",
            Self::File => "track_file",
        }
    }

    /// The name of this kind of object in messages.
    pub(crate) fn noun(self) -> &'static str {
        self.setting().trim_start_matches("track_")
    }

    /// The keyword that defines an object of this kind in a keepalived.conf.
    pub(crate) fn keyword(self) -> &'static str {
        match self {
            Self::Interface => "interface",
            Self::Script => "vrrp_script",
            Self::Endpoint => "endpoint",
            Self::Process => "vrrp_track_process",
            Self::File => "track_file",
        }
    }

    /// The largest allowed weight. Its negation is the smallest.
    pub(crate) fn max_weight(self) -> i16 {
        match self {
            Self::Interface | Self::Script | Self::Endpoint => 253,
            Self::Process | Self::File => 254,
        }
    }

    /// The weight in the definition of `name`.
    pub(crate) fn defined_weight(self, config: &Config, name: &str) -> Weight {
        let weight = match self {
            Self::Interface => None,
            Self::Script => config.scripts.get(name).map(|script| script.weight),
            Self::Endpoint => config.endpoints.get(name).map(|endpoint| endpoint.weight),
            Self::Process => config.processes.get(name).map(|process| process.weight),
            Self::File => config.files.get(name).map(|file| file.weight),
        };
        weight.unwrap_or_default()
    }

    /// The effective weight of each tracked item of this kind, and whether it is reversed.
    pub(crate) fn weights(self, config: &Config, tracking: &Tracking) -> Vec<(i16, bool)> {
        let resolve = |(name, own): (&String, &Weight)| {
            let defined = self.defined_weight(config, name);
            (
                own.weight.or(defined.weight).unwrap_or((self == Self::File).into()),
                own.reverse || defined.reverse,
            )
        };
        self.of(tracking).iter().map(resolve).collect()
    }

    pub(crate) fn of(self, tracking: &Tracking) -> &BTreeMap<String, Weight> {
        match self {
            Self::Interface => &tracking.interfaces,
            Self::Script => &tracking.scripts,
            Self::Endpoint => &tracking.endpoints,
            Self::Process => &tracking.processes,
            Self::File => &tracking.files,
        }
    }
}
