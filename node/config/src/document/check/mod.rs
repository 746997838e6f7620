//! Semantic validation of a configuration. One run reports all errors.

mod auth_hmac;
mod backend;
mod checker;
mod cloud;
mod command;
mod endpoint;
mod global;
mod instance;
mod memory;
mod notify;
mod pool_check;
mod port_set;
mod real_server;
mod routing;
mod service;
mod shared;
mod source_nat;
mod text;
mod track;
mod virtual_server;
mod vrrp;
mod weights;

use std::collections::{BTreeMap, BTreeSet};

use leasehold_model::{Config, Dataplane};

use crate::diagnostic::{
    Diagnostic, MAX_DIAGNOSTICS, Path, Places, Severity, join_names, too_many_message,
    truncate_name,
};

pub use backend::check_backend;
pub(crate) use backend::located_nftables_errors;
pub(crate) use memory::takes_no_more_memory;
pub use service::{MAX_DESTINATIONS, MAX_RANGE, MAX_SERVICES};
pub(crate) use service::{is_within_service_limits, service_matches};
pub use weights::idle_weights;
pub(crate) use weights::rebalanced;

/// Each lease takes one slot in the fence's map and one entry in every renewal.
pub const MAX_INSTANCES: usize = 4096;
/// The capacity of the fence's address map.
pub const MAX_VIPS: usize = 16384;
/// The limit on tracked scripts. The same limit applies to tracked processes. Tracked files are
/// limited to `MAX_DESTINATIONS` instead, since each real server may have its own file.
pub(super) const MAX_TRACKED: usize = 4096;
/// The limit on unicast peers of one instance.
pub(super) const MAX_PEERS: usize = 255;
/// The longest name of an instance, group or tracked object, in bytes.
pub(super) const MAX_NAME: usize = 255;
/// `IFNAMSIZ` without the terminating NUL.
const MAX_INTERFACE_NAME: usize = 15;

/// The format of the file that a configuration came from. Hints use the same syntax.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) enum Syntax {
    #[default]
    Toml,
    Keepalived,
}

/// An error or warning with the path of the offending value, but without a file position yet.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Finding {
    pub(crate) severity: Severity,
    pub(crate) path: Path,
    pub(crate) message: String,
    pub(crate) hint: Option<String>,
    pub(crate) cause: Option<Cause>,
}

/// What the editing commands must know of a finding, because they word it differently.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Cause {
    /// Nothing tracks the item.
    Unused,
    /// The instance `first` has `what` already.
    Clash { first: String, what: String },
}

impl Finding {
    /// Converts to a diagnostic for a configuration that has no file. The message names a virtual
    /// server by its service, not by its index.
    pub(crate) fn into_diagnostic(mut self, config: &Config) -> Diagnostic {
        if let [list, index, rest @ ..] = self.path.as_slice()
            && list == "virtual_server"
            && let Some(server) =
                index.parse().ok().and_then(|at: usize| config.virtual_servers.iter().nth(at))
        {
            let service = &server.service;
            let protocol = server.protocol.name();
            let mut steps = vec![format!("virtual_server {service} {protocol}")];
            steps.extend((!rest.is_empty()).then(|| rest.join(".")));
            self.message = format!("{}: {}", steps.join(", "), self.message);
            self.path.clear();
        }
        self.locate(&Places::default())
    }

    pub(super) fn locate(self, places: &Places) -> Diagnostic {
        let Self { severity, path, message, hint, .. } = self;
        let place = places.of(&path);
        let message = match &place {
            None if !path.is_empty() => {
                let steps: Vec<String> = path.iter().map(|step| truncate_name(step)).collect();
                format!("{}: {message}", steps.join("."))
            }
            Some(_) | None => message,
        };
        Diagnostic { severity, place, message, hint }
    }
}

/// Returns all errors and warnings for a configuration that did not come from a file.
#[must_use]
pub fn validate(config: &Config) -> Vec<Diagnostic> {
    findings(config).into_iter().map(|finding| finding.into_diagnostic(config)).collect()
}

/// Warns if the configuration names a director that is not a cluster member. This is not an error,
/// because the director may join later.
#[must_use]
pub fn check_directors(config: &Config, known: &BTreeSet<String>) -> Vec<Diagnostic> {
    let in_instances = config.instances.iter().flat_map(|(name, instance)| {
        instance.directors.keys().map(move |director| (director, format!("instance {name}")))
    });
    let in_global = config.global.router_id.keys().map(|name| (name, "router_id".to_owned()));
    let in_sync = config.global.lvs_sync_daemon.iter().flat_map(|sync| sync.interface_at.keys());
    let in_global = in_global.chain(in_sync.map(|name| (name, "lvs_sync_daemon".to_owned())));
    let in_scripts = config.scripts.iter().flat_map(|(name, script)| {
        script.script_at.keys().map(move |director| (director, format!("script {name}")))
    });
    let in_endpoints = config.endpoints.iter().flat_map(|(name, endpoint)| {
        endpoint.url_at.keys().map(move |director| (director, format!("endpoint {name}")))
    });
    let in_groups = config.sync_groups.iter().flat_map(|(name, group)| {
        group.directors.keys().map(move |director| (director, format!("sync group {name}")))
    });
    let mut unknown: BTreeMap<&str, Vec<String>> = BTreeMap::new();
    for (director, user) in
        in_instances.chain(in_global).chain(in_scripts).chain(in_endpoints).chain(in_groups)
    {
        if !known.contains(director) {
            unknown.entry(director).or_default().push(user);
        }
    }
    let warn = |(director, users): (&str, Vec<String>)| {
        let by = match users.as_slice() {
            [only] => only.clone(),
            many => format!("{} and {} more", many[0], many.len() - 1),
        };
        Diagnostic::warning(None, format!("no director is called {director} (used in {by})"))
            .hint(format!("known directors: {}", listed(known)))
    };
    unknown.into_iter().map(warn).collect()
}

fn listed(names: &BTreeSet<String>) -> String {
    if names.is_empty() { "none".to_owned() } else { join_names(names.iter()) }
}

pub(crate) fn findings(config: &Config) -> Vec<Finding> {
    findings_in(config, Syntax::Toml)
}

pub(super) fn findings_in(config: &Config, syntax: Syntax) -> Vec<Finding> {
    let mut check = Check { syntax, ..Check::default() };
    if !check.limits(config) {
        // An oversized configuration is not checked in detail.
        return check.findings;
    }
    check.at("global", |check| check.global(config));
    check.at("instance", |check| {
        for (name, instance) in &config.instances {
            check.at(name, |check| check.instance(config, name, instance));
        }
        check.unique_addresses(config);
        check.unique_routers(config);
        check.unique_routes(config);
    });
    check.at("sync_group", |check| check.sync_groups(config));
    check.tracked(config);
    check.weights(config);
    check.virtual_servers(config);
    check.copies(config);
    check.shared(config);
    check.clouds(config);
    if config.global.dataplane == Dataplane::Nftables {
        check.nftables(config);
    }
    // A setting's own rule has the better message.
    if check.errors == 0 {
        check.texts(config);
    }
    check.findings
}

#[derive(Default)]
struct Check {
    syntax: Syntax,
    findings: Vec<Finding>,
    errors: usize,
    warnings: usize,
    patterns: memory::Patterns,
    path: Path,
}

impl Check {
    /// Picks the wording for the format of the file being validated.
    fn by_syntax<T>(&self, toml: T, keepalived: T) -> T {
        match self.syntax {
            Syntax::Toml => toml,
            Syntax::Keepalived => keepalived,
        }
    }

    fn at(&mut self, step: &str, inner: impl FnOnce(&mut Self)) {
        self.at_path(&[step], inner);
    }

    fn at_path(&mut self, path: &[&str], inner: impl FnOnce(&mut Self)) {
        let before = self.path.len();
        self.path.extend(path.iter().map(|step| (*step).to_owned()));
        inner(self);
        self.path.truncate(before);
    }

    /// Checks the optional setting `key`.
    fn if_set<T>(&mut self, key: &str, value: Option<T>, inner: impl FnOnce(&mut Self, T)) {
        if let Some(value) = value {
            self.at(key, |check| inner(check, value));
        }
    }

    /// Checks every item of the list `key`.
    fn each<L: IntoIterator>(&mut self, key: &str, list: L, inner: impl Fn(&mut Self, L::Item)) {
        for (index, item) in list.into_iter().enumerate() {
            self.at_path(&[key, &index.to_string()], |check| inner(check, item));
        }
    }

    fn report(&mut self, severity: Severity, message: String, hint: &str, cause: Option<Cause>) {
        let count = match severity {
            Severity::Error => &mut self.errors,
            Severity::Warning => &mut self.warnings,
        };
        *count += 1;
        if *count > MAX_DIAGNOSTICS + 1 {
            return;
        }
        let over = *count > MAX_DIAGNOSTICS;
        let message = if over { too_many_message(severity) } else { message };
        let hint = (!hint.is_empty() && !over).then(|| hint.to_owned());
        self.findings.push(Finding { severity, path: self.path.clone(), message, hint, cause });
    }

    fn error(&mut self, message: impl Into<String>, hint: &str) {
        self.report(Severity::Error, message.into(), hint, None);
    }

    fn warn(&mut self, message: impl Into<String>, hint: &str) {
        self.report(Severity::Warning, message.into(), hint, None);
    }

    fn clash(&mut self, first: &str, what: String, hint: &str) {
        let message = format!("{first} has {what} already");
        let cause = Cause::Clash { first: first.to_owned(), what };
        self.report(Severity::Error, message, hint, Some(cause));
    }

    fn error_at(&mut self, key: &str, message: impl Into<String>, hint: &str) {
        self.at(key, |check| check.error(message, hint));
    }

    fn warn_at(&mut self, key: &str, message: impl Into<String>, hint: &str) {
        self.at(key, |check| check.warn(message, hint));
    }

    /// Whether all counts are within their limits. If a section has too many items, the error
    /// points at its first item.
    fn limits(&mut self, config: &Config) -> bool {
        let first = |names: Option<&String>| names.cloned().unwrap_or_default();
        let vips: usize = config.instances.values().map(|instance| instance.vips().count()).sum();
        let of_instances = ("instance", first(config.instances.keys().next()));
        let scripts = ("script", first(config.scripts.keys().next()));
        let endpoints = ("endpoint", first(config.endpoints.keys().next()));
        let processes = ("process", first(config.processes.keys().next()));
        let files = ("file", first(config.files.keys().next()));
        let groups = ("virtual_server_group", first(config.groups.keys().next()));
        let sync_groups = ("sync_group", first(config.sync_groups.keys().next()));
        let peers = config.instances.values().map(|instance| instance.adverts.unicast_peer.len());
        let all = [
            (peers.max().unwrap_or(0), MAX_PEERS, "unicast peers in one instance", &of_instances),
            (config.instances.len(), MAX_INSTANCES, "instances", &of_instances),
            (vips, MAX_VIPS, "virtual addresses", &of_instances),
            (config.sync_groups.len(), MAX_INSTANCES, "sync groups", &sync_groups),
            (config.scripts.len(), MAX_TRACKED, "scripts", &scripts),
            (config.endpoints.len(), MAX_TRACKED, "endpoints", &endpoints),
            (config.processes.len(), MAX_TRACKED, "processes", &processes),
            (config.files.len(), MAX_DESTINATIONS, "files", &files),
            (config.groups.len(), MAX_SERVICES, "virtual server groups", &groups),
        ];
        for (count, limit, what, (section, name)) in all {
            if count > limit {
                self.at_path(&[section, name], |check| {
                    check.error(format!("too many {what}: {count}, the limit is {limit}"), "");
                });
            }
        }
        self.names(config);
        self.findings.is_empty()
    }

    fn printable(&mut self, name: &str) {
        if name.contains(char::is_control) {
            self.error(format!("the name {name:?} has a control character"), "remove it");
        }
    }

    /// Refuses names that are too long or contain a control character. Reports at most one name per
    /// section. A control character could forge lines in the notify FIFO and in `status`.
    fn names(&mut self, config: &Config) {
        fn bad<V>(all: &BTreeMap<String, V>) -> Option<&String> {
            all.keys().find(|name| name.len() > MAX_NAME || name.contains(char::is_control))
        }
        let sections = [
            ("instance", bad(&config.instances)),
            ("sync_group", bad(&config.sync_groups)),
            ("script", bad(&config.scripts)),
            ("endpoint", bad(&config.endpoints)),
            ("process", bad(&config.processes)),
            ("file", bad(&config.files)),
            ("virtual_server_group", bad(&config.groups)),
        ];
        for (section, name) in sections {
            let Some(name) = name else { continue };
            self.at_path(&[section, name], |check| {
                let length = name.len();
                if length > MAX_NAME {
                    check.error(
                        format!("the name is too long: {length} bytes, the limit is {MAX_NAME}"),
                        "",
                    );
                } else {
                    check.printable(name);
                }
            });
        }
    }
}
