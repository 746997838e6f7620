//! Turns the text of a keepalived.conf into a tree of statements, without interpreting keywords.

mod escape;
mod expand;
mod generator;
mod include;
mod lex;
mod parse;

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
