//! Imports the directors' keepalived.conf files as one cluster configuration, and exports it again.
//!
//! ```text
//! text ── syntax ──▶ statements ── lower ──▶ one NodeFile per director ── merge ──▶ Config
//! text ◀────────────────────────── write, for one director ──────────────────────── Config
//! ```
//!
//! `keywords` lists every keyword of keepalived and says whether Leasehold implements ("serves")
//! it. `pcre` translates regular expressions. `report` collects the diagnostics: no step drops a
//! line without one.

mod keywords;
mod lower;
mod merge;
mod pcre;
mod report;
mod syntax;
mod write;

use leasehold_model::Config;

use crate::diagnostic::{Diagnostic, Found, Place, Places};
use crate::document;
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
/// instances that it defines. For any other instance the director is a spare, which holds it only
/// when no other director can. A single unnamed source gives every director the same priority. A
/// virtual server must be identical in every file that defines it.
///
/// Returns no configuration if any diagnostic is an error.
#[must_use]
pub fn to_config(
    sources: &[Source<'_>],
    includes: &dyn Includes,
) -> (Option<Config>, Vec<Diagnostic>) {
    let (config, places, mut diagnostics) = read(sources, includes);
    diagnostics.extend(document::located_faults(&config, &places));
    let diagnostics = diagnostics.sorted();
    let failed = diagnostics.iter().any(Diagnostic::is_error);
    ((!failed).then_some(config), diagnostics)
}

/// The settings of valid files that nftables can't serve, each with its place.
#[must_use]
pub fn nftables_errors(sources: &[Source<'_>], includes: &dyn Includes) -> Vec<Diagnostic> {
    let (config, places, _) = read(sources, includes);
    document::located_nftables_errors(&config, &places)
}

fn read(sources: &[Source<'_>], includes: &dyn Includes) -> (Config, Places, Found) {
    let mut report = Report::default();
    refuse_ambiguous(sources, &mut report);
    let nodes = sources.iter().filter_map(|source| source.node).collect();
    let mut files = Vec::new();
    for source in sources {
        let Source { node, file, text } = *source;
        if syntax::is_template(text) {
            let place = Place { file: file.to_owned(), line: 1, column: 1 };
            let error = Diagnostic::error(Some(place), "this is a template, not a configuration");
            report.diagnostics.push(error.hint("render it first"));
            continue;
        }
        let statements = syntax::statements(source, &nodes, includes, &mut report);
        files.push((node, lower::lower(&statements, &mut report)));
    }
    let (config, places) = merge::merge(&files, &mut report);
    (config, places, report.diagnostics)
}

fn refuse_ambiguous(sources: &[Source<'_>], report: &mut Report) {
    let mut refuse = |message: String, hint: &str| {
        report.diagnostics.push(Diagnostic::error(None, message).hint(hint));
    };
    if sources.is_empty() {
        refuse("there is no file to import".to_owned(), "leasehold import ds1=FILE ds2=FILE");
    }
    for (index, source) in sources.iter().enumerate() {
        match source.node {
            None if sources.len() > 1 => refuse(
                format!("{} has no node's name", source.file),
                "with several files each needs one: leasehold import ds1=FILE ds2=FILE",
            ),
            Some(node) if sources[..index].iter().any(|one| one.node == Some(node)) => {
                refuse(format!("{node} is given two files"), "one file per node");
            }
            None | Some(_) => {}
        }
    }
}
