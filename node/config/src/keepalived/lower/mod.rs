//! Interprets the statements of one director's file as typed values with their positions.
//!
//! Most modules here read one kind of block. `statement` and `value` have shared helpers.
//! `unsupported` warns about the keywords that no module reads.

mod auth_hmac;
mod bfd;
mod check;
mod check_http;
mod check_kinds;
mod global;
mod instance;
mod notify;
mod real_server;
mod reverse;
mod routes;
mod script;
mod server_draft;
mod server_group;
mod statement;
mod sync_group;
mod track;
mod unsupported;
mod value;
mod vip;
mod virtual_server;

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, Ipv4Addr};

use leasehold_model::{
    Global, LvsTimeouts, TrackFile, TrackProcess, TrackScript, VirtualServerGroup, Weight,
};

use crate::document::canonical;
use crate::document::tracks::Tracked;
use crate::keepalived::keywords::{self, Block};
use crate::keepalived::report::{At, Pos, Report};
use crate::keepalived::syntax::{Statement, Word};
use notify::SmtpAlerts;

pub(super) use bfd::directors;
pub(super) use global::LoweredSyncDaemon;
pub(super) use instance::Router;
pub(super) use sync_group::LoweredSyncGroup;
pub(super) use virtual_server::LoweredServer;

/// The contents of one director's keepalived.conf.
#[derive(Debug, Default)]
pub(super) struct NodeFile {
    /// The position of `global_defs`, or else of the first statement. Messages about absent
    /// settings point here.
    pub(super) at: Pos,
    /// The VRRP and alert settings of `global_defs`.
    pub(super) global: Global,
    pub(super) places: Positions,
    /// The default of `v3_checksum_as_v2` for instances.
    pub(super) checksum_as_v2: bool,
    /// The default of `notify_priority_changes` for instances and sync groups.
    pub(super) priority_changes: Option<bool>,
    /// The first script that names no user.
    pub(super) script_without_user: Option<Pos>,
    /// The first script that may depend on its environment.
    pub(super) first_script: Option<Pos>,
    /// The first script that `notify_timeout_ms` applies to.
    pub(super) first_notify_script: Option<Pos>,
    /// Whether `enable_script_security` is set. keepalived then never falls back to root.
    pub(super) script_security: bool,
    /// The default of `strict_mode` for instances.
    strict: bool,
    smtp_alerts: SmtpAlerts,
    /// The default of `log_all_failures` for health checks.
    pub(super) log_all_failures: bool,
    pub(super) sync_groups: Vec<Named<LoweredSyncGroup>>,
    pub(super) scripts: Vec<Named<TrackScript>>,
    pub(super) processes: Vec<Named<TrackProcess>>,
    pub(super) files: Vec<Named<TrackFile>>,
    pub(super) router_id: Option<At<String>>,
    pub(super) mcast_group4: Option<At<Ipv4Addr>>,
    pub(super) sync: Option<At<LoweredSyncDaemon>>,
    pub(super) timeouts: Option<At<LvsTimeouts>>,
    pub(super) routers: Vec<Router>,
    pub(super) groups: Vec<Named<VirtualServerGroup>>,
    pub(super) servers: Vec<LoweredServer>,
}

/// A named top-level block in one file. Blocks of the same name are merged across the files.
#[derive(Debug)]
pub(super) struct Named<T> {
    pub(super) name: String,
    pub(super) at: Pos,
    pub(super) value: T,
    pub(super) places: Positions,
    /// The block has an error, so its value is incomplete.
    pub(super) broken: bool,
}

/// Where a block's settings were written, by TOML key. An item of a list or table has a dotted
/// key, such as `virtual_routes.0`.
#[derive(Debug, Default)]
pub(super) struct Positions(pub(super) Vec<(String, Pos)>);

impl Positions {
    /// The first line that sets `key`.
    pub(super) fn find(&self, key: &str) -> Option<Pos> {
        self.0.iter().find(|(name, _)| name == key).map(|(_, at)| *at)
    }

    fn add(&mut self, key: impl Into<String>, at: Pos) {
        self.0.push((key.into(), at));
    }

    fn record(&mut self, line: &Statement) {
        self.add(keywords::toml_key(line.name()), line.keyword.at);
    }
}

/// Interprets one file. `directors` are the director addresses found in all files of this import.
pub(super) fn lower(
    mut statements: Vec<Statement>,
    directors: &BTreeSet<IpAddr>,
    report: &mut Report,
) -> NodeFile {
    let mut lower = Lower {
        report,
        weights: BTreeMap::new(),
        unreversed: BTreeSet::new(),
        scripts_below: BTreeSet::new(),
        without_user: None,
        first_script: None,
        first_notify_script: None,
    };
    let mut file = NodeFile {
        at: statements.first().map(|first| first.keyword.at).unwrap_or_default(),
        ..NodeFile::default()
    };
    lower.rewrite_bfd(&mut statements, directors);
    let statements = statements.as_slice();
    lower.warn_unsupported(Block::Root, statements);
    for statement in statements.iter().filter(|statement| statement.name() == "global_defs") {
        if let Some(block) = lower.block(statement) {
            file.at = statement.keyword.at;
            lower.global(block, &mut file);
        }
    }
    lower.tracked(statements, &mut file);
    lower.routers(statements, &mut file);
    file.sync_groups = lower.named(statements, &["vrrp_sync_group"], Lower::sync_group);
    lower.inherit_priority_changes(&mut file);
    lower.resolve_shared_fifos(&mut file);
    lower.warn_of_group_weights(&file);
    canonical::global(&mut file.global);
    file.groups = lower.named(statements, &["virtual_server_group"], Lower::server_group);
    lower.servers(statements, &mut file);
    reverse::move_to_trackers(&lower.unreversed, &mut file);
    file.script_without_user = lower.without_user;
    (file.first_script, file.first_notify_script) = (lower.first_script, lower.first_notify_script);
    file
}

struct Lower<'a> {
    report: &'a mut Report,
    /// The weight in the definition of each tracked script, process and file.
    weights: BTreeMap<(Tracked, String), Weight>,
    /// The definitions that have `reverse`, but are tracked with `noreverse` in some `track_*`
    /// line.
    unreversed: BTreeSet<(Tracked, String)>,
    /// The scripts that are defined below the instance being read.
    scripts_below: BTreeSet<String>,
    /// The first script that names no user.
    without_user: Option<Pos>,
    first_script: Option<Pos>,
    first_notify_script: Option<Pos>,
}

impl Lower<'_> {
    fn tracked(&mut self, statements: &[Statement], file: &mut NodeFile) {
        file.scripts = self.named(statements, &["vrrp_script"], Self::track_script);
        file.processes = self.named(statements, &["vrrp_track_process"], Self::track_process);
        let names = ["track_file", "vrrp_track_file"];
        file.files = self.named(statements, &names, Self::track_file);
        let scripts =
            file.scripts.iter().map(|script| (Tracked::Script, &script.name, script.value.weight));
        let processes = file
            .processes
            .iter()
            .map(|process| (Tracked::Process, &process.name, process.value.weight));
        let files =
            file.files.iter().map(|tracked| (Tracked::File, &tracked.name, tracked.value.weight));
        for (kind, name, weight) in scripts.chain(processes).chain(files) {
            self.weights.insert((kind, name.clone()), weight);
        }
    }

    fn routers(&mut self, statements: &[Statement], file: &mut NodeFile) {
        let mut firsts: BTreeMap<String, Pos> = BTreeMap::new();
        self.scripts_below = file.scripts.iter().map(|script| script.name.clone()).collect();
        for statement in statements {
            if let ("vrrp_script", [name, ..]) = (statement.name(), statement.arguments.as_slice())
            {
                self.scripts_below.remove(&name.text);
            } else if statement.name() == "vrrp_instance"
                && let Some(router) = self.router(statement, file)
                && !self.is_redefined(statement, &router.name, router.at, &firsts)
            {
                firsts.insert(router.name.clone(), router.at);
                self.instance_sync_daemon(&router, file);
                file.routers.push(router);
            }
        }
    }

    /// Reads every top-level `KEYWORD NAME { ... }` whose keyword is in `keywords`. `read` gets the
    /// block's name and lines. If `read` returns `None`, the block is ignored.
    fn named<T>(
        &mut self,
        statements: &[Statement],
        keywords: &[&str],
        read: impl Fn(&mut Self, &Word, &[Statement], &mut Positions) -> Option<T>,
    ) -> Vec<Named<T>> {
        let mut all: Vec<Named<T>> = Vec::new();
        let mut firsts: BTreeMap<String, Pos> = BTreeMap::new();
        for statement in statements.iter().filter(|statement| keywords.contains(&statement.name()))
        {
            let Some(name) = self.block_name(statement) else { continue };
            let Some(lines) = self.block(statement) else { continue };
            if firsts.contains_key(&name.text) && statement.name() != "vrrp_sync_group" {
                self.warn_repeated(
                    statement,
                    &format!("{} {}", statement.name(), name.text),
                    "first",
                );
                continue;
            }
            let mut places = Positions::default();
            let errors = self.report.errors;
            let value = read(self, name, lines, &mut places);
            let broken = self.report.errors > errors;
            if !self.is_redefined(statement, &name.text, name.at, &firsts)
                && let Some(value) = value
            {
                firsts.insert(name.text.clone(), name.at);
                all.push(Named { name: name.text.clone(), at: name.at, value, places, broken });
            }
        }
        all
    }

    /// Whether `name` is among the earlier definitions `firsts`; reports an error if so.
    fn is_redefined(
        &mut self,
        statement: &Statement,
        name: &str,
        at: Pos,
        firsts: &BTreeMap<String, Pos>,
    ) -> bool {
        let Some(first) = firsts.get(name) else { return false };
        let first = self.report.place(*first);
        let message = format!("{} {name} is already defined at {first}", statement.name());
        self.report.error(at, message, "rename one of them; names must be unique");
        true
    }
}
