//! Merges the directors' files into one configuration.
//!
//! keepalived nodes never compare their files, so a mismatch shows up at run time, for example as
//! two masters. Here such a mismatch is an error that names both positions. Priority, interface,
//! source address, `router_id`, notify settings and tracking are kept per director. For any
//! other setting that differs, the first file's value is used, with a warning.

mod bindto;
mod common;
mod director;
mod failback;
mod global;
mod instance;
mod interfaces;
mod names;
mod script;
mod sync_group;
mod virtual_server;
mod weights;

use std::collections::{BTreeMap, BTreeSet};

use leasehold_model::Config;

use crate::diagnostic::Places;
use crate::document::write::{Setting, file_settings, process_settings};
use crate::keepalived::lower::{Named, NodeFile};
use crate::keepalived::report::{At, Pos, Report};
use crate::keepalived::{Includes, keywords};

/// Each file with the name of its director; `None` for a single file that applies to all.
type Files<'a> = [(Option<&'a str>, NodeFile)];

const SAME: &str = "make it the same on every member";

/// The TOML keys on which the files must agree. If these differed, nodes could miss each other's
/// adverts, traffic could be misdirected, or a node's scripts could gain privileges.
const MUST_AGREE: [&str; 13] = [
    "virtual_router_id",
    "advert_int",
    "version",
    "vrrp_mcast_group4",
    "vrrp_mcast_group6",
    "mcast_dst_ip",
    "v3_checksum_as_v2",
    "use_vmac",
    "virtual_routes",
    "virtual_rules",
    "members",
    "lb_kind",
    "script_user",
];

/// The merged configuration, and the source position of each setting for later validation errors.
pub(super) fn merge(
    files: &mut Files<'_>,
    machine: &dyn Includes,
    report: &mut Report,
) -> (Config, Places) {
    names::unify(files, report);
    sync_group::add_absent_members(files);
    weights::move_to_trackers(files);
    let mut merge = Merge { report, config: Config::default(), places: Places::default() };
    merge.global(files);
    merge.script_user(files, machine);
    merge.warn_of_script_limits(files);
    merge.compare_globals(files);
    merge.router_ids(files);
    merge.mcast_group4(files);
    merge.sync_groups(files);
    merge.config.scripts =
        merge.named(files, "script", |file| &file.scripts, Merge::compare_scripts);
    merge.own_commands(files);
    merge.config.processes =
        merge.named(files, "process", |file| &file.processes, by_settings(process_settings));
    merge.config.files = merge.named(files, "file", |file| &file.files, by_settings(file_settings));
    merge.instances(files);
    failback::delay_for_scripts(&mut merge.config);
    merge.refuse_unheld_groups(files);
    merge.timeouts(files);
    merge.sync_daemon(files);
    merge.config.groups =
        merge.named(files, "virtual_server_group", |file| &file.groups, Merge::compare_entries);
    merge.servers(files);
    (merge.config, merge.places)
}

struct Merge<'a> {
    report: &'a mut Report,
    config: Config,
    places: Places,
}

impl Merge<'_> {
    /// Merges one kind of named block into the TOML table `section`. The first definition of a name
    /// is kept, and `compare` reports how later definitions differ from it.
    fn named<T: Clone>(
        &mut self,
        files: &Files<'_>,
        section: &str,
        of: impl Fn(&NodeFile) -> &Vec<Named<T>>,
        compare: impl Fn(&mut Self, &Named<T>, &Named<T>),
    ) -> BTreeMap<String, T> {
        let mut firsts: BTreeMap<&str, &Named<T>> = BTreeMap::new();
        for definition in files.iter().flat_map(|(_, file)| of(file)) {
            let Some(first) = firsts.get(definition.name.as_str()) else {
                firsts.insert(&definition.name, definition);
                continue;
            };
            if !first.broken && !definition.broken {
                compare(self, first, definition);
            }
        }
        for (name, definition) in &firsts {
            self.note(&[section, name], definition.at);
            for (setting, at) in &definition.places.0 {
                self.note_setting(&[section, name], setting, *at);
            }
            if definition.broken {
                self.places.put_unread(&[section, name]);
            }
        }
        firsts
            .into_iter()
            .map(|(name, definition)| (name.to_owned(), definition.value.clone()))
            .collect()
    }

    /// Records a position below the path `before`. `setting` may be dotted, as in
    /// `virtual_routes.0`.
    fn note_setting(&mut self, before: &[&str], setting: &str, at: Pos) {
        let mut path = before.to_vec();
        match setting.split_once('.') {
            Some((setting, inner)) => path.extend([setting, inner]),
            None => path.push(setting),
        }
        self.note(&path, at);
    }

    fn compare_values<T>(
        &mut self,
        name: &str,
        first: &At<T>,
        other: &At<T>,
        show: fn(&T) -> String,
    ) {
        let (mine, theirs) = (show(&first.value), show(&other.value));
        if mine != theirs {
            self.report_difference(name, &mine, first.at, &theirs, other.at);
        }
    }

    /// Reports that the TOML setting `key` differs between two files. `mine` is the value in the
    /// first file, and `theirs` is the value in the other file.
    fn report_difference(&mut self, key: &str, mine: &str, first: Pos, theirs: &str, other: Pos) {
        let name = keywords::of_toml_key(key);
        if !MUST_AGREE.contains(&key) {
            return self.warn_first_is_used(name, first, other);
        }
        let place = self.report.place(first);
        // Do not quote a list or table: it would be shown as TOML, not in the file's syntax.
        let message = if [mine, theirs].iter().any(|value| value.starts_with(['[', '{'])) {
            format!("{name} differs from the value at {place}")
        } else {
            format!(
                "{name} is {} here and {} at {place}",
                theirs.trim_matches('"'),
                mine.trim_matches('"')
            )
        };
        self.report.error(other, message, SAME);
    }

    fn warn_first_is_used(&mut self, what: &str, first: Pos, other: Pos) {
        let place = self.report.place(first);
        let message = format!(
            "{what} differs from the value in {}; Leasehold uses that file's value for every \
             director",
            place.file
        );
        self.report.warn(
            other,
            message,
            &format!("check that the value at {place} suits all directors"),
        );
    }

    /// Records where the setting with this TOML path was written.
    fn note(&mut self, path: &[&str], at: Pos) {
        self.places.put(path, self.report.place(at));
    }
}

/// Returns a `compare` function for [`Merge::named`]. The function reports every difference in
/// `settings`.
fn by_settings<T>(
    settings: impl Fn(&T) -> Vec<Setting>,
) -> impl Fn(&mut Merge<'_>, &Named<T>, &Named<T>) {
    move |merge, first, other| {
        for (key, mine, theirs) in differences(&settings(&first.value), &settings(&other.value)) {
            let at = |definition: &Named<T>| definition.places.find(key).unwrap_or(definition.at);
            merge.report_difference(key, &mine, at(first), &theirs, at(other));
        }
    }
}

/// The key and both values of each setting that differs.
fn differences(mine: &[Setting], theirs: &[Setting]) -> Vec<(&'static str, String, String)> {
    let value = |all: &[Setting], name: &str| {
        let found = all.iter().find(|(own, _)| *own == name).map(|(_, value)| value.clone());
        found.unwrap_or_else(|| "not set".to_owned())
    };
    let mut names: Vec<&'static str> = mine.iter().chain(theirs).map(|(name, _)| *name).collect();
    names.sort_unstable();
    names.dedup();
    let pairs = names.into_iter().map(|name| (name, value(mine, name), value(theirs, name)));
    pairs.filter(|(_, mine, theirs)| mine != theirs).collect()
}

/// The named directors that are not among `present`.
fn absent_nodes<'a>(
    files: &Files<'a>,
    present: impl Iterator<Item = Option<&'a str>>,
) -> Vec<&'a str> {
    let present: BTreeSet<&str> = present.flatten().collect();
    files.iter().filter_map(|(node, _)| *node).filter(|node| !present.contains(node)).collect()
}

/// Maps each key to the index of its first occurrence.
fn first_indices<K: Ord>(keys: impl Iterator<Item = K>) -> BTreeMap<K, usize> {
    let mut indices = BTreeMap::new();
    for (index, key) in keys.enumerate() {
        indices.entry(key).or_insert(index);
    }
    indices
}
