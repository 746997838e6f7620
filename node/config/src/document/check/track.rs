//! Validates sync groups and tracked scripts, processes, files and interfaces.

use std::collections::{BTreeMap, BTreeSet};

use leasehold_model::{Config, Notify, TrackFile, TrackProcess, TrackScript, Tracking};

use super::{Cause, Check, Severity};
use crate::diagnostic::join_names;
use crate::document::tracks::Tracked;
use crate::words;

impl Check {
    pub(super) fn sync_groups(&mut self, config: &Config) {
        let mut seen: BTreeMap<&str, &str> = BTreeMap::new();
        let members = config.sync_groups.values().flat_map(|group| &group.members);
        let grouped: BTreeSet<&str> = members.map(String::as_str).collect();
        // A FIFO gets the GROUP lines even of a group of one instance.
        let alerts = &config.global.alerts;
        let has_fifo = alerts.notify_fifo.is_some() || alerts.vrrp_notify_fifo.is_some();
        for (name, group) in &config.sync_groups {
            self.at(name, |check| {
                check.name(name, "sync group");
                check.lease_name(config, name, &grouped);
                check.at("members", |check| {
                    match group.members.len() {
                        0 => check
                            .error("the sync group has no members", "list the names of instances"),
                        1 if !has_fifo
                            && group.directors.is_empty()
                            && group.tracking.is_empty()
                            && group.notify == Notify::default() =>
                        {
                            check.warn(
                                "a sync group with only one instance has no effect",
                                "list two or more instances, or remove the group",
                            )
                        }
                        _ => {}
                    }
                    for member in &group.members {
                        check.at(member, |check| {
                            if !config.instances.contains_key(member) {
                                check.unknown_instance(config, member);
                            }
                            match seen.insert(member, name) {
                                Some(first) if first != name => check.error(
                                    format!("{member} is already in the sync group {first}"),
                                    "an instance can be in only one sync group",
                                ),
                                Some(_) | None => {}
                            }
                        });
                    }
                });
                check.partly_held(config, name, &group.members);
                check.tracking(config, &group.tracking);
                check.notify(config, &group.notify);
                for (director, own) in &group.directors {
                    check.at_path(&["director", director], |check| {
                        check.director_name(director);
                        check.tracking(config, &own.tracking);
                        check.notify(config, &own.notify);
                    });
                }
            });
        }
    }

    /// Warns if `never_holds` on one member of a sync group keeps a director from another member.
    fn partly_held(&mut self, config: &Config, group: &str, members: &[String]) {
        let members = || members.iter().filter_map(|name| config.instances.get_key_value(name));
        let excluded = members().flat_map(|(name, instance)| {
            let directors = instance.directors.iter().filter(|(_, own)| own.never_holds);
            directors.map(move |(director, _)| (director, name))
        });
        for (director, name) in excluded.collect::<BTreeMap<_, _>>() {
            if let Some((other, _)) = members().find(|(_, other)| !other.excludes(director)) {
                self.warn(
                    format!(
                        "{director} never holds {other}, because that moves together with {name}"
                    ),
                    &format!("to let {other} fail over to {director}, take {name} out of {group}"),
                );
            }
        }
    }

    /// Refuses a sync group with the same name as an ungrouped instance. Each has a lease that is
    /// named after it, so the lease names would collide.
    fn lease_name(&mut self, config: &Config, name: &str, grouped: &BTreeSet<&str>) {
        if config.instances.contains_key(name) && !grouped.contains(name) {
            let message =
                format!("the name {name} is also used by an instance that is not in a sync group");
            self.error(
                message,
                "rename the sync group or the instance; their leases need different names",
            );
        }
    }

    pub(super) fn tracking(&mut self, config: &Config, tracking: &Tracking) {
        for kind in Tracked::ALL {
            self.at(kind.setting(), |check| {
                for (name, weight) in kind.of(tracking) {
                    check.at(name, |check| {
                        check.tracked_name(config, kind, name);
                        let most = kind.max_weight();
                        if weight.weight.is_some_and(|weight| !(-most..=most).contains(&weight)) {
                            let hint = format!("expected -{most} to {most}");
                            check.error(format!("the weight of {name} is out of range"), &hint);
                        }
                    });
                }
            });
        }
    }

    /// Checks that a tracked script, process or file is defined, or that an interface name is
    /// valid.
    pub(super) fn tracked_name(&mut self, config: &Config, kind: Tracked, name: &str) {
        fn others<T>(all: &BTreeMap<String, T>, name: &str) -> Option<String> {
            (!all.contains_key(name)).then(|| join_names(all.keys()))
        }
        let others = match kind {
            Tracked::Interface => return self.interface_name(name),
            Tracked::Script => others(&config.scripts, name),
            Tracked::Endpoint => others(&config.endpoints, name),
            Tracked::Process => others(&config.processes, name),
            Tracked::File => others(&config.files, name),
        };
        let Some(others) = others else { return };
        let noun = self.by_syntax(kind.noun(), kind.keyword());
        let block = self.by_syntax(format!("[{noun}.{name}]"), format!("{noun} {name} {{ ... }}"));
        let hint = match others.is_empty() {
            true => format!("none is defined; add {block}"),
            false => format!("known names: {others}"),
        };
        self.error(format!("no {noun} is called {name}"), &hint);
    }

    pub(super) fn tracked(&mut self, config: &Config) {
        let used = |kind: Tracked| -> BTreeSet<&str> {
            config
                .all_tracking()
                .flat_map(|tracking| kind.of(tracking).keys().map(String::as_str))
                .collect()
        };
        let scripts = used(Tracked::Script);
        let processes = used(Tracked::Process);
        for (name, script) in &config.scripts {
            self.at_path(&["script", name], |check| {
                check.unused(&scripts, name);
                check.track_script(script);
            });
        }
        let endpoints = used(Tracked::Endpoint);
        for (name, endpoint) in &config.endpoints {
            self.at_path(&["endpoint", name], |check| {
                check.unused(&endpoints, name);
                check.track_endpoint(endpoint);
            });
        }
        for (name, process) in &config.processes {
            self.at_path(&["process", name], |check| {
                check.unused(&processes, name);
                check.track_process(process);
            });
        }
        let mut files = used(Tracked::File);
        files.extend(config.file_checks().map(|file| file.track_file.as_str()));
        for (name, file) in &config.files {
            self.at_path(&["file", name], |check| {
                check.unused(&files, name);
                check.track_file(file);
            });
        }
    }

    fn unused(&mut self, used: &BTreeSet<&str>, name: &str) {
        if !used.contains(name) {
            let message = format!("{name} is unused: nothing tracks it");
            self.report(Severity::Warning, message, "", Some(Cause::Unused));
        }
    }

    fn track_script(&mut self, script: &TrackScript) {
        self.at("script", |check| check.command(&script.script.command));
        for (director, command) in &script.script_at {
            self.at_path(&["script_at", director], |check| {
                check.director_name(director);
                check.command(command);
            });
        }
        self.users(&script.script);
    }

    fn track_process(&mut self, process: &TrackProcess) {
        if let Err(error) = words::split(&process.process) {
            self.error_at("process", error.to_string(), "give the name of a program");
        }
        if process.quorum == 0 && process.quorum_max.is_none() {
            self.warn_at(
                "quorum",
                "with quorum 0 and no quorum_max, the process never counts as failed",
                "raise quorum, or set quorum_max to limit the number of processes",
            );
        }
        if process.quorum_max.is_some_and(|most| most < process.quorum) {
            self.error_at(
                "quorum_max",
                "quorum_max is below quorum, so the process always counts as failed",
                "set quorum_max to quorum or more",
            );
        }
    }

    fn track_file(&mut self, file: &TrackFile) {
        self.at("file", |check| check.absolute("file", &file.file));
        if file.overwrite && file.init.is_none() {
            self.warn_at("overwrite", "overwrite has no effect without init", "");
        }
    }
}
