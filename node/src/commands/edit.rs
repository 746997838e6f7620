//! `vs`, `rs add|set|rm`, `instance`, `script`, `endpoint` and `global`: each edit creates one
//! revision.

use std::collections::BTreeMap;
use std::time::Duration;

use anyhow::bail;
use leasehold_daemon::api::grpc::edit::{apply_edit, parse_edit, with_summary};
use leasehold_daemon::support::out;
use leasehold_model::{Config, RefusalCode};
use leasehold_node_config::edit::{Argument, Noun, list};
use leasehold_node_config::servers;
use leasehold_proto::control::{ApplyRequest, ApplyResponse, EditRequest, edit_request};
use tonic::Code;

use super::config;
use crate::args::edit_args::{EditArgs, Kind, exit_with_usage_error};
use crate::args::{Endpoint, Global, Instance, Safeguards, Script, Vs};
use crate::support::client::{CallError, Target, code_of, refusal_of};
use crate::support::keep_serving::{self, Try, as_preflight, refusal_of_command, try_first};

/// The maximum number of attempts when concurrent edits conflict. In each round, one of the writers
/// succeeds.
const TRIES: usize = 32;

/// How often a read of the configuration is retried while the leader is unavailable.
const READS: usize = 3;
const PAUSE: Duration = Duration::from_millis(250);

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
        dry_run: args.dry_run,
        allow_empty: args.allow_empty,
        ..EditRequest::default()
    };
    if let Err(why) = parse_edit(&request) {
        exit_with_usage_error(&K::NAME, why.message());
    }
    let Safeguards { keep_serving, confirm_within } = args.safeguards;
    let how = Try { dry_run: args.dry_run, keep_serving, refusal: refusal_of_command };
    let answer = if keep_serving || confirm_within.is_some() {
        let confirm_within_ms = keep_serving::deadline_ms(target, confirm_within)?;
        edit_locally(target, &request, |config, apply| {
            let apply = ApplyRequest { confirm_within_ms, ..apply };
            try_first(how, || config::submit(target, config, as_preflight(&apply)))?;
            config::submit(target, config, apply)
        })?
    } else {
        let preflight = EditRequest { dry_run: true, preflight: true, ..request.clone() };
        try_first(how, || send(target, &preflight))?;
        send(target, &request)?
    };
    for line in answer.warnings.iter().chain(&answer.effects) {
        out::note(line);
    }
    print_outcome(&answer, args.dry_run, args.json)?;
    keep_serving::note_deadline(confirm_within, &answer, args.dry_run);
    Ok(())
}

fn print_outcome(answer: &ApplyResponse, dry_run: bool, json: bool) -> anyhow::Result<()> {
    let message = outcome_message(dry_run, answer);
    if !json {
        return out::data(&message);
    }
    let ApplyResponse { revision, changed, warnings, effects, .. } = answer;
    let mut done = serde_json::json!({
        "message": message, "revision": revision, "changed": changed, "warnings": warnings,
        "dry_run": dry_run,
    });
    if !effects.is_empty() {
        done["effects"] = effects.clone().into();
    }
    out::data(&done.to_string())
}

fn send(target: &Target, request: &EditRequest) -> anyhow::Result<ApplyResponse> {
    let editing = target.revising(request.dry_run);
    let answer = match editing.ask(async |mut client| client.edit(request.clone()).await) {
        Err(error) if refusal_of(&error) == Some(RefusalCode::UnknownCall) => {
            return edit_locally(target, request, |config, apply| {
                config::submit(target, config, apply)
            });
        }
        answer => answer,
    };
    answer.map_err(print_all_but_last)
}

/// Fetches the configuration, edits it here, and gives the result to `submit`. This serves the
/// options that only `Apply` has, and leaders of earlier versions.
fn edit_locally(
    target: &Target,
    request: &EditRequest,
    submit: impl Fn(&Config, ApplyRequest) -> anyhow::Result<ApplyResponse>,
) -> anyhow::Result<ApplyResponse> {
    for _ in 0..TRIES {
        let (before, revision) = fetch_current(target)?;
        let edited = apply_edit(request, &before)
            .map_err(|status| print_all_but_last(CallError(status).into()))?;
        let request = ApplyRequest {
            if_revision: Some(revision),
            dry_run: request.dry_run,
            preflight: request.preflight,
            message: request.message.clone().unwrap_or_else(|| edited.done.clone()),
            // The edit above has already checked `--allow-empty`.
            allow_empty: true,
            ..ApplyRequest::default()
        };
        match submit(&edited.config, request) {
            Ok(answer) => return Ok(with_summary(answer, edited)),
            Err(error) if is_refused(&error) => {
                if fetch_current(target)?.1 == revision {
                    return Err(error);
                }
            }
            Err(error) => return Err(error),
        }
    }
    bail!(
        "other clients changed the configuration during all {TRIES} attempts: nothing was \
         changed; try again"
    )
}

/// Fetches the current configuration, and retries during a change of leader.
fn fetch_current(target: &Target) -> anyhow::Result<(Config, u64)> {
    for _ in 0..READS {
        match config::fetch_current(target) {
            Err(error) if code_of(&error) == Some(Code::Unavailable) => std::thread::sleep(PAUSE),
            other => return other,
        }
    }
    config::fetch_current(target)
}

fn outcome_message(dry_run: bool, answer: &ApplyResponse) -> String {
    let ApplyResponse { revision, changed, plan_text, summary: done, .. } = answer;
    match (dry_run, changed) {
        (true, true) => format!("{done}: this would replace revision {revision}\n{plan_text}"),
        (_, false) => format!("nothing changed: revision {revision} already has these settings"),
        (false, true) => format!("{done}: revision {revision} is now active"),
    }
}

/// Prints all lines of `error` but the last, and returns the last line as the command's error.
fn print_all_but_last(error: anyhow::Error) -> anyhow::Error {
    let text = error.to_string();
    let Some((others, last)) = text.rsplit_once('\n') else { return error };
    out::note(others);
    anyhow::anyhow!("{last}")
}

/// Whether the cluster definitely did not apply the change.
fn is_refused(error: &anyhow::Error) -> bool {
    matches!(code_of(error), Some(Code::FailedPrecondition | Code::Aborted))
}
