//! `vs`, `rs add|set|rm`, `instance`, `script`, `endpoint` and `global`: each edit creates one
//! revision.

use std::collections::BTreeMap;

use anyhow::bail;
use leasehold_daemon::api::grpc::edit::parse_edit;
use leasehold_daemon::support::out;
use leasehold_model::Config;
use leasehold_node_config::edit::{Argument, Noun, list};
use leasehold_node_config::redact::may_have_secrets;
use leasehold_node_config::{document, servers};
use leasehold_proto::control::{ApplyRequest, EditRequest, edit_request};

use super::config;
use crate::args::edit_args::{EditArgs, Kind, exit_with_usage_error, removes_instances};
use crate::args::{Endpoint, Global, Instance, Script, Vs};
use crate::support::change::{Change, OnOutage, Wording, repeat_on_conflict};
use crate::support::client::Target;
use crate::support::daemon_version::{advise_upgrade, older_daemon, require_current_daemon};
use crate::support::progress::with_replication_progress;

pub(crate) fn vs(target: &Target, command: &Vs) -> anyhow::Result<()> {
    match command {
        Vs::Add(args) => edit(target, args),
        Vs::Set(args) => edit(target, args),
        Vs::Rm(args) => edit(target, args),
        Vs::List { name, json } => {
            let (mut config, _) = config::fetch_current(target)?;
            if !name.is_empty() {
                let asked = name.join(" ");
                let server = servers::virtual_server_named(&config, &asked)?.clone();
                config.virtual_servers = vec![server].into();
            }
            print_list(&config, Noun::VirtualServer, json.then_some(&config.virtual_servers))
        }
    }
}

pub(crate) fn instance(target: &Target, command: &Instance) -> anyhow::Result<()> {
    match command {
        Instance::Add(args) => edit(target, args),
        Instance::Set(args) => edit(target, args),
        Instance::Rm(args) => edit(target, args),
        Instance::List { name, json } => {
            let (mut config, _) = config::fetch_current(target)?;
            keep_only(&mut config.instances, "instance", name.as_ref())?;
            print_list(&config, Noun::Instance, json.then_some(&config.instances))
        }
    }
}

pub(crate) fn script(target: &Target, command: &Script) -> anyhow::Result<()> {
    match command {
        Script::Add(args) => edit(target, args),
        Script::Set(args) => edit(target, args),
        Script::Rm(args) => edit(target, args),
        Script::List { name, json } => {
            let (mut config, _) = config::fetch_current(target)?;
            keep_only(&mut config.scripts, "script", name.as_ref())?;
            print_list(&config, Noun::Script, json.then_some(&config.scripts))
        }
    }
}

pub(crate) fn endpoint(target: &Target, command: &Endpoint) -> anyhow::Result<()> {
    match command {
        Endpoint::Add(args) => edit(target, args),
        Endpoint::Set(args) => edit(target, args),
        Endpoint::Rm(args) => edit(target, args),
        Endpoint::List { name, json } => {
            let (mut config, _) = config::fetch_current(target)?;
            keep_only(&mut config.endpoints, "endpoint", name.as_ref())?;
            print_list(&config, Noun::Endpoint, json.then_some(&config.endpoints))
        }
    }
}

/// Narrows a list to the item `name`, if a name is given.
fn keep_only<T>(
    all: &mut BTreeMap<String, T>,
    noun: &str,
    name: Option<&String>,
) -> anyhow::Result<()> {
    let Some(name) = name else { return Ok(()) };
    if !all.contains_key(name) {
        let known = Vec::from_iter(all.keys().map(String::as_str)).join(", ");
        bail!(
            "no {noun} is called {name}; configured: {}",
            if all.is_empty() { "none" } else { &known }
        );
    }
    all.retain(|key, _| key == name);
    Ok(())
}

pub(crate) fn global(target: &Target, command: &Global) -> anyhow::Result<()> {
    match command {
        Global::Set(args) => edit(target, args),
        Global::List { json } => {
            let (config, _) = config::fetch_current(target)?;
            print_list(&config, Noun::Global, json.then_some(&config.global))
        }
    }
}

fn print_list(
    config: &Config,
    noun: Noun,
    json: Option<impl serde::Serialize>,
) -> anyhow::Result<()> {
    out::keep_private(|| may_have_secrets(&document::to_toml(config)))?;
    if let Some(json) = json {
        return out::data(&serde_json::to_string(&json)?);
    }
    let lines: Vec<String> = list(config, noun).iter().map(|item| item.to_text()).collect();
    if lines.is_empty() {
        out::note("none configured");
        return Ok(());
    }
    out::data(&lines.join("\n"))
}

/// Applies one edit to the current configuration. Concurrent changes by other clients are kept.
pub(crate) fn edit<K: Kind>(target: &Target, args: &EditArgs<K>) -> anyhow::Result<()> {
    let word = |word| match word {
        Argument::Flag { long, value } => edit_request::Word { option: Some(long), value },
        Argument::Plain(text) => edit_request::Word { option: None, value: Some(text) },
    };
    let request = EditRequest {
        command: K::NAME.join(" "),
        words: args.words.iter().cloned().map(word).collect(),
        message: args.message.clone(),
        allow_empty: args.allow_empty,
        ..EditRequest::default()
    };
    if let Err(why) = parse_edit(&request) {
        exit_with_usage_error(&K::NAME, why.message());
    }
    let mut change = Change::new(args.dry_run, args.json, args.safeguards);
    // The virtual servers of a removed instance stay configured, but their outage is no slip.
    if removes_instances::<K>() && change.on_outage == OnOutage::Ask && change.operator().is_none()
    {
        change.on_outage = OnOutage::Force;
    }
    if let Some(safeguard) = safeguard_of(&change) {
        require_current_daemon(target, safeguard)?;
    }
    let send = |options: ApplyRequest| {
        let ApplyRequest {
            dry_run, preflight, keep_serving, if_revision, confirm_within_ms, ..
        } = options;
        let request = EditRequest {
            dry_run,
            preflight,
            keep_serving,
            if_revision,
            confirm_within_ms,
            ..request.clone()
        };
        target.with_long_timeout().revising(dry_run).ask(async |mut client| {
            with_replication_progress(client.clone(), client.edit(request)).await
        })
    };
    // Only a change that was tried for a question can conflict.
    let answer = repeat_on_conflict(|| change.make(send));
    let answer = answer.map_err(|error| advise_upgrade(error, || older_daemon(target)));
    change.print(&answer.map_err(print_all_but_last)?, &Wording::Command)
}

/// What an older daemon would ignore. It binds no edit to the revision that was tried, so two edits
/// could each pass, and together cause an outage.
fn safeguard_of(change: &Change<'_>) -> Option<&'static str> {
    if change.confirm_within.is_some() {
        return Some("--confirm-within");
    }
    (change.on_outage != OnOutage::Force).then_some("an editing command without --force")
}

/// Prints all lines of `error` but the last, and returns the last line as the command's error.
fn print_all_but_last(error: anyhow::Error) -> anyhow::Error {
    let text = error.to_string();
    let Some((others, last)) = text.rsplit_once('\n') else { return error };
    out::note(others);
    anyhow::anyhow!("{last}")
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    #[test]
    fn only_a_forced_edit_without_a_deadline_goes_through_an_older_daemon() {
        let with = |on_outage| Change { on_outage, ..Change::default() };
        assert!(safeguard_of(&with(OnOutage::Ask)).is_some());
        assert!(safeguard_of(&with(OnOutage::Refuse)).is_some());
        assert_eq!(safeguard_of(&with(OnOutage::Force)), None);
        let confirm_within = Some(Duration::from_secs(60));
        let unconfirmed = Change { confirm_within, ..with(OnOutage::Force) };
        assert_eq!(safeguard_of(&unconfirmed), Some("--confirm-within"));
    }
}
