//! Imports the directors' keepalived.conf files as one cluster configuration, and exports it again.
//!
//! ```text
//! text ── syntax ──▶ statements ── lower ──▶ one NodeFile per director ── merge ──▶ Config
//! text ◀────────────────────────── write, for one director ──────────────────────── Config
//! ```
//!
//! `keywords` lists every keyword of keepalived and whether Leasehold supports it. `pcre`
//! translates regular expressions. `report` collects the diagnostics. No step drops a line without
//! a diagnostic.

mod keywords;
mod lower;
mod merge;
mod pcre;
mod repeats;
mod report;
mod syntax;
mod write;

use std::collections::BTreeMap;

use leasehold_model::Config;

use crate::diagnostic::{Diagnostic, Place, Places};
use crate::document::{self, Syntax};
use report::Report;

pub use keywords::manual::to_markdown;
pub use keywords::{Block, Keyword, Status, all as keywords};
pub use syntax::{Included, Includes, NoIncludes};
pub use write::{LeftOut, UnwritableNames, Written, to_keepalived};

/// One keepalived.conf.
#[derive(Clone, Copy, Debug)]
pub struct Source<'a> {
    /// The director that the file belongs to. `None` applies the file to every director.
    pub node: Option<&'a str>,
    /// The file name shown in messages. Includes are relative to its directory.
    pub file: &'a str,
    pub text: &'a str,
}

/// Builds one cluster configuration from the directors' files.
///
/// If the sources name their nodes, each file gives its director's priority and interface for the
/// instances that it defines. The director never holds any other instance. A director without a
/// file is a spare. A single unnamed source gives every director the same priority. A
/// virtual server must have the same real servers in every file that defines it.
///
/// Returns no configuration if any diagnostic is an error.
#[must_use]
pub fn to_config(
    sources: &[Source<'_>],
    includes: &dyn Includes,
) -> (Option<Config>, Vec<Diagnostic>) {
    let (config, places, mut report) = read(sources, includes);
    for finding in document::located_findings(&config, &places, Syntax::Keepalived) {
        report.push(finding);
    }
    let diagnostics = report.finish();
    let failed = diagnostics.iter().any(Diagnostic::is_error);
    ((!failed).then_some(config), diagnostics)
}

/// Reports the settings of valid files that nftables does not support, with their positions.
#[must_use]
pub fn nftables_errors(sources: &[Source<'_>], includes: &dyn Includes) -> Vec<Diagnostic> {
    let (config, places, _) = read(sources, includes);
    document::located_nftables_errors(&config, &places, Syntax::Keepalived)
}

/// Reports what keepalived undoes when it stops, and Leasehold does not put back.
#[must_use]
pub fn lost_at_stop(sources: &[Source<'_>], includes: &dyn Includes) -> Vec<Diagnostic> {
    const BLOCKS: [&str; 3] = ["static_ipaddress", "static_routes", "static_rules"];
    let mut report = Report::default();
    let mut errors = Vec::new();
    let nodes = sources.iter().filter_map(|source| source.node).collect();
    for source in sources {
        for statement in syntax::statements(source, &nodes, includes, &mut report) {
            let name = statement.name();
            let lines = || statement.block.iter().flatten();
            if let Some(line) = lines().find(|line| line.name() == "shutdown_script") {
                let message = "shutdown_script would run at the cutover, and nothing would undo it";
                errors.push(Diagnostic::error(Some(report.place(line.keyword.at)), message).hint(
"remove it and reload keepalived, and let the system run any startup_script at boot"));
            }
            if BLOCKS.contains(&name) && lines().next().is_some() {
                let message = format!("the host would lose its {name} when keepalived stops");
                let error = Diagnostic::error(Some(report.place(statement.keyword.at)), message);
                errors.push(error.hint(
                    "remove the block and reload keepalived, and then add its items to the \
                     system's network configuration",
                ));
            }
        }
    }
    errors
}

fn read(sources: &[Source<'_>], includes: &dyn Includes) -> (Config, Places, Report) {
    let mut report = Report::default();
    refuse_ambiguous(sources, &mut report);
    let nodes = sources.iter().filter_map(|source| source.node).collect();
    let mut parsed = Vec::new();
    let mut readers = BTreeMap::new();
    for source in sources {
        let Source { node, file, text } = *source;
        if syntax::is_template(text) {
            let place = Place { file: file.to_owned(), line: 1, column: 1 };
            let error = Diagnostic::error(
                Some(place),
                "this file is a template with unfilled placeholders",
            );
            report.diagnostics.push(error.hint("render the template first"));
            continue;
        }
        let opened = report.files().len();
        let statements = syntax::statements(source, &nodes, includes, &mut report);
        warn_of_shared_includes(source, opened, &mut readers, &mut report);
        parsed.push((node, statements));
    }
    let directors = parsed.iter().flat_map(|(_, file)| lower::directors(file)).collect();
    let lowered = |(node, file)| (node, lower::lower(file, &directors, &mut report));
    let mut files: Vec<_> = parsed.into_iter().map(lowered).collect();
    let (config, places) = merge::merge(&mut files, includes, &mut report);
    (config, places, report)
}

/// Warns if `source` and another node's keepalived.conf include the same file. Each node may have
/// its own version of that file, but the import reads only the local version.
///
/// `opened` is the index of `source` among the report's files. `readers` maps each included file to
/// the first source that included it.
fn warn_of_shared_includes<'a>(
    source: &Source<'a>,
    opened: usize,
    readers: &mut BTreeMap<String, Source<'a>>,
    report: &mut Report,
) {
    let included = report.files().iter().skip(opened + 1);
    let read = included.map(|name| (name, *readers.entry(name.clone()).or_insert(*source)));
    let shared: BTreeMap<_, _> = read.filter(|(_, first)| first.file != source.file).collect();
    let Some((name, first)) = shared.first_key_value() else { return };
    let (Some(first), Some(node)) = (first.node, source.node) else { return };
    let more = match shared.len() - 1 {
        0 => String::new(),
        more => format!(" and {more} more"),
    };
    let place = Place { file: (*name).clone(), line: 1, column: 1 };
    let message = format!("{first} and {node} both include {name}{more} from this host");
    let hint = format!(
        "if {node} has a different version of the file, copy it to this host and include that \
         copy"
    );
    report.push(Diagnostic::warning(Some(place), message).hint(hint));
}

fn refuse_ambiguous(sources: &[Source<'_>], report: &mut Report) {
    let mut refuse = |message: String, hint: &str| {
        report.diagnostics.push(Diagnostic::error(None, message).hint(hint));
    };
    if sources.is_empty() {
        refuse(
            "there is no file to import".to_owned(),
            "name the files: leasehold import ds1=FILE ds2=FILE",
        );
    }
    for (index, source) in sources.iter().enumerate() {
        match source.node {
            None if sources.len() > 1 => refuse(
                format!("no member name is given for {}", source.file),
                "with several files, name the member of each: leasehold import ds1=FILE ds2=FILE",
            ),
            Some(node) if sources[..index].iter().any(|earlier| earlier.node == Some(node)) => {
                refuse(format!("two files are given for {node}"), "give one file per member");
            }
            None | Some(_) => {}
        }
    }
}
