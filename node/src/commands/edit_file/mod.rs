//! `leasehold edit`: changes the configuration in an editor.
//!
//! As with visudo, the editor opens a [`draft`], and the cluster file is replaced only when the cluster
//! has accepted that. Before the editor opens and after it ends, [`update`] merges what others have
//! changed into the draft. The change is conditional on the revision of that merge.

mod draft;
mod editor;
mod update;

use std::env;
use std::path::{Path, PathBuf};

use anyhow::{Context, anyhow, bail, ensure};
use leasehold_daemon::api::grpc::refusal_with;
use leasehold_daemon::member::cluster_file::read_text;
use leasehold_daemon::support::out;
use leasehold_node_config::redact::{HIDDEN, Redactor};
use leasehold_proto::control::{ApplyRequest, ApplyResponse, ReloadRequest};
use leasehold_raft::identity::Directory;
use tonic::Code;

use self::draft::Draft;
use self::editor::Editor;
use self::update::{Base, Snapshot, Version};
use super::{cluster_file, config, revisions, show};
use crate::args::{EditFile, Reload};
use crate::support::client::{Target, code_of};
use crate::support::keep_serving;

/// How often a change is merged and tried again because another change came first.
const RETRIES: usize = 4;

/// What the output calls the change.
const SUBJECT: &str = "the edit";

pub(crate) fn edit(target: &Target, args: &EditFile) -> anyhow::Result<()> {
    let status = show::fetch_membership_text(target)?;
    let text_at = |pointer| show::part(&status, pointer).map(|it| it.as_str().map(str::to_owned));
    let cluster = text_at("/cluster/id")?;
    let name = text_at("/node/name")?.unwrap_or_default();
    let folder = match target.is_remote() {
        true => remote_drafts()?.join(cluster.unwrap_or_default().replace(['/', '.'], "_")),
        false => target.data_dir().join(Directory::DRAFT),
    };
    if args.discard {
        return discard(Draft::lock(folder)?, args.reload.output.json);
    }
    let members = show::part(&status, show::NODES)?;
    let own = members.as_array().into_iter().flatten().find(|member| member["name"] == name);
    ensure!(
        own.is_none_or(|member| member["role"] != "witness"),
        "{name} is a witness, which applies nothing; edit on a director"
    );
    let editor = Editor::find()?;
    let draft = Draft::lock(folder)?;
    let session = Session { target, args: &args.reload, is_forced: args.force, name, draft };
    let result = session.run(&editor);
    session.end(result)
}

/// With `--connect`, drafts are in the user's own directory for state.
fn remote_drafts() -> anyhow::Result<PathBuf> {
    let named = env::var_os("XDG_STATE_HOME").map(PathBuf::from).filter(|path| path.is_absolute());
    let state = named.or_else(|| Some(env::home_dir()?.join(".local/state")));
    Ok(state.context("there is no place for a draft; set HOME")?.join("leasehold/drafts"))
}

fn discard(draft: Draft, json: bool) -> anyhow::Result<()> {
    let exists = draft.path().exists();
    draft.remove()?;
    out::done(
        if exists { "the draft is deleted" } else { "nothing changed: there is no draft" },
        exists,
        json,
    )
}

struct Session<'a> {
    target: &'a Target,
    args: &'a Reload,
    is_forced: bool,
    /// The member that the command talks to.
    name: String,
    draft: Draft,
}

impl Session<'_> {
    fn run(&self, editor: &Editor) -> anyhow::Result<()> {
        let (snapshot, _) = self.snapshot()?;
        if !self.has_edit() || !self.draft.path().exists() {
            self.require_no_unsaved_work()?;
            let (text, base) = snapshot.begin()?;
            // A text never exists without its base.
            self.draft.set_base(&base)?;
            self.draft.set_text(&text)?;
        } else {
            // A script would apply, without a question, what somebody has declined or abandoned.
            ensure!(
                keep_serving::can_ask() || !self.draft.is_interactive(),
                "somebody has left an edit unfinished, and only a terminal resumes it; nothing was changed"
            );
            out::note("resuming an unfinished edit; `leasehold edit --discard` would delete it");
        }
        self.draft.set_interactive(keep_serving::can_ask())?;
        match self.require_no_unsaved_work() {
            Ok(()) => drop(self.rebase(&snapshot)?),
            Err(error) => out::note(&error.to_string()),
        }
        loop {
            let before = self.draft.text()?;
            let edited = editor.open(&self.draft.path(), self.args.output.json);
            let after = if self.draft.path().exists() { self.draft.text()? } else { String::new() };
            if after.trim().is_empty() && after != before {
                self.draft.set_text(&before)?;
                bail!("the editor left an empty file, so nothing was changed");
            }
            edited?;
            self.require_no_unsaved_work().context("nothing was changed")?;
            match self.submit() {
                Err(error)
                    if keep_serving::can_ask() && after != before && !error.is::<Final>() =>
                {
                    out::fail(&error);
                    keep_serving::ask_yes("Edit it again?")?;
                }
                result => return result,
            }
        }
    }

    /// Work that is recovered from an editor's files has the draft's base. On a later base, it would
    /// undo what came since. So nothing is begun, merged or submitted while such files exist.
    fn require_no_unsaved_work(&self) -> anyhow::Result<()> {
        let files = self.draft.unsaved_work();
        let names = Vec::from_iter(files.iter().map(|path| path.display().to_string()));
        ensure!(
            names.is_empty(),
            "an editor has left work in {}; recover what you need, and delete that",
            names.join(" and ")
        );
        Ok(())
    }

    /// Keeps the draft if it has anything that is neither applied nor in the cluster file.
    fn end(self, result: anyhow::Result<()>) -> anyhow::Result<()> {
        let is_applied = result.is_ok() && !self.args.dry_run;
        if is_applied || !self.has_edit() {
            return result.and(self.draft.remove());
        }
        out::note(&format!(
            "your edit is kept in {}; `leasehold edit` resumes it, and `leasehold edit --discard` \
             deletes it",
            self.draft.path().display()
        ));
        result
    }

    fn has_edit(&self) -> bool {
        let is_changed = self.draft.path().exists() && !self.is_untouched();
        is_changed || !self.draft.unsaved_work().is_empty()
    }

    fn is_untouched(&self) -> bool {
        let both = self.draft.text().ok().zip(self.draft.base().ok());
        both.is_some_and(|(text, base)| base.is_origin_of(&text))
    }

    /// Also returns the path of this host's file, if it has any.
    fn snapshot(&self) -> anyhow::Result<(Snapshot, Option<PathBuf>)> {
        let export = config::fetch(self.target, false, None)?;
        // This brings the record of the last match up to date.
        let path = PathBuf::from(cluster_file::compare(self.target, export.revision)?);
        let path = (!self.target.is_remote() && path.try_exists().unwrap_or(true)).then_some(path);
        let file = path.as_deref().map(read_text).transpose()?;
        let record = path.as_ref().and_then(|_| Directory::read_last_match(self.target.data_dir()));
        let last_match =
            record.and_then(|json| serde_json::from_str(&json).ok()).unwrap_or_default();
        let running =
            Version::parse(Path::new("the export"), &(export.cluster_section + &export.toml))?;
        Ok((Snapshot { revision: export.revision, running, file, last_match }, path))
    }

    fn rebase(&self, snapshot: &Snapshot) -> anyhow::Result<(String, Base)> {
        let before = self.draft.text()?;
        let (text, base) = snapshot.rebase(&before, &self.draft.base()?)?;
        // If the base were written first, a crash would leave a draft that undoes those changes.
        if text != before {
            self.draft.set_text(&text)?;
            out::note(&format!(
                "merged what has changed meanwhile, up to revision {}",
                snapshot.revision
            ));
        }
        self.draft.set_base(&base)?;
        Ok((text, base))
    }

    fn submit(&self) -> anyhow::Result<()> {
        // This shows every mistake with its line.
        config::read_for_diff(&self.draft.path())?;
        for _ in 0..RETRIES {
            match self.try_submit() {
                Err(error) if code_of(&error) == Some(Code::Aborted) => {}
                result => return result,
            }
        }
        self.try_submit()
    }

    fn try_submit(&self) -> anyhow::Result<()> {
        let Reload { dry_run, confirm_within, output, .. } = *self.args;
        let (snapshot, path) = self.snapshot()?;
        let (text, base) = self.rebase(&snapshot)?;
        let edited = self.check(&text, &snapshot)?;
        let mut answer = self.apply(&edited, &snapshot)?;
        if let Some((path, old)) = path.as_ref().zip(snapshot.file.as_ref()).filter(|_| !dry_run) {
            write_file(path, old, &text, !base.is_file).map_err(|error| {
                Final(anyhow!("revision {} is active, but {error:#}", answer.revision))
            })?;
            self.reload_file(&mut answer);
        }
        if !answer.changed
            && path.is_some()
            && snapshot.file.as_ref() != Some(&text)
            && !dry_run
            && !output.json
        {
            answer.warnings.iter().for_each(|warning| out::note(warning));
            return out::data(&format!("the file is saved; revision {} stays", answer.revision));
        }
        revisions::print_applied(&answer, SUBJECT, dry_run, output.json)?;
        keep_serving::note_deadline(confirm_within, &answer, dry_run);
        Ok(())
    }

    fn check(&self, text: &str, snapshot: &Snapshot) -> anyhow::Result<Version> {
        let conflicts = update::conflicts(text);
        ensure!(
            conflicts.is_empty(),
            "the edit conflicts with another change in {}, so nothing was changed; in `leasehold \
             edit`, resolve each line that begins with \"# CONFLICT\"",
            conflicts.join(", ")
        );
        let edited = Version::parse(&self.draft.path(), text)?;
        match &snapshot.file {
            Some(_) if !edited.has_section() => {
                bail!("the file lists no member; put [cluster.directors] back")
            }
            None if edited.has_section() => bail!(
                "without a cluster file, only the configuration can be edited; remove [cluster], or \
                 first run `leasehold export --to-cluster-file` on the director"
            ),
            Some(_) | None => {}
        }
        let removes_all =
            edited.config.instances.is_empty() && edited.config != snapshot.running.config;
        ensure!(
            self.is_forced || !removes_all,
            "the edit has no instances, so it would remove every VIP; if you mean that, {}",
            how_to_force()
        );
        ensure!(
            self.args.confirm_within.is_none() || edited.section.arbiter == snapshot.arbiter(),
            "a rollback would not restore the arbiter; change it without --confirm-within"
        );
        Ok(edited)
    }

    /// Has the directors try the change, shows the result, and applies it unless this is a dry run.
    fn apply(&self, edited: &Version, snapshot: &Snapshot) -> anyhow::Result<ApplyResponse> {
        let Snapshot { revision, running, .. } = snapshot;
        let settings = running.settings.limited_to(edited.settings);
        if edited.config == running.config && edited.settings == settings {
            return Ok(ApplyResponse { revision: *revision, ..ApplyResponse::default() });
        }
        let within = self.args.confirm_within.map(|time| time.as_millis().try_into());
        let request = ApplyRequest {
            cluster_section: edited.shared_section(),
            if_revision: Some(*revision),
            if_settings: Some(serde_json::to_string(&settings)?),
            message: self.args.message.clone().unwrap_or_else(|| format!("edit on {}", self.name)),
            confirm_within_ms: within.transpose()?,
            allow_empty: self.is_forced || edited.config == running.config,
            ..ApplyRequest::default()
        };
        let send = |request| config::submit(self.target, &edited.config, request);
        let mut tried = send(keep_serving::as_preflight(&request))?;
        let mut result = tried.preflight.clone().context(
            "the leader runs an earlier version, which can't try a change; finish the upgrade first",
        )?;
        let refusal = |outages: &[String]| {
            refusal_with(outages, &format!("correct the edit, or {}", how_to_force()))
        };
        ensure!(self.is_forced || result.outages.is_empty(), refusal(&result.outages));
        let forced = Vec::from_iter(result.outages.iter().map(|line| format!("warning: {line}")));
        tried.warnings.extend(forced.clone());
        result.warnings.extend(forced);
        if self.args.dry_run {
            return Ok(tried);
        }
        let asks = keep_serving::can_ask();
        if asks || !self.args.output.json {
            let plan = tried.changed_settings.iter().chain([&tried.plan_text]);
            plan.chain(&tried.warnings)
                .chain(&result.removals)
                .for_each(|text| out::note(text.trim_end()));
            if result.outages.is_empty() {
                out::note(
                    "the directors have tried the change, and no VIP that it lists would go down",
                );
            }
        }
        if asks {
            keep_serving::ask_yes("Apply it?").map_err(Final)?;
            // The question may have been open for long.
            let again = send(keep_serving::as_preflight(&request))?;
            let outages = again.preflight.unwrap_or_default().outages;
            ensure!(outages.len() <= result.outages.len(), refusal(&outages));
        }
        let mut answer = send(request)?;
        if self.args.output.json {
            let further = result.warnings.iter().filter(|line| !answer.warnings.contains(line));
            answer.warnings.extend(Vec::from_iter(further.cloned()));
        } else {
            answer.warnings.retain(|line| !tried.warnings.contains(line));
        }
        Ok(answer)
    }

    /// The daemon records the match, and takes what only its own file has: the arbiter.
    fn reload_file(&self, answer: &mut ApplyResponse) {
        // If this call fails, the daemon's next poll does the same.
        drop(cluster_file::compare(self.target, answer.revision));
        // A reload is refused while a change waits for confirmation.
        if self.args.confirm_within.is_some() {
            return;
        }
        match self.target.ask(async |mut client| client.reload(ReloadRequest::default()).await) {
            Ok(reloaded) => {
                if !answer.changed {
                    answer.warnings.extend(reloaded.warnings);
                }
                answer.changed |= reloaded.changed;
                answer.changed_settings.extend(reloaded.changed_settings);
            }
            Err(error) => answer.warnings.push(format!("warning: reloading the file: {error:#}")),
        }
    }
}

/// A script's editor has changed the draft already, and must not run a second time.
fn how_to_force() -> &'static str {
    match keep_serving::can_ask() {
        true => "run the command again with --force",
        false => "run the command again with VISUAL=true and --force",
    }
}

/// An error that another round in the editor would not mend.
#[derive(Debug, thiserror::Error)]
#[error("{0:#}")]
struct Final(anyhow::Error);

/// Replaces the text `old` of the cluster file.
fn write_file(path: &Path, old: &str, new: &str, needs_backup: bool) -> anyhow::Result<()> {
    let name = path.display();
    if old == new {
        return Ok(());
    }
    ensure!(read_text(path)? == old, "{name} was changed meanwhile, so it was not written");
    if needs_backup {
        let backup =
            cluster_file::back_up(path).with_context(|| format!("{name} has no backup"))?;
        out::note(&format!("the earlier text of {name} is in {}", backup.display()));
    }
    let has_secrets = Redactor::default().document(new).unwrap_or_default().contains(HIDDEN);
    cluster_file::replace(path, new, has_secrets).with_context(|| format!("{name} was not written"))
}
