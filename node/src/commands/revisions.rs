//! `history`, `confirm` and `rollback`: commands for earlier revisions of the configuration.

use std::io::IsTerminal;

use anyhow::bail;
use clap::Args;
use leasehold_daemon::support::out;
use leasehold_daemon::support::utc::utc;
use leasehold_model::phrases::is_rollback;
use leasehold_proto::control::watch_response::What;
use leasehold_proto::control::{
    self, ApplyRequest, Changed, ConfirmRequest, HistoryRequest, RollbackRequest, WatchRequest,
    changed,
};
use serde_json::{Value, json};

use super::cluster_file;
use super::members::request_change;
use super::show::align;
use crate::args::{Output, Safeguards};
use crate::support::change::{Change, OnOutage, Wording};
use crate::support::client::Target;
use crate::support::daemon_version::{older_daemon, require_current_daemon};
use crate::support::progress::with_replication_progress;
use crate::support::question::ask_yes;

#[derive(Debug, Args)]
pub(crate) struct History {
    /// Print JSON.
    #[arg(long)]
    json: bool,
    /// List only the latest N revisions.
    #[arg(long, value_name = "N", conflicts_with = "follow",
          value_parser = clap::value_parser!(u32).range(1..))]
    limit: Option<u32>,
    /// Read this member's copy, which may be out of date. Works without a quorum.
    #[arg(long, conflicts_with = "follow")]
    local: bool,
    /// List the revisions oldest first, and keep printing new revisions as they arrive.
    #[arg(long)]
    follow: bool,
    /// With --follow: begin after this revision.
    #[arg(long, value_name = "N", default_value = "0", requires = "follow")]
    from: u64,
}

#[derive(Debug, Args)]
pub(crate) struct Rollback {
    /// The revision to return to, as `history` lists it. On a terminal or with --if-revision, the
    /// default is the previous revision.
    revision: Option<u64>,
    /// The reason for the rollback, at most 1024 bytes. The default is "rollback to revision N".
    #[arg(short, long, value_name = "TEXT", default_value = "", hide_default_value = true)]
    message: String,
    /// Validate the rollback and show what would happen, but change nothing.
    #[arg(long)]
    dry_run: bool,
    /// Roll back only if the current revision is N.
    #[arg(long, value_name = "N")]
    if_revision: Option<u64>,
    /// Accept a revision without instances, which removes every VIP.
    #[arg(long)]
    allow_empty: bool,
    #[command(flatten)]
    safeguards: Safeguards,
    /// Print JSON.
    #[arg(long)]
    json: bool,
}

pub(crate) fn history(target: &Target, args: &History) -> anyhow::Result<()> {
    if args.follow {
        return follow(target, args);
    }
    let request = HistoryRequest { local: args.local, limit: args.limit.unwrap_or(0) };
    let answer = target.ask(async |mut client| client.history(request).await)?;
    if args.json {
        let mut revisions: Vec<Value> = answer.revisions.iter().map(revision_json).collect();
        for (nth, revision) in revisions.iter_mut().enumerate() {
            revision["in_force"] = json!(nth == 0);
        }
        return out::data(&json!({"revisions": revisions, "dropped": answer.dropped}).to_string());
    }
    let mut rows = vec![["REVISION", "TIME", "AUTHOR", "MESSAGE"].map(str::to_owned)];
    rows.extend(answer.revisions.iter().map(row));
    out::data(&align(&rows))?;
    if args.limit.is_none() && answer.dropped > 0 {
        out::note(&format!("revisions up to {} are no longer stored", answer.dropped));
    }
    Ok(())
}

fn follow(target: &Target, args: &History) -> anyhow::Result<()> {
    let request = WatchRequest { from_revision: args.from };
    let printed = target.call(async |mut client| {
        let mut events = client.watch(request).await?.into_inner();
        while let Some(event) = events.message().await? {
            let line = match event.what {
                Some(What::Dropped(to)) if args.json => json!({"dropped": to}).to_string(),
                Some(What::Dropped(to)) => format!("revisions up to {to} are no longer stored"),
                Some(What::Revision(revision)) if args.json => {
                    let mut object = revision_json(&revision);
                    object["changed"] = event.changed.as_ref().map_or(Value::Null, items);
                    object.to_string()
                }
                Some(What::Revision(revision)) => {
                    let changed = event.changed.as_ref().map(summary);
                    let [number, time, author, message] = row(&revision);
                    let changed = changed.map_or_else(String::new, |text| format!("  [{text}]"));
                    format!("{number}  {time}  {author}{changed}  {message}").trim_end().to_owned()
                }
                // An unknown kind of message, from a newer daemon.
                None => continue,
            };
            if let Err(error) = out::data(&line) {
                return Ok(Err(error));
            }
        }
        Ok(Ok(()))
    })?;
    printed?;
    bail!(
        "the member closed the connection; to continue, run this command on another member with \
         --from N, where N is the last revision printed"
    )
}

pub(crate) fn confirm(
    target: &Target,
    revision: Option<u64>,
    output: Output,
) -> anyhow::Result<()> {
    let request = ConfirmRequest { revision };
    request_change(target, "confirming", output, async |mut client| client.confirm(request).await)
}

pub(crate) fn rollback(target: &Target, args: &Rollback) -> anyhow::Result<()> {
    let Rollback { dry_run, allow_empty, .. } = *args;
    let (revision, if_revision) = match args.revision {
        Some(revision) => (revision, args.if_revision),
        // In a script, a missing number is more likely an empty variable.
        None if !dry_run && args.if_revision.is_none() && !std::io::stdin().is_terminal() => {
            bail!("rollback needs a revision or --if-revision when it is not run from a terminal")
        }
        None => {
            let request = HistoryRequest { local: false, limit: 2 };
            let history = target.ask(async |mut client| client.history(request).await)?;
            let (current, previous) = current_and_previous(&history.revisions)?;
            if args.if_revision.is_none() && !dry_run && is_rollback(&history.revisions[0].message)
            {
                ask_yes(&format!(
                    "Revision {current} is itself a rollback, so this would bring revision {previous} \
                     back; `leasehold history` lists the earlier ones.\nGo on?"
                ))?;
            }
            if !dry_run && !args.json {
                out::note(&format!("rolling back from revision {current} to revision {previous}"));
            }
            // Require the current revision, so that this rollback cannot also undo a concurrent
            // change.
            (previous, args.if_revision.or(Some(current)))
        }
    };
    let change =
        Change { if_revision, is_repair: true, ..Change::new(dry_run, args.json, args.safeguards) };
    if change.confirm_within.is_some() {
        require_current_daemon(target, "--confirm-within")?;
    }
    let send = |options| {
        let ApplyRequest {
            dry_run, preflight, keep_serving, if_revision, confirm_within_ms, ..
        } = options;
        let request = RollbackRequest {
            revision,
            message: args.message.clone(),
            allow_empty,
            dry_run,
            preflight,
            keep_serving,
            if_revision,
            confirm_within_ms,
            ..RollbackRequest::default()
        };
        target.with_long_timeout().revising(dry_run).ask(async |mut client| {
            with_replication_progress(client.clone(), client.rollback(request)).await
        })
    };
    // An older daemon would ignore `keep_serving`, but does bind a rollback to the tried revision.
    let answer = match change.on_outage != OnOutage::Force && older_daemon(target)?.is_some() {
        true => change.make_after_try(&send)?,
        false => change.make(send)?,
    };
    let is_noted = answer.changed && !dry_run && !args.json;
    let note = is_noted.then(|| cluster_file::note_on_rollback(target)).flatten();
    change.print(&answer, &Wording::Rollback(revision, note))
}

/// The numbers of the first two revisions of `history`, which is ordered newest first.
fn current_and_previous(history: &[control::Revision]) -> anyhow::Result<(u64, u64)> {
    match history {
        [current, previous, ..] => Ok((current.number, previous.number)),
        [current] => bail!("can't roll back: no revision before {} is stored", current.number),
        [] => bail!("can't roll back: no configuration has been applied yet"),
    }
}

fn revision_json(revision: &control::Revision) -> Value {
    json!({
        "revision": revision.number, "author": revision.author, "at_unix_ms": revision.at_unix_ms,
        "at": utc(revision.at_unix_ms), "message": revision.message, "bytes": revision.bytes,
    })
}

/// A revision as a table row, with only the first line of its message.
pub(super) fn row(revision: &control::Revision) -> [String; 4] {
    let author = if revision.author.is_empty() { "-" } else { &revision.author };
    let message = revision.message.lines().next().unwrap_or_default();
    [revision.number.to_string(), utc(revision.at_unix_ms), author.to_owned(), message.to_owned()]
}

fn items(changed: &Changed) -> Value {
    let all = changed.items.iter();
    all.map(|item| json!({"kind": item.kind, "name": item.name, "what": word_and_sign(item).0}))
        .collect()
}

/// Lists the first few changed items, followed by the number of the remaining items.
fn summary(changed: &Changed) -> String {
    const NAMED: usize = 4;
    let named = changed.items.iter().take(NAMED).map(|item| {
        let named =
            format!("{}{} {}", word_and_sign(item).1, item.kind.replace('_', " "), item.name);
        named.trim_end().to_owned()
    });
    let mut named: Vec<String> = named.collect();
    if changed.items.len() > NAMED {
        named.push(format!("and {} more", changed.items.len() - NAMED));
    }
    named.join(", ")
}

fn word_and_sign(item: &changed::Item) -> (&'static str, char) {
    match item.what() {
        changed::What::Added => ("added", '+'),
        changed::What::Removed => ("removed", '-'),
        changed::What::Changed => ("changed", '~'),
        changed::What::Unspecified => ("unknown", '?'),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn revision(number: u64, message: &str) -> control::Revision {
        let (author, message) = ("uid 0 (root)".to_owned(), message.to_owned());
        control::Revision { number, author, at_unix_ms: 1_795_271_101_000, message, bytes: 9 }
    }

    #[test]
    fn a_summary_names_only_the_first_changes() {
        let item = |nth: usize| changed::Item {
            kind: "virtual_server".to_owned(),
            name: nth.to_string(),
            what: changed::What::Changed.into(),
        };
        let of = |count| summary(&Changed { items: (0..count).map(item).collect() });
        assert_eq!(of(1), "~virtual server 0");
        assert!(of(9).ends_with("~virtual server 3, and 5 more"), "{}", of(9));
        let global = changed::Item { kind: "global".to_owned(), ..item(0) };
        let global = changed::Item { name: String::new(), ..global };
        assert_eq!(summary(&Changed { items: vec![global] }), "~global");
    }

    #[test]
    fn a_rollback_without_a_number_needs_a_previous_revision() {
        let history = [revision(17, ""), revision(9, "")];
        assert_eq!(current_and_previous(&history).unwrap(), (17, 9));
        let error = current_and_previous(&history[..1]).unwrap_err().to_string();
        assert_eq!(error, "can't roll back: no revision before 17 is stored");
        assert!(current_and_previous(&[]).is_err());
    }
}
