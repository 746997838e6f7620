//! The parts of the configuration that are known by a name: `[instance.NAME]`, `[script.NAME]` and
//! `[endpoint.NAME]`.

use std::collections::BTreeMap;

use leasehold_model::{Config, Tracking};

use super::schema::{self, Table};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Section {
    Instance,
    Script,
    Endpoint,
}

impl Section {
    /// The key in the document, which is also the command's name.
    pub(super) fn key(self) -> &'static str {
        match self {
            Self::Instance => "instance",
            Self::Script => "script",
            Self::Endpoint => "endpoint",
        }
    }

    pub(super) fn table(self) -> &'static Table {
        match self {
            Self::Instance => &schema::INSTANCE,
            Self::Script => &schema::SCRIPT,
            Self::Endpoint => &schema::ENDPOINT,
        }
    }

    pub(super) fn names(self, config: &Config) -> Vec<&str> {
        match self {
            Self::Instance => config.instances.keys().map(String::as_str).collect(),
            Self::Script => config.scripts.keys().map(String::as_str).collect(),
            Self::Endpoint => config.endpoints.keys().map(String::as_str).collect(),
        }
    }

    /// Makes the item `name` in `to` what it is in `from`, which may lack it.
    pub(super) fn copy(self, name: &str, from: &Config, to: &mut Config) {
        fn copy<T: Clone>(name: &str, from: &BTreeMap<String, T>, to: &mut BTreeMap<String, T>) {
            match from.get(name) {
                Some(item) => to.insert(name.to_owned(), item.clone()),
                None => to.remove(name),
            };
        }
        match self {
            Self::Instance => copy(name, &from.instances, &mut to.instances),
            Self::Script => copy(name, &from.scripts, &mut to.scripts),
            Self::Endpoint => copy(name, &from.endpoints, &mut to.endpoints),
        }
    }

    /// Why the item `name` can't be removed, if something tracks it.
    pub(super) fn refusal_while_tracked(self, name: &str, config: &Config) -> Option<String> {
        let tracks = |tracking: &Tracking| match self {
            Self::Instance => false,
            Self::Script => tracking.scripts.contains_key(name),
            Self::Endpoint => tracking.endpoints.contains_key(name),
        };
        let key = self.key();
        match config.instances.iter().find(|(_, instance)| tracks(&instance.tracking)) {
            Some((instance, _)) => Some(format!(
                "{instance} tracks {name}; first run `leasehold instance set {instance} \
                 track_{key}-={name}`"
            )),
            None => config.all_tracking().any(tracks).then(|| {
                format!(
                    "a sync group or a single director tracks {name}; first take it out of that \
                     track_{key}, with `leasehold edit`"
                )
            }),
        }
    }
}
