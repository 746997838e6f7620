//! Turns the text of a keepalived.conf into a tree of statements, without interpreting keywords.

mod escape;
mod expand;
mod generator;
mod include;
mod lex;
mod parse;
mod pasted;

use std::collections::BTreeSet;

use super::Source;
use crate::keepalived::report::Report;

pub(super) use escape::escaped_letter;
pub use include::{Included, Includes, NoIncludes};
pub(super) use lex::Word;
pub(super) use parse::Statement;

/// The top-level statements of `source` and its includes. `nodes` names all nodes of this import.
pub(super) fn statements(
    source: &Source<'_>,
    nodes: &BTreeSet<&str>,
    includes: &dyn Includes,
    report: &mut Report,
) -> Vec<Statement> {
    let chars = expand::expand(source, nodes, includes, report);
    let tokens = lex::tokens(&chars, report);
    // Lowers the peak memory use for a large file.
    drop(chars);
    parse::parse(tokens, report)
}

/// Whether the text has Jinja or Go template placeholders. Ignores comments, and a command's format
/// option such as `docker inspect -f '{{.State.Running}}'`.
pub(super) fn is_template(text: &str) -> bool {
    text.lines().any(|line| {
        let Some(start) = line.find("{{").or_else(|| line.find("{%")) else { return false };
        let before = &line[..start];
        let is_comment = before.split('"').step_by(2).any(|bare| bare.contains(['#', '!']));
        let is_format = before.split_whitespace().any(lex::takes_single_quotes)
            && [" -f", "--format", "template"].iter().any(|option| before.contains(option))
            && line[start..]
                .split("}}")
                .next()
                .is_some_and(|inner| inner.contains("{.") || inner.contains(" ."));
        !is_comment && !is_format
    })
}
