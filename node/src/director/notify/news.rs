//! One event, in the forms that scripts, pipes, mail and webhooks need.
//!
//! Every event, such as an instance's transition or a real server's failure, is converted to this
//! first, so the delivery code need not know the kinds of event.

use std::collections::BTreeSet;
use std::sync::Arc;

use leasehold_dataplane::checker::{Name, Subject};
use leasehold_model::{Config, Script};

/// An event's subject. Its events are delivered in order, and the same state is not mailed twice in
/// a row. When all states are sent again, they are sorted by this key.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Key {
    Instance(String),
    Group(String),
    Server(Name, Subject),
}

/// Each field has its own queues and limits, so a thousand failing real servers delay no
/// notification about an instance.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Field {
    Vrrp,
    Lvs,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Lasting {
    /// A state that holds until the subject's next event.
    State,
    /// It happened, and changed no state.
    Moment,
    /// The subject has left the configuration.
    Last,
}

#[derive(Clone, Debug)]
pub(super) struct News {
    pub(super) key: Key,
    /// The new state in one word, as scripts are told.
    pub(super) state: &'static str,
    pub(super) lasting: Lasting,
    /// The line for pipes, without its newline.
    pub(super) line: String,
    /// To be run one after the other.
    pub(super) scripts: Vec<Call>,
    /// For scripts.
    pub(super) env: Vec<(String, String)>,
    /// For webhooks.
    pub(super) json: String,
    /// Absent where the configuration wants none.
    pub(super) mail: Option<Letter>,
    /// The director that tells it.
    pub(super) node: String,
}

/// A script of the configuration, which calls it `word`, and what is added to its arguments.
#[derive(Clone, Debug)]
pub(super) struct Call {
    pub(super) word: &'static str,
    pub(super) script: Script,
    pub(super) arguments: Vec<String>,
}

#[derive(Clone, Debug)]
pub(super) struct Letter {
    /// What follows the router's name.
    pub(super) subject: String,
    pub(super) body: String,
}

impl News {
    /// As webhooks get it during a silence, so that one that pages people can keep quiet.
    pub(super) fn silenced(&self) -> Self {
        let fields = self.json.strip_suffix('}').expect("a post is a JSON object");
        Self { json: format!("{fields},\"silenced\":true}}"), ..self.clone() }
    }
}

impl Key {
    pub(super) fn field(&self) -> Field {
        match self {
            Self::Instance(_) | Self::Group(_) => Field::Vrrp,
            Self::Server(..) => Field::Lvs,
        }
    }
}

/// What there can be news of under a configuration.
#[derive(Debug)]
pub(super) struct Keys {
    config: Arc<Config>,
    /// What the previous configuration had, and this one lacks.
    pub(super) gone: Vec<Key>,
}

impl Keys {
    pub(super) fn new(config: &Arc<Config>, before: &Config) -> Self {
        let changed = config.virtual_servers.since(&before.virtual_servers);
        let changed: Vec<_> =
            changed.filter(|one| one.before.is_some()).map(|one| one.key).collect();
        let gone = &keys(&before.excerpt(&changed)) - &keys(&config.excerpt(&changed));
        Self { config: config.clone(), gone: gone.into_iter().collect() }
    }
}

fn keys(config: &Config) -> BTreeSet<Key> {
    let instances = config.instances.keys().cloned().map(Key::Instance);
    let groups = config.sync_groups.keys().cloned().map(Key::Group);
    let servers = config.virtual_servers.iter().flat_map(|server| {
        let reals = server.real_servers.iter().map(|real| Subject::RealServer(real.address));
        reals.chain([Subject::VirtualServer]).map(|subject| Key::Server(server.key(), subject))
    });
    instances.chain(groups).chain(servers).collect()
}

/// Whether there can be more news of it, as far as the configuration is known.
pub(super) fn is_known(keys: Option<&Keys>, key: &Key) -> bool {
    let Some(Keys { config, .. }) = keys else { return true };
    match key {
        Key::Instance(name) => config.instances.contains_key(name),
        Key::Group(name) => config.sync_groups.contains_key(name),
        Key::Server(name, Subject::VirtualServer) => config.virtual_servers.get(name).is_some(),
        Key::Server(name, Subject::RealServer(address)) => {
            let server = config.virtual_servers.get(name);
            server.is_some_and(|one| one.real_servers.iter().any(|real| real.address == *address))
        }
    }
}

/// What a script's environment has of ours.
pub(super) fn environment<const N: usize>(set: [(&str, String); N]) -> Vec<(String, String)> {
    set.into_iter().map(|(key, value)| (format!("LEASEHOLD_{key}"), value)).collect()
}
