//! One event, in the forms that scripts, pipes, mail and webhooks need.
//!
//! Every event, such as an instance's transition or a real server's failure, is first converted to
//! a [`Notification`], so the delivery code need not know the kinds of event.

use std::collections::BTreeSet;
use std::sync::Arc;

use leasehold_dataplane::checker::{Name, Subject};
use leasehold_model::{Config, Script};

/// The instance, group or server that an event is about. Events with the same key are delivered in
/// order, and the same state is not mailed twice in a row. Keys also determine the order in which
/// all current states are resent.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Key {
    Instance(String),
    Group(String),
    Server(Name, Subject),
}

/// Whether an event is about VRRP or load balancing. Each category has its own queues and limits,
/// so even a thousand failing real servers can't delay a notification about an instance.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Category {
    Vrrp,
    Lvs,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum NotificationKind {
    /// The event sets a state, which lasts until the next event with the same key.
    State,
    /// The event changes no state, as with a change of priority.
    Transient,
    /// The final event for this key, which was removed from the configuration.
    Removed,
}

#[derive(Clone, Debug)]
pub(super) struct Notification {
    pub(super) key: Key,
    /// The new state as one word, as passed to scripts.
    pub(super) state: &'static str,
    pub(super) kind: NotificationKind,
    /// The line for pipes, without its newline.
    pub(super) line: String,
    /// The scripts to run, in order.
    pub(super) scripts: Vec<Call>,
    /// The environment variables for the scripts.
    pub(super) env: Vec<(String, String)>,
    /// The request body for webhooks.
    pub(super) json: String,
    /// `None` if no mail is configured for this event.
    pub(super) mail: Option<MailContent>,
    /// The name of the director that sends the notification.
    pub(super) node: String,
}

/// A script to run, with the name of the setting that configures it and any extra arguments.
#[derive(Clone, Debug)]
pub(super) struct Call {
    pub(super) setting: &'static str,
    pub(super) script: Script,
    pub(super) arguments: Vec<String>,
    /// The script is repeated until it succeeds, or its subject changes state.
    pub(super) is_retried: bool,
}

#[derive(Clone, Debug)]
pub(super) struct MailContent {
    /// The subject line, without the `[router_id]` prefix.
    pub(super) subject: String,
    pub(super) body: String,
}

impl Notification {
    /// A copy with `"silenced":true` in its JSON, so that a webhook can skip paging during a
    /// silence.
    pub(super) fn silenced(&self) -> Self {
        let fields = self.json.strip_suffix('}').expect("a post is a JSON object");
        Self { json: format!("{fields},\"silenced\":true}}"), ..self.clone() }
    }
}

impl Key {
    pub(super) fn category(&self) -> Category {
        match self {
            Self::Instance(_) | Self::Group(_) => Category::Vrrp,
            Self::Server(..) => Category::Lvs,
        }
    }
}

/// The keys that can get notifications: the instances, groups and servers of a configuration.
#[derive(Debug)]
pub(super) struct Keys {
    config: Arc<Config>,
    /// The keys that the previous configuration had and this configuration lacks.
    pub(super) gone: Vec<Key>,
}

impl Keys {
    pub(super) fn new(config: &Arc<Config>, before: &Config) -> Self {
        let changed = config.virtual_servers.since(&before.virtual_servers);
        let changed: Vec<_> =
            changed.filter(|change| change.before.is_some()).map(|change| change.key).collect();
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

/// Whether the configuration contains `key`. True if no configuration is known yet.
pub(super) fn is_known(keys: Option<&Keys>, key: &Key) -> bool {
    let Some(Keys { config, .. }) = keys else { return true };
    match key {
        Key::Instance(name) => config.instances.contains_key(name),
        Key::Group(name) => config.sync_groups.contains_key(name),
        Key::Server(name, Subject::VirtualServer) => config.virtual_servers.get(name).is_some(),
        Key::Server(name, Subject::RealServer(address)) => {
            let server = config.virtual_servers.get(name);
            server.is_some_and(|server| {
                server.real_servers.iter().any(|real| real.address == *address)
            })
        }
    }
}

/// Builds a script's environment variables, by prefixing each name with `LEASEHOLD_`.
pub(super) fn environment<const N: usize>(set: [(&str, String); N]) -> Vec<(String, String)> {
    set.into_iter().map(|(key, value)| (format!("LEASEHOLD_{key}"), value)).collect()
}
