//! Merges the virtual servers of all files. Each keepalived node has its own list of real servers.
//! In Leasehold every holder of a VIP uses the same list, so the files must agree on it.

use std::collections::{BTreeMap, BTreeSet};

use leasehold_model::{
    CheckKind, Family, RealServer, Script, ServiceMatch, VirtualServer, VirtualServerGroup,
};

use super::bindto;
use super::{Files, Merge, SAME, absent_nodes, differences, first_indices};
use crate::document::{
    self,
    write::{real_server_settings, server_settings},
};
use crate::keepalived::lower::{LoweredServer, Named};
use crate::keepalived::report::Pos;

impl Merge<'_> {
    pub(super) fn compare_entries(
        &mut self,
        first: &Named<VirtualServerGroup>,
        other: &Named<VirtualServerGroup>,
    ) {
        let sorted = |group: &Named<VirtualServerGroup>| {
            let mut entries = group.value.entries.clone();
            entries.sort();
            entries
        };
        if sorted(first) != sorted(other) {
            let place = self.report.place(first.at);
            let name = &first.name;
            let message = format!("virtual_server_group {name} has different entries at {place}");
            self.report.error(other.at, message, SAME);
        }
    }

    pub(super) fn servers(&mut self, files: &Files<'_>) {
        let mut all: BTreeMap<_, Vec<(Option<&str>, &LoweredServer)>> = BTreeMap::new();
        for (node, file) in files {
            for server in &file.servers {
                all.entry(server.value.key()).or_default().push((*node, server));
            }
        }
        let mut missing: BTreeMap<&str, Vec<&LoweredServer>> = BTreeMap::new();
        for members in all.values() {
            let first = members[0].1;
            if members.iter().any(|(_, server)| server.broken) {
                continue;
            }
            let servers: Vec<&LoweredServer> = members.iter().map(|(_, server)| *server).collect();
            let values = bindto::without_own_addresses(&servers, self.report);
            for (other, value) in servers.iter().zip(&values).skip(1) {
                self.compare_servers((first, &values[0]), (other, value));
            }
            let absent = absent_nodes(files, members.iter().map(|(node, _)| *node));
            for node in &absent {
                missing.entry(node).or_default().push(first);
            }
            let index = self.config.virtual_servers.len().to_string();
            if index == "0" {
                // An error about all virtual servers together points here.
                self.note(&["virtual_server"], first.at);
            }
            self.note(&["virtual_server", &index], first.at);
            for (path, at) in &first.places {
                let path = path.iter().map(String::as_str);
                let path: Vec<&str> = ["virtual_server", &index].into_iter().chain(path).collect();
                self.note(&path, *at);
            }
            let Some(mut server) = values.into_iter().next() else { continue };
            self.choose_instance(first, &mut server, &absent);
            self.config.virtual_servers.insert(server);
        }
        for (node, servers) in missing {
            self.warn_served_anyway(node, &servers);
        }
    }

    /// Warns of the `servers` that `node` may have to serve, although its file lacks them.
    fn warn_served_anyway(&mut self, node: &str, servers: &[&LoweredServer]) {
        let never_served = self.config.never_served_by(node);
        for server in servers.iter().filter(|server| !never_served.contains(&server.value.key())) {
            let service = &server.value.service;
            let message = format!("virtual_server {service} is not in the file of {node}");
            let hint =
                format!("{node} will serve this virtual server anyway whenever it holds the VIP");
            self.report.warn(server.at, message, &hint);
        }
    }

    /// Chooses an instance for a virtual server that has a firewall mark or an address that is not
    /// a VIP. The holder of that instance serves the virtual server. keepalived.conf has no such
    /// setting, since every keepalived node serves everything.
    ///
    /// Prefers the instance that has the server's other addresses, then an instance that is missing
    /// in the same files (`absent`), then an instance of the same family, then the first instance.
    fn choose_instance(
        &mut self,
        first: &LoweredServer,
        server: &mut VirtualServer,
        absent: &[&str],
    ) {
        if self.config.instances.len() < 2 {
            return;
        }
        let matches = document::service_matches(&self.config, server);
        let owner_of_each = self.config.vip_index().of_matches(server, &matches);
        let owners: BTreeSet<&str> = owner_of_each.iter().copied().flatten().collect();
        if owner_of_each.iter().all(Option::is_some) || owners.len() > 1 {
            return;
        }
        let family = matches.first().map(|service| match service {
            ServiceMatch::Address { address, .. } => Family::of(*address),
            ServiceMatch::Fwmark { family, .. } => *family,
        });
        let nearest = self.config.instances.iter().min_by_key(|(_, instance)| {
            let mut directors = instance.directors.iter();
            let own = instance.virtual_ipaddress.first().map(|vip| Family::of(vip.address));
            (
                directors.any(|(node, own)| own.never_holds != absent.contains(&&**node)),
                own != family,
            )
        });
        let taken = owners.first().copied().or(nearest.map(|(name, _)| name.as_str()));
        let Some(name) = taken.map(str::to_owned) else { return };
        let service = &server.service;
        let message = format!(
            "the instance of {service} is unclear, so Leasehold chooses {name}: the holder of \
             {name} will serve this virtual server"
        );
        server.instance = Some(name);
        let hint = "to choose another instance, set instance = \"NAME\" in the TOML document";
        self.report.warn(first.at, message, hint);
    }

    /// Compares two files' versions of a virtual server. Each version is a pair: the original
    /// server, which supplies the positions, and a copy without the per-node `bindto`.
    fn compare_servers(
        &mut self,
        (first, mine): (&LoweredServer, &VirtualServer),
        (other, theirs): (&LoweredServer, &VirtualServer),
    ) {
        let of_first = ServerPositions::of(first);
        let of_other = ServerPositions::of(other);
        for (name, mine, theirs) in differences(&server_settings(mine), &server_settings(theirs)) {
            self.report_difference(
                name,
                &mine,
                of_first.place(name),
                &theirs,
                of_other.place(name),
            );
        }
        for (key, scripts) in [
            ("quorum_up", [mine.quorum_up.as_deref(), theirs.quorum_up.as_deref()]),
            ("quorum_down", [mine.quorum_down.as_deref(), theirs.quorum_down.as_deref()]),
        ] {
            self.compare_users(key, scripts, [of_first.place(key), of_other.place(key)]);
        }
        let by_address = |server: &VirtualServer| {
            first_indices(server.real_servers.iter().map(|real| real.address))
        };
        let here = by_address(mine);
        let there = by_address(theirs);
        for (index, real) in theirs.real_servers.iter().enumerate() {
            match here.get(&real.address) {
                None => {
                    self.missing_real_server(real, of_other.place_of_real(index, "address"), first)
                }
                Some(&before) => {
                    let both = [&mine.real_servers[before], real];
                    let at = |key| {
                        [of_first.place_of_real(before, key), of_other.place_of_real(index, key)]
                    };
                    self.compare_users(
                        "notify_up",
                        both.map(|server| server.notify_up.as_deref()),
                        at("notify_up"),
                    );
                    self.compare_users(
                        "notify_down",
                        both.map(|server| server.notify_down.as_deref()),
                        at("notify_down"),
                    );
                    self.compare_users("MISC_CHECK", both.map(check_scripts), at("check"));
                    let mine = real_server_settings(both[0]);
                    for (name, mine, theirs) in differences(&mine, &real_server_settings(real)) {
                        let first_at = of_first.place_of_real(before, name);
                        let here = of_other.place_of_real(index, name);
                        self.report_difference(name, &mine, first_at, &theirs, here);
                    }
                }
            }
        }
        for (index, real) in mine.real_servers.iter().enumerate() {
            if !there.contains_key(&real.address) {
                self.missing_real_server(real, of_first.place_of_real(index, "address"), other);
            }
        }
    }

    fn missing_real_server(&mut self, real: &RealServer, at: Pos, other: &LoweredServer) {
        let place = self.report.place(other.at);
        let service = &other.value.service;
        let message = format!("{} is missing in virtual_server {service} at {place}", real.address);
        let hint = "list the same real servers on every member; but if each director is to use \
                    only its own, as with two database masters, drop the virtual server and track \
                    the service";
        self.report.error(at, message, hint);
    }
}

fn check_scripts(real: &RealServer) -> impl Iterator<Item = &Script> {
    real.checks.iter().filter_map(|check| {
        let CheckKind::Misc(misc) = &check.kind else { return None };
        Some(&misc.script)
    })
}

/// An index of the first position of each setting of a virtual server.
struct ServerPositions<'a> {
    at: Pos,
    places: BTreeMap<&'a [String], Pos>,
}

impl<'a> ServerPositions<'a> {
    fn of(server: &'a LoweredServer) -> Self {
        let mut places = BTreeMap::new();
        for (path, at) in &server.places {
            places.entry(path.as_slice()).or_insert(*at);
        }
        Self { at: server.at, places }
    }

    fn find(&self, path: &[&str]) -> Option<Pos> {
        let path: Vec<String> = path.iter().map(|step| (*step).to_owned()).collect();
        self.places.get(path.as_slice()).copied()
    }

    fn place(&self, setting: &str) -> Pos {
        self.find(&[setting]).unwrap_or(self.at)
    }

    fn place_of_real(&self, index: usize, setting: &str) -> Pos {
        let index = index.to_string();
        let exact = self.find(&["real_server", &index, setting]);
        let exact = exact.or_else(|| self.find(&["real_server", &index, setting, "0"]));
        exact.or_else(|| self.find(&["real_server", &index, "address"])).unwrap_or(self.at)
    }
}
