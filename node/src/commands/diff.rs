//! `diff`: compares a file with what runs, or two revisions with each other.

use std::path::PathBuf;
use std::process::ExitCode;
use std::time::Duration;

use anyhow::anyhow;
use clap::Args;
use leasehold_daemon::support::out;
use leasehold_node_config::cluster_file::ClusterSection;
use leasehold_node_config::document;
use leasehold_node_config::redact::{Redactor, may_have_secrets};
use leasehold_proto::control::{ExportRequest, ExportResponse};
use serde_json::json;
use similar::TextDiff;

use super::cluster_file::{locate, settings_of, with_settings};
use super::{config, revisions};
use crate::support::client::Target;

/// The time limit for computing a diff. When it is reached, the diff is less precise.
const DIFF_TIMEOUT: Duration = Duration::from_secs(5);

/// The exit statuses with `--exit-code`, as those of diff(1).
const DIFFERS: u8 = 1;
const FAILED: u8 = 2;

#[derive(Debug, Args)]
pub(crate) struct Diff {
    /// The earlier revision. Without it, a file is compared with what runs.
    a: Option<u64>,
    /// The later revision. The default is the current revision.
    b: Option<u64>,
    /// The file to compare. The default is this host's cluster file.
    #[arg(long, conflicts_with = "a")]
    file: Option<PathBuf>,
    /// Read this member's copy, which may be out of date. Works without a quorum.
    #[arg(long)]
    local: bool,
    /// Exit with 1 if there is a difference, and with 2 after an error.
    #[arg(long)]
    exit_code: bool,
    /// Print JSON.
    #[arg(long)]
    json: bool,
}

/// One side of the comparison, in canonical form.
struct Side {
    heading: String,
    text: String,
}

pub(crate) fn diff(target: &Target, args: &Diff) -> anyhow::Result<ExitCode> {
    let result = compare(target, args);
    if args.json
        && let Err(error) = &result
    {
        out::data(&json!({ "error": format!("{error:#}") }).to_string())?;
    }
    match result {
        Ok(true) if args.exit_code => Ok(ExitCode::from(DIFFERS)),
        Ok(_) => Ok(ExitCode::SUCCESS),
        Err(error) if args.exit_code => {
            out::fail(&error);
            Ok(ExitCode::from(FAILED))
        }
        Err(error) => Err(error),
    }
}

/// Prints the difference, and returns whether there is one.
fn compare(target: &Target, args: &Diff) -> anyhow::Result<bool> {
    let fetch = |revision| {
        let request = ExportRequest { local: args.local, revision, may_hide_secrets: true };
        target.ask(async |mut client| client.export(request).await)
    };
    let (base, [before, after]) = if args.a.is_some() {
        let base = fetch(args.a)?;
        let later = fetch(args.b)?;
        let sides = [&base, &later].map(side_of);
        (base, sides)
    } else {
        with_file(locate(target, args.file.as_ref())?, || fetch(None))?
    };
    let ExportResponse { revision, hides_secrets, .. } = base;
    out::keep_private(|| {
        !hides_secrets && (may_have_secrets(&before.text) || may_have_secrets(&after.text))
    })?;
    let diff = unified(&before, &after);
    let differs = !diff.is_empty();
    if args.json {
        let output = json!({
            "revision": revision, "differs": differs, "diff": diff, "hides_secrets": hides_secrets,
        });
        out::data(&output.to_string())?;
    } else {
        out::text(&diff)?;
    }
    if hides_secrets {
        out::note(
            "note: with this certificate's role, values that may be secret were not compared",
        );
    }
    Ok(differs)
}

fn side_of(export: &ExportResponse) -> Side {
    let heading = match export.origin.as_ref().map(revisions::row) {
        Some(row) => format!("revision {}", row.join("\t")).trim_end().to_owned(),
        None => format!("revision {}", export.revision),
    };
    Side { heading, text: export.toml.clone() }
}

/// What runs, and the two sides that show what applying the file would change.
fn with_file(
    path: PathBuf,
    fetch: impl Fn() -> anyhow::Result<ExportResponse>,
) -> anyhow::Result<(ExportResponse, [Side; 2])> {
    let (config, file) = config::read_for_diff(&path)?;
    let running = fetch()?;
    let stated = file.map(|file| file.settings).unwrap_or_default();
    let before = if stated.is_empty() { stated } else { settings_of(&running)?.limited_to(stated) };
    let after = match config.as_ref().map(document::to_toml) {
        Some(toml) if running.hides_secrets => {
            Redactor::default().document(&toml).map_err(|why| anyhow!(why))?
        }
        Some(toml) => toml,
        None => running.toml.clone(),
    };
    let side = |heading, settings, toml: &str| Side {
        heading,
        text: with_settings(ClusterSection::default(), settings).to_toml() + toml,
    };
    let before = side(format!("revision {}", running.revision), before, &running.toml);
    Ok((running, [before, side(path.display().to_string(), stated, &after)]))
}

fn unified(before: &Side, after: &Side) -> String {
    let diff = TextDiff::configure().timeout(DIFF_TIMEOUT).diff_lines(&before.text, &after.text);
    diff.unified_diff().context_radius(3).header(&before.heading, &after.heading).to_string()
}

#[cfg(test)]
mod tests {
    use leasehold_proto::control::Revision;

    use super::*;

    #[test]
    fn a_diff_is_unified_and_names_both_revisions() {
        let side = |number, toml: &str| {
            let author = "uid 0 (root)".to_owned();
            let message = "first\nsecond".to_owned();
            let origin =
                Revision { number, author, at_unix_ms: 1_795_271_101_000, message, bytes: 9 };
            let toml = toml.to_owned();
            let origin = Some(origin);
            side_of(&ExportResponse { toml, origin, ..ExportResponse::default() })
        };
        let a = side(4, "a = 1\nb = 2\n");
        let b = side(7, "a = 1\nb = 3\n");
        assert_eq!(
            unified(&a, &b),
            "--- revision 4\t2026-11-21 14:25:01 UTC\tuid 0 (root)\tfirst\n\
             +++ revision 7\t2026-11-21 14:25:01 UTC\tuid 0 (root)\tfirst\n\
             @@ -1,2 +1,2 @@\n a = 1\n-b = 2\n+b = 3\n"
        );
        assert_eq!(unified(&a, &a), "");
    }
}
