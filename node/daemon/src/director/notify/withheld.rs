//! Withholds the notifications of virtual servers whose instances are left to another router.

use std::collections::{BTreeMap, BTreeSet};

use leasehold_model::{Config, ServerKey, VirtualServer};

use super::notification::{Key, Notification};

#[derive(Default)]
pub(super) struct Withheld {
    instances: BTreeSet<String>,
    /// Removed servers stay listed, because their last events come after the removal.
    servers: BTreeSet<ServerKey>,
    latest: BTreeMap<Key, (ServerKey, Notification)>,
}

impl Withheld {
    /// Sets the instances that are left. Returns the latest notifications of the servers that the
    /// cluster has taken over.
    pub(super) fn update(
        &mut self,
        instances: BTreeSet<String>,
        config: &Config,
        is_new_config: bool,
    ) -> Vec<Notification> {
        let is_unused = instances.is_empty() && self.servers.is_empty();
        if instances == self.instances && (!is_new_config || is_unused) {
            return Vec::new();
        }
        let vips = config.vip_index();
        for server in config.virtual_servers.iter() {
            let mut homes = vips.of_server(server).into_iter().map(|(_, name)| name);
            match homes.all(|name| name.is_some_and(|name| instances.contains(name))) {
                true => self.servers.insert(server.key()),
                false => self.servers.remove(&server.key()),
            };
        }
        self.instances = instances;
        let configured: BTreeSet<_> =
            config.virtual_servers.iter().map(VirtualServer::key).collect();
        self.latest.retain(|_, (server, _)| configured.contains(server));
        let due = self.latest.extract_if(.., |_, (server, _)| !self.servers.contains(server));
        due.map(|(_, (_, notification))| notification).collect()
    }

    /// Returns the notification, unless it is withheld.
    pub(super) fn filter(
        &mut self,
        server: &ServerKey,
        notification: Notification,
    ) -> Option<Notification> {
        if !self.servers.contains(server) {
            return Some(notification);
        }
        self.latest.insert(notification.key.clone(), (server.clone(), notification));
        None
    }
}
