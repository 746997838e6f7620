//! The commands for this host's cluster file: `reload` and `export --to-cluster-file`.

use std::collections::BTreeSet;
use std::fs;
use std::io::Write;
use std::os::unix::fs::{MetadataExt, PermissionsExt, fchown};
use std::path::{Path, PathBuf};

use anyhow::{Context, anyhow, ensure};
use leasehold_daemon::member::cluster_file::{ClusterFile, read_text};
use leasehold_daemon::member::refused_file::RefusedFile;
use leasehold_daemon::support::out;
use leasehold_node_config::cluster_file::{self, ClusterSection};
use leasehold_node_config::document;
use leasehold_node_config::redact::may_have_secrets;
use leasehold_node_core::changes::cluster_file::Settings;
use leasehold_proto::control::{
    ApplyRequest, CompareClusterFileRequest, ExportResponse, ReloadRequest,
};
use rustix::fs::{XattrFlags, fremovexattr, fsetxattr, getxattr};
use rustix::io::Errno;
use tempfile::NamedTempFile;

use super::run;
use crate::args::{FileOptions, Reload, Safeguards};
use crate::support::change::{Change, Wording, repeat_on_conflict};
use crate::support::client::Target;
use crate::support::daemon_version::require_current_daemon;
use crate::support::progress::with_elapsed_time;

/// Makes the daemon compare its file with the cluster, and returns the file's path.
pub(crate) fn compare(target: &Target, after_revision: u64) -> anyhow::Result<String> {
    let request = CompareClusterFileRequest { after_revision };
    let answer = target.ask(async |mut client| client.compare_cluster_file(request).await);
    Ok(answer?.path)
}

/// `given`, or else the file that the local daemon reads, or would read by default.
pub(crate) fn locate(target: &Target, given: Option<&PathBuf>) -> anyhow::Result<PathBuf> {
    if let Some(path) = given {
        return Ok(path.clone());
    }
    ensure!(
        !target.is_remote(),
        "with --connect, there is no default file; run this on a director"
    );
    let of_daemon = compare(target, 0).ok().filter(|path| !path.is_empty()).map(PathBuf::from);
    let path = of_daemon.or_else(|| run::default_cluster_file(target.data_dir()));
    path.context(
        "no daemon with a cluster file runs in this data directory; name a file or a revision",
    )
}

pub(crate) fn reload(target: &Target, args: &Reload) -> anyhow::Result<()> {
    let FileOptions { dry_run, confirm_within, output, ref message } = args.options;
    let force = args.force;
    if force || confirm_within.is_some() {
        require_current_daemon(target, if force { "--force" } else { "--confirm-within" })?;
    }
    let send = |ApplyRequest { dry_run, if_revision, confirm_within_ms, .. }| {
        let message = message.clone().unwrap_or_default();
        let request = ReloadRequest { dry_run, message, if_revision, confirm_within_ms, force };
        target.with_long_timeout().revising(dry_run).ask(async |mut client| {
            let answer = with_elapsed_time("reloading", client.reload(request)).await;
            // With `systemctl reload`, the error goes to the journal.
            if out::is_stderr_read_by_caller() {
                answer.map_err(RefusedFile::reveal_in)
            } else {
                answer
            }
        })
    };
    // The daemon refuses an outage by itself, so a terminal asks only about removals. A script makes
    // only the one call, which takes a new arbiter even without a quorum.
    let safeguards = Safeguards { force, keep_serving: false, confirm_within };
    let change = Change::new(dry_run, output.json, safeguards);
    let answer = repeat_on_conflict(|| change.make(send))?;
    let wording = match answer.changed || answer.summary.is_empty() {
        true => Wording::Document("the cluster file"),
        false => Wording::Line(format!("nothing changed: {}", answer.summary)),
    };
    change.print(&answer, &wording)
}

/// The export as a whole cluster file. The arbiter comes from this host's file, if there is any.
pub(crate) fn whole(target: &Target, export: &ExportResponse) -> anyhow::Result<String> {
    let file = locate(target, None).and_then(|path| ClusterFile::read(&path));
    let own = ClusterSection {
        arbiter: file.ok().and_then(|file| file.arbiter),
        ..ClusterSection::default()
    };
    Ok(format!("{}{}{}", export.cluster_section, own.to_toml(), export.toml))
}

/// Names the settings that a plain export leaves out, unless a new cluster has them anyway.
pub(crate) fn note_omitted_settings(export: &ExportResponse) {
    let Ok(settings) = settings_of(export) else { return };
    let pairs = as_pairs(settings.differing_from(Settings::OF_NEW_CLUSTER));
    let omitted = Vec::from_iter(pairs.iter().map(|(key, value)| format!("{key} = \"{value}\"")))
        .join(" and ");
    if !omitted.is_empty() {
        out::note(&format!(
            "this leaves out {omitted}; for a backup, use `leasehold export --cluster`"
        ));
    }
}

/// If this host has a cluster file, says that a rollback has left it as it was.
pub(crate) fn note_on_rollback(target: &Target) -> Option<String> {
    let path = locate(target, None).ok().filter(|path| path.exists())?;
    Some(format!(
        "a rollback does not change {}; correct the file and reload it, or run `leasehold edit`, \
         which brings it up to date",
        path.display()
    ))
}

/// Makes this host's file match the export. The file keeps its own members, and gains no setting.
pub(crate) fn rewrite(target: &Target, export: &ExportResponse, json: bool) -> anyhow::Result<()> {
    let path = locate(target, None)?;
    if !path.try_exists().unwrap_or(true) {
        return create(target, &path, export, json);
    }
    let text = read_text(&path)?;
    let name = path.display();
    let file = ClusterFile::parse(&path, &text)?;
    let running = settings_of(export)?.limited_to(file.settings);
    let config = file.config().map(|config| document::to_toml(&config.unwrap_or_default()));
    let done = format!("{name} equals revision {}", export.revision);
    if running == file.settings && config.is_ok_and(|config| config == export.toml) {
        return out::done(&format!("nothing changed: {done}"), false, json);
    }
    let settings = as_pairs(running.differing_from(file.settings));
    let rewritten = cluster_file::rewrite(&text, &export.toml, &settings)?;
    let backup = back_up(&path).with_context(|| format!("writing a backup of {name}"))?;
    replace(&path, &rewritten).with_context(|| format!("writing {name}"))?;
    if !comments(&text).is_subset(&comments(&rewritten)) {
        out::note(&format!("some comments were dropped; they are still in {}", backup.display()));
    }
    compare(target, export.revision)?;
    out::done(&format!("{done}; its earlier text is in {}", backup.display()), true, json)
}

/// Writes a first file, which only its owner can read.
fn create(target: &Target, path: &Path, export: &ExportResponse, json: bool) -> anyhow::Result<()> {
    let settings = settings_of(export)?.differing_from(Settings::OF_NEW_CLUSTER);
    let section = cluster_file::parse("the export", &export.cluster_section);
    let section = with_settings(section.map_err(|error| anyhow!("{error}"))?, settings);
    let write = || {
        let directory = path.parent().context("it has no directory")?;
        fs::create_dir_all(directory)?;
        temporary_file(directory, &(section.to_toml() + &export.toml))?.persist_noclobber(path)?;
        anyhow::Ok(())
    };
    write().with_context(|| format!("writing {}", path.display()))?;
    compare(target, export.revision)?;
    out::done(
        &format!("wrote {}, which equals revision {}", path.display(), export.revision),
        true,
        json,
    )
}

/// The comments of a text that may not be valid TOML.
fn comments(text: &str) -> BTreeSet<&str> {
    let parts = text.lines().filter_map(|line| line.split_once('#'));
    let unquoted =
        parts.filter(|(before, _)| before.matches(['"', '\'']).count().is_multiple_of(2));
    unquoted.map(|(_, comment)| comment.trim()).collect()
}

/// Copies a file to a numbered name beside it. Only the owner can read the copy.
pub(super) fn back_up(path: &Path) -> anyhow::Result<PathBuf> {
    let path = path.canonicalize()?;
    let mut names = (1..u32::MAX).map(|nth| path.with_added_extension(format!("~{nth}~")));
    let backup = names.find(|name| !name.exists()).context("there is no place for a backup")?;
    let old = fs::metadata(&path)?;
    let mut copy = NamedTempFile::new_in(path.parent().context("it has no directory")?)?;
    copy.write_all(&fs::read(&path)?)?;
    copy.as_file().sync_all()?;
    fchown(&copy, Some(old.uid()), Some(old.gid()))?;
    copy.persist_noclobber(&backup)?;
    Ok(backup)
}

/// Replaces a file atomically, or the file that a link leads to. It keeps its owner, its mode and its
/// ACL. But a file that is open to all users becomes private if the text may have secrets.
pub(crate) fn replace(path: &Path, text: &str) -> anyhow::Result<()> {
    let path = path.canonicalize()?;
    let old = fs::metadata(&path)?;
    let new = NamedTempFile::new_in(path.parent().context("it has no directory")?)?;
    let is_exposed = old.mode() & 0o007 != 0 && may_have_secrets(text);
    let mode = old.mode() & if is_exposed { 0o700 } else { 0o777 };
    fchown(&new, Some(old.uid()), Some(old.gid()))?;
    copy_acl(&path, new.as_file()).context("copying its ACL")?;
    new.as_file().set_permissions(fs::Permissions::from_mode(mode))?;
    new.as_file().write_all(text.as_bytes())?;
    new.as_file().sync_all()?;
    new.persist(&path)?;
    Ok(())
}

/// With an ACL, the group's bits in the mode are only a mask. Other users get no access yet.
fn copy_acl(from: &Path, to: &fs::File) -> rustix::io::Result<()> {
    const ACL: &str = "system.posix_acl_access";
    let mut acl = vec![0_u8; 1 << 16];
    match getxattr(from, ACL, &mut acl[..]) {
        Ok(length) => {
            // The last entry is for other users: two bytes of tag, two of rights and four of ID.
            acl[length - 6] = 0;
            fsetxattr(to, ACL, &acl[..length], XattrFlags::empty())
        }
        // The new file may have inherited an ACL from its directory.
        Err(Errno::NODATA | Errno::NOTSUP) => fremovexattr(to, ACL).or(Ok(())),
        Err(error) => Err(error),
    }
}

/// A file that only its owner can read, with `text` on the disk.
pub(crate) fn temporary_file(directory: &Path, text: &str) -> std::io::Result<NamedTempFile> {
    let mut file = NamedTempFile::new_in(directory)?;
    file.write_all(text.as_bytes())?;
    file.as_file().sync_all()?;
    Ok(file)
}

pub(super) fn settings_of(export: &ExportResponse) -> anyhow::Result<Settings> {
    Ok(ClusterFile::parse(Path::new("the export"), &export.cluster_section)?.settings)
}

pub(super) fn with_settings(
    section: ClusterSection,
    Settings { timing, quorum }: Settings,
) -> ClusterSection {
    ClusterSection { timing: timing.map(|timing| timing.to_string()), quorum, ..section }
}

fn as_pairs(Settings { timing, quorum }: Settings) -> Vec<(&'static str, String)> {
    let timing = timing.map(|timing| ("timing", timing.to_string()));
    timing.into_iter().chain(quorum.map(|quorum| ("quorum", quorum.to_string()))).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_hash_in_a_string_is_no_comment() {
        assert_eq!(Vec::from_iter(comments("# a\nx = 'y' # b\nz = 'c#d'")), ["a", "b"]);
    }

    #[test]
    fn a_replaced_file_keeps_its_acl() {
        const ACL: &str = "system.posix_acl_access";
        // The owner, user 7, the group, the mask and the others, each with its rights and ID.
        let acl = |mask, others| {
            let entries = [(1, 6, !0), (2, 6, 7), (4, 0, !0), (16, mask, !0), (32, others, !0)];
            let words = entries.into_iter().flat_map(|(tag, rights, id)| [tag | rights << 16, id]);
            Vec::from_iter([2].into_iter().chain(words).flat_map(u32::to_le_bytes))
        };
        let file = NamedTempFile::new().unwrap();
        let secret = "password = 'sesame'";
        for (text, before, after) in [
            ("", acl(6, 4), acl(6, 4)),
            (secret, acl(6, 0), acl(6, 0)),
            (secret, acl(6, 4), acl(0, 0)),
        ] {
            rustix::fs::setxattr(file.path(), ACL, &before, XattrFlags::empty()).unwrap();
            replace(file.path(), text).unwrap();
            let mut kept = [0_u8; 64];
            let length = getxattr(file.path(), ACL, &mut kept[..]).unwrap();
            assert_eq!(kept[..length], after);
        }
    }
}
