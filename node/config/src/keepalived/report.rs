//! Source positions, and the diagnostics that all steps of an import collect.

use super::repeats::Repeats;
use crate::diagnostic::{Diagnostic, DiagnosticSet, Place};

/// The position of a character. `file` is the index that [`Report::open`] returned.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Pos {
    pub(super) file: u32,
    pub(super) line: u32,
    pub(super) column: u32,
}

/// A value and where it was written.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct At<T> {
    pub(super) value: T,
    pub(super) at: Pos,
}

/// The names of the files read so far, and the diagnostics about them.
#[derive(Debug, Default)]
pub(super) struct Report {
    files: Vec<String>,
    repeats: Repeats,
    pub(super) diagnostics: DiagnosticSet,
    pub(super) errors: usize,
}

impl Report {
    /// Registers a file and returns its index for [`Pos::file`].
    pub(super) fn open(&mut self, name: &str) -> u32 {
        self.files.push(name.to_owned());
        u32::try_from(self.files.len() - 1).unwrap_or(u32::MAX)
    }

    pub(super) fn name(&self, file: u32) -> &str {
        let index = usize::try_from(file).unwrap_or(usize::MAX);
        self.files.get(index).map(String::as_str).unwrap_or_default()
    }

    pub(super) fn place(&self, at: Pos) -> Place {
        let file = self.name(at.file).to_owned();
        Place { file, line: at.line, column: at.column }
    }

    pub(super) fn error(&mut self, at: Pos, message: impl Into<String>, hint: &str) {
        self.errors += 1;
        let error = Diagnostic::error(Some(self.place(at)), message);
        self.diagnostics.push(if hint.is_empty() { error } else { error.hint(hint) });
    }

    pub(super) fn warn(&mut self, at: Pos, message: impl Into<String>, hint: &str) {
        let warning = Diagnostic::warning(Some(self.place(at)), message);
        self.push(if hint.is_empty() { warning } else { warning.hint(hint) });
    }

    pub(super) fn push(&mut self, diagnostic: Diagnostic) {
        if !self.repeats.is_repeated(&diagnostic) {
            self.diagnostics.push(diagnostic);
        }
    }

    /// The names of the files read so far, in order.
    pub(super) fn files(&self) -> &[String] {
        &self.files
    }

    /// All diagnostics, in the order of the text.
    pub(super) fn finish(mut self) -> Vec<Diagnostic> {
        let mut all = self.diagnostics.sorted();
        all.iter_mut().for_each(|diagnostic| self.repeats.annotate(diagnostic));
        all
    }
}
