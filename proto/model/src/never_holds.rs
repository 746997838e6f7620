//! The parts of a configuration that do not concern a director, because of `never_holds`.

use std::collections::BTreeSet;

use crate::{Config, Instance, ServerKey, Unit, VirtualServer};

impl Instance {
    /// Whether this instance itself has `never_holds` for `director`. See also [`Unit::excludes`].
    #[must_use]
    pub fn excludes(&self, director: &str) -> bool {
        self.directors.get(director).is_some_and(|own| own.never_holds)
    }
}

impl Unit<'_> {
    /// Whether `director` never holds the unit. The setting of a single member is enough.
    #[must_use]
    pub fn excludes(&self, director: &str) -> bool {
        self.members.iter().any(|(_, instance)| instance.excludes(director))
    }
}

impl Config {
    /// The names of the instances that `director` never holds.
    #[must_use]
    pub fn never_held_by(&self, director: &str) -> BTreeSet<&str> {
        if !self.instances.values().any(|instance| instance.excludes(director)) {
            return BTreeSet::new();
        }
        let units = self.units().into_iter().filter(|unit| unit.excludes(director));
        units.flat_map(|unit| unit.members).map(|(name, _)| name).collect()
    }

    /// The instances that `director` may hold.
    pub fn instances_at<'a>(
        &'a self,
        director: &str,
    ) -> impl Iterator<Item = (&'a String, &'a Instance)> + use<'a> {
        let never_held = self.never_held_by(director);
        self.instances.iter().filter(move |(name, _)| !never_held.contains(name.as_str()))
    }

    /// The units that `director` may hold.
    #[must_use]
    pub fn units_at(&self, director: &str) -> Vec<Unit<'_>> {
        self.units().into_iter().filter(|unit| !unit.excludes(director)).collect()
    }

    /// The virtual servers that belong wholly to instances that `director` never holds.
    #[must_use]
    pub fn never_served_by(&self, director: &str) -> BTreeSet<ServerKey> {
        let never_held = self.never_held_by(director);
        if never_held.is_empty() {
            return BTreeSet::new();
        }
        let vips = self.vip_index();
        let never_served = self.virtual_servers.iter().filter(|server| {
            let mut instances = vips.of_server(server).into_iter().map(|(_, name)| name);
            instances.all(|name| name.is_some_and(|name| never_held.contains(name)))
        });
        never_served.map(VirtualServer::key).collect()
    }
}
