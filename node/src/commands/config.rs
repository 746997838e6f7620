//! `apply`, `check`, `import` and `export`.

use std::collections::BTreeSet;
use std::io::Read;
use std::os::fd::AsFd;
use std::path::{Path, PathBuf};

use anyhow::{Context, bail};
use leasehold_daemon::api::grpc::with_current_remedy;
use leasehold_daemon::member::cluster_file::{ClusterFile, parse_document};
use leasehold_daemon::member::refused_file::RefusedFile;
use leasehold_daemon::support::out;
use leasehold_model::{Config, RefusalCode};
use leasehold_node_config::cluster_file::{self as section, check_together, split};
use leasehold_node_config::redact::may_have_secrets;
use leasehold_node_config::{Diagnostic, document, keepalived, text};
use leasehold_node_core::changes::plan::slow_check_hint;
use leasehold_proto::control::{ApplyRequest, ApplyResponse, ExportRequest, ExportResponse};
use leasehold_raft::state::is_small;
use serde_json::json;

use super::cluster_file;
use super::export_source;
use crate::args::{Apply, Export, Import, Output};
use crate::support::change::{Change, OnOutage, Wording, require_instance};
use crate::support::client::{Target, refusal_of};
use crate::support::daemon_version::{advise_upgrade, older_daemon};
use crate::support::include::Disk;
use crate::support::progress::with_replication_progress;

/// A configuration file or a cluster file.
struct Document {
    name: String,
    /// Without the `[cluster]` section.
    text: String,
    cluster: Option<ClusterFile>,
    is_keepalived: bool,
}

/// An error in a file's `[cluster]` section.
#[derive(Debug, thiserror::Error)]
#[error("{0}")]
struct InvalidSection(Diagnostic);

impl Document {
    /// `-` is TOML on standard input.
    fn read(path: &Path) -> anyhow::Result<Self> {
        let is_stdin = path == Path::new("-");
        let name = if is_stdin { "standard input".to_owned() } else { path.display().to_string() };
        let text = read(path)?;
        let extension = path.extension().map(|suffix| suffix.to_string_lossy().to_lowercase());
        match extension.as_deref().or(is_stdin.then_some("toml")) {
            Some("conf") => Ok(Self { name, text, cluster: None, is_keepalived: true }),
            Some("toml") => {
                let (members, text) = split(&text);
                let cluster = (!members.trim().is_empty()).then(|| {
                    section::parse(&name, &members).map_err(InvalidSection)?;
                    ClusterFile::parse(path, &members).map_err(RefusedFile::reveal)
                });
                let cluster = cluster.transpose()?;
                Ok(Self { name, text, cluster, is_keepalived: false })
            }
            Some(_) | None => {
                bail!(
                    "{name}: the file name must end in .toml, or in .conf for keepalived's format"
                )
            }
        }
    }

    fn sources(&self) -> [keepalived::Source<'_>; 1] {
        [keepalived::Source { node: None, file: &self.name, text: &self.text }]
    }

    /// Prints the warnings, and fails if there is an error. Adds both to `found`.
    fn parse(&self, found: &mut Vec<Diagnostic>) -> anyhow::Result<Config> {
        let (config, diagnostics) = match self.is_keepalived {
            true => keepalived::to_config(&self.sources(), &Disk),
            false => parse_document(&self.name, &self.text),
        };
        found.extend_from_slice(&diagnostics);
        accept(config, &diagnostics, &[(&self.name, &self.text)])
    }

    /// Like [`parse`](Self::parse), but `None` for a cluster file without a configuration.
    fn stated_config(&self) -> anyhow::Result<Option<Config>> {
        Ok(Some(self.parse(&mut Vec::new())?)
            .filter(|config| self.cluster.is_none() || *config != Config::default()))
    }
}

pub(crate) fn check(target: &Target, file: Option<&PathBuf>, output: Output) -> anyhow::Result<()> {
    let mut found = Vec::new();
    let result = cluster_file::locate(target, file).and_then(|path| check_file(&path, &mut found));
    if !output.json {
        return out::data(&result?);
    }
    let (mut errors, warnings): (Vec<_>, Vec<_>) =
        found.into_iter().partition(Diagnostic::is_error);
    let message = match &result {
        Ok(message) => message.clone(),
        Err(error) => {
            let of_section = error.downcast_ref().map(|InvalidSection(fault)| fault.clone());
            if errors.is_empty() {
                errors.push(
                    of_section.unwrap_or_else(|| Diagnostic::error(None, format!("{error:#}"))),
                );
            }
            errors[0].to_string()
        }
    };
    let output = json!({
        "message": message, "changed": false, "valid": result.is_ok(), "errors": errors,
        "warnings": warnings,
    });
    out::data(&output.to_string())?;
    result.map(drop)
}

/// Returns the line for a valid file. Adds its errors and warnings to `found`, as far as they have a
/// place in it.
fn check_file(path: &Path, found: &mut Vec<Diagnostic>) -> anyhow::Result<String> {
    let document = Document::read(path)?;
    let config = document.parse(found)?;
    let together = match &document.cluster {
        Some(cluster) => check_together(&cluster.members, &config),
        None if config == Config::default() => {
            bail!(
                "{} has neither members nor a configuration; check that it is the right file",
                document.name
            )
        }
        None => Vec::new(),
    };
    found.extend_from_slice(&together);
    let config = accept(Some(config), &together, &[])?;
    if !document.is_keepalived
        && let Some(hint) = slow_check_hint(&Config::default(), &config)
    {
        out::note(&hint);
    }
    let instances = config.instances.len();
    let servers = config.virtual_servers.len();
    let name = document.name;
    Ok(format!("{name} is valid; instances: {instances}, virtual servers: {servers}"))
}

pub(crate) fn apply(target: &Target, args: &Apply) -> anyhow::Result<()> {
    let file = Document::read(&cluster_file::locate(target, args.file.as_ref())?)?;
    let Document { name, text, cluster, is_keepalived } = &file;
    let config = file.stated_config()?.or_else(|| args.allow_empty.then(Config::default));
    if let Some(config) = &config
        && !args.allow_empty
    {
        require_instance(name, config, "pass --allow-empty to confirm")?;
    }
    let Apply { dry_run, if_revision, .. } = *args;
    let change = Change { if_revision, ..Change::new(dry_run, args.json, args.safeguards) };
    let complete = |request| ApplyRequest {
        cluster_section: cluster.iter().map(|cluster| cluster.section.trim()).collect(),
        message: args.message.clone(),
        allow_empty: args.allow_empty,
        ..request
    };
    let answer = match &config {
        Some(config) => change.make(|request| submit(target, config, complete(request))),
        None => {
            out::note(&format!("{name} has no configuration, so the configuration stays as it is"));
            let untried = Change { on_outage: OnOutage::Force, ..change };
            untried.make(|request| {
                send(target, ApplyRequest { config: b"null".into(), ..complete(request) })
            })
        }
    };
    let answer = answer.or_else(|error| {
        // The daemon never sees the file, so its errors have no line numbers. Repeat the daemon's
        // nftables check here to get the line numbers.
        if refusal_of(&error) != Some(RefusalCode::NeedsIpvs) {
            return Err(error);
        }
        let all = match is_keepalived {
            true => keepalived::nftables_errors(&file.sources(), &Disk),
            false => document::nftables_errors(name, text),
        };
        let lines = with_source_lines(&Vec::from_iter(&all), &[(name, text)]);
        bail!("{}\n{}", error.to_string().lines().next().unwrap_or_default(), lines.join("\n"))
    })?;
    if !args.json && !answer.summary.is_empty() && config.is_some_and(|config| !is_small(&config)) {
        out::note(&answer.summary);
    }
    if cluster.is_some() && !dry_run {
        // The change is made. If this call fails, the daemon's next poll does the same.
        drop(cluster_file::compare(target, answer.revision));
    }
    change.print(&answer, &Wording::Document(name))
}

/// A file's configuration and `[cluster]` section, as far as it has them.
pub(crate) fn read_for_diff(path: &Path) -> anyhow::Result<(Option<Config>, Option<ClusterFile>)> {
    let document = Document::read(path)?;
    Ok((document.stated_config()?, document.cluster))
}

/// Applies `config`, with the options in `request`.
pub(crate) fn submit(
    target: &Target,
    config: &Config,
    request: ApplyRequest,
) -> anyhow::Result<ApplyResponse> {
    let is_slow = !is_small(config) || request.keep_serving || request.preflight;
    let target = if is_slow { &target.with_long_timeout() } else { target };
    send(target, ApplyRequest { config: serde_json::to_vec(config)?, ..request })
}

fn send(target: &Target, request: ApplyRequest) -> anyhow::Result<ApplyResponse> {
    let answer = target.revising(request.dry_run).ask(async |mut node| {
        with_replication_progress(node.clone(), node.apply(request))
            .await
            .map_err(with_current_remedy)
    });
    answer.map_err(|error| advise_upgrade(error, || older_daemon(target)))
}

/// Fetches the current configuration and its revision.
pub(crate) fn fetch_current(target: &Target) -> anyhow::Result<(Config, u64)> {
    let answer = fetch(target, false, None)?;
    Ok((parse_export("the current configuration", &answer)?, answer.revision))
}

/// `name` is what an error calls the configuration.
pub(crate) fn parse_export(name: &str, export: &ExportResponse) -> anyhow::Result<Config> {
    let (config, faults) = document::parse_toml(name, &export.toml);
    match (config, faults.iter().find(|fault| fault.is_error())) {
        (Some(config), None) => Ok(config),
        (_, Some(fault)) => bail!("{fault}"),
        (None, None) => bail!("the cluster has no configuration"),
    }
}

pub(crate) fn import(args: &Import) -> anyhow::Result<()> {
    let toml = document::to_toml(&merge(&args.files, |_| Vec::new())?);
    out::keep_private(|| may_have_secrets(&toml))?;
    out::data(&toml)
}

/// Merges each node's keepalived.conf, and prints the warnings. `check` may find further errors.
pub(crate) fn merge(
    files: &[(String, PathBuf)],
    check: fn(&[keepalived::Source<'_>]) -> Vec<Diagnostic>,
) -> anyhow::Result<Config> {
    let mut sources = Vec::new();
    for (node, file) in files {
        sources.push((node, file.display().to_string(), read(file)?));
    }
    let sources: Vec<_> = sources
        .iter()
        .map(|(node, file, text)| keepalived::Source { node: Some(node.as_str()), file, text })
        .collect();
    merge_sources(&sources, &Disk, check(&sources))
}

/// Like [`merge`], for files that have been read. `further` are the results of other checks.
pub(crate) fn merge_sources(
    sources: &[keepalived::Source<'_>],
    includes: &dyn keepalived::Includes,
    further: Vec<Diagnostic>,
) -> anyhow::Result<Config> {
    let (config, mut diagnostics) = keepalived::to_config(sources, includes);
    diagnostics.extend(further);
    let texts: Vec<_> = sources.iter().map(|source| (source.file, source.text)).collect();
    let config = accept(config, &diagnostics, &texts)?;
    if config.instances.is_empty() && config.virtual_servers.is_empty() {
        let files: Vec<_> = sources.iter().map(|source| source.file).collect();
        bail!(
            "{}: error: nothing is configured: there is no vrrp_instance and no virtual_server",
            files.join(", ")
        );
    }
    for (file, _) in texts.iter().filter(|(_, text)| text.trim().is_empty()) {
        out::note(&format!(
            "{file}: warning: the file is empty, so its director will hold nothing"
        ));
    }
    Ok(config)
}

pub(crate) fn export(target: &Target, args: &Export) -> anyhow::Result<()> {
    if let Some(node) = &args.keepalived {
        return export_keepalived(target, args, node);
    }
    let mut answer = export_source::read(target, args)?;
    if args.to_cluster_file {
        return cluster_file::rewrite(target, &answer, args.json);
    }
    if args.cluster {
        answer.toml = cluster_file::whole(target, &answer)?;
    } else if args.revision.is_none() && !args.json {
        cluster_file::note_omitted_settings(&answer);
    }
    out::keep_private(|| may_have_secrets(&answer.toml))?;
    if args.json {
        let output = json!({"revision": answer.revision, "toml": answer.toml});
        return out::data(&output.to_string());
    }
    out::data(&answer.toml)
}

pub(crate) fn fetch(
    target: &Target,
    local: bool,
    revision: Option<u64>,
) -> anyhow::Result<ExportResponse> {
    let request = ExportRequest { local, revision, may_hide_secrets: false };
    target.ask(async |mut client| client.export(request).await)
}

/// Prints one director's keepalived.conf, and a note for each setting that keepalived's format
/// can't express.
fn export_keepalived(target: &Target, args: &Export, node: &str) -> anyhow::Result<()> {
    let (name, toml) = match &args.from {
        Some(file) => (file.display().to_string(), split(&read(file)?).1),
        None => ("the configuration".to_owned(), export_source::read(target, args)?.toml),
    };
    let (config, diagnostics) = document::parse_toml(&name, &toml);
    // Warnings were shown when the configuration was applied.
    let errors: Vec<_> = diagnostics.into_iter().filter(Diagnostic::is_error).collect();
    let config = accept(config, &errors, &[(&name, &toml)])?;
    if args.from.is_some() && config == Config::default() {
        bail!("{name}: error: nothing is configured, so there is nothing to export");
    }
    let named = directors(&config);
    if !named.is_empty() && !named.contains(node) {
        let named: Vec<&str> = named.into_iter().collect();
        out::note(&format!(
            "{name} does not mention director {node} (it mentions only {}); printing the \
             settings that apply to any other director",
            named.join(", ")
        ));
    }
    let written = keepalived::to_keepalived(&config, node)?;
    for setting in &written.left_out {
        out::note(&format!("left out of this keepalived.conf: {setting}"));
    }
    out::keep_private(|| may_have_secrets(&toml))?;
    out::data(&written.text)
}

/// Every director that a configuration names.
fn directors(config: &Config) -> BTreeSet<&str> {
    let of_instances = config.instances.values().flat_map(|instance| instance.directors.keys());
    of_instances.chain(config.global.router_id.keys()).map(String::as_str).collect()
}

/// Prints the diagnostics with their source lines, and fails if any is an error. `texts` has each
/// file's name and content.
fn accept(
    config: Option<Config>,
    diagnostics: &[Diagnostic],
    texts: &[(&str, &str)],
) -> anyhow::Result<Config> {
    let (errors, warnings): (Vec<_>, Vec<_>) =
        diagnostics.iter().partition(|diagnostic| diagnostic.is_error());
    let mut errors = with_source_lines(&errors, texts);
    // The last error becomes the command's error message.
    let last = errors.pop();
    for line in with_source_lines(&warnings, texts).iter().chain(&errors) {
        out::note(line);
    }
    match (last, config) {
        (Some(error), _) => bail!("{error}"),
        (None, Some(config)) => Ok(config),
        (None, None) => bail!("the file contains no configuration"),
    }
}

fn with_source_lines(diagnostics: &[&Diagnostic], texts: &[(&str, &str)]) -> Vec<String> {
    // A quoted command may have a password among its arguments.
    if out::is_stderr_shared() {
        return diagnostics.iter().map(ToString::to_string).collect();
    }
    Diagnostic::all_marked(diagnostics, |file| match texts.iter().find(|(name, _)| *name == file) {
        Some((_, text)) => (*text).to_owned(),
        // Not in `texts`, so it is an included file.
        None => read(Path::new(file)).unwrap_or_default(),
    })
}

/// The size limit of a configuration file; 10,000 virtual servers take a few MB. The limit stops
/// the read of an endless input, such as a device.
pub(crate) const MAX_FILE: u64 = 16 << 20;

/// Reads a text file. Invalid UTF-8 is not an error here: the parser reports it later, except in
/// comments.
pub(crate) fn read(path: &Path) -> anyhow::Result<String> {
    let reading = || format!("reading {}", path.display());
    let file = match path == Path::new("-") {
        true => std::io::stdin().as_fd().try_clone_to_owned().map(std::fs::File::from),
        false => std::fs::File::open(path),
    };
    let file = file.with_context(reading)?;
    read_open(&file).with_context(reading)
}

/// Like [`read`], for an open file. The file may be a pipe, as with a shell's process substitution.
pub(crate) fn read_open(file: &std::fs::File) -> anyhow::Result<String> {
    let mut bytes = Vec::new();
    file.take(MAX_FILE + 1).read_to_end(&mut bytes)?;
    if u64::try_from(bytes.len()).unwrap_or(u64::MAX) > MAX_FILE {
        bail!("the file is larger than the limit of {MAX_FILE} bytes");
    }
    Ok(text::decode(&bytes))
}
