//! Diagnostics: errors and warnings about a configuration, each with a position and a hint.

mod places;

use std::collections::BTreeSet;
use std::fmt;

use serde::{Deserialize, Serialize};

pub(crate) use places::{Path, PathId, Places};

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Severity {
    /// The configuration is usable, but a part of it is ignored or unsafe.
    Warning,
    /// The configuration is refused.
    Error,
}

/// A position in a file. Line and column count from 1; a column counts characters.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Place {
    pub file: String,
    pub line: u32,
    pub column: u32,
}

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Diagnostic {
    pub severity: Severity,
    /// `None` if the configuration did not come from a file.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub place: Option<Place>,
    pub message: String,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub hint: Option<String>,
}

impl Diagnostic {
    pub fn error(place: Option<Place>, message: impl Into<String>) -> Self {
        Self { severity: Severity::Error, place, message: message.into(), hint: None }
    }

    pub fn warning(place: Option<Place>, message: impl Into<String>) -> Self {
        Self { severity: Severity::Warning, place, message: message.into(), hint: None }
    }

    #[must_use]
    pub fn hint(mut self, hint: impl Into<String>) -> Self {
        self.hint = Some(hint.into());
        self
    }

    /// Formats the diagnostic, with its source line from `text` underlined below the message.
    #[must_use]
    pub fn marked(&self, text: &str) -> String {
        self.marked_in(self.row().and_then(|row| text.split('\n').nth(row)))
    }

    /// Like [`marked`](Self::marked), but for many diagnostics, which must be sorted by position.
    /// Each file is fetched with `text_of` and scanned only once.
    pub fn all_marked<T: AsRef<str>>(all: &[&Self], text_of: impl Fn(&str) -> T) -> Vec<String> {
        let mut marked = Vec::new();
        for of_file in all.chunk_by(|a, b| a.file() == b.file() && a.row() <= b.row()) {
            let text = of_file[0].file().map(&text_of);
            let mut lines = text.as_ref().map_or("", T::as_ref).split('\n').enumerate().peekable();
            for diagnostic in of_file {
                while lines.next_if(|(row, _)| Some(*row) < diagnostic.row()).is_some() {}
                marked.push(
                    diagnostic.marked_in(diagnostic.row().and(lines.peek()).map(|(_, line)| *line)),
                );
            }
        }
        marked
    }

    fn file(&self) -> Option<&str> {
        Some(&self.place.as_ref()?.file)
    }

    /// The zero-based index of the diagnostic's line.
    fn row(&self) -> Option<usize> {
        usize::try_from(self.place.as_ref()?.line).ok()?.checked_sub(1)
    }

    fn marked_in(&self, line: Option<&str>) -> String {
        let line = line.filter(|line| line.len() <= MAX_MARKED_LINE && !may_hold_secret(line));
        let excerpt = self.place.as_ref().and_then(|place| place.excerpt(line?));
        let Some(excerpt) = excerpt else { return self.to_string() };
        Self { message: format!("{}\n{excerpt}", self.message), ..self.clone() }.to_string()
    }

    #[must_use]
    pub fn is_error(&self) -> bool {
        self.severity == Severity::Error
    }
}

/// A source excerpt shows at most this many characters around the diagnostic's column.
const EXCERPT: usize = 96;
/// Lines longer than this many bytes get no excerpt, because each diagnostic would scan the whole
/// line again.
const MAX_MARKED_LINE: usize = 16 << 10;

/// Whether the line has a setting whose value is secret. Diagnostics end up in the logs of
/// automation, so they do not quote such a line.
fn may_hold_secret(line: &str) -> bool {
    let mut words = line.split(|c: char| !c.is_alphanumeric() && c != '_');
    // `key` and `value` are the two spellings of an `auth_hmac` key.
    let secret =
        "auth_pass key value webhook slack ntfy alertmanager smtp_password script_environment";
    words.any(|word| secret.split(' ').any(|name| name == word))
        // In a list of several lines, a webhook's URL stands without its setting's name.
        || line.contains("://")
        // So does an entry of `script_environment`.
        || line.split(['"', '\'']).skip(1).any(sets_variable)
}

fn sets_variable(text: &str) -> bool {
    let rest = text.trim_start_matches(|c: char| c.is_alphanumeric() || "_-".contains(c));
    rest != text && rest.starts_with('=')
}

impl Place {
    /// Returns `line` and a second line that underlines the word at this position.
    fn excerpt(&self, line: &str) -> Option<String> {
        let line: Vec<char> = line.trim_end_matches('\r').chars().collect();
        let column = usize::try_from(self.column).ok()?.checked_sub(1)?;
        // The column may be just past the last character, when something is missing there.
        if line.is_empty() || column > line.len() {
            return None;
        }
        let indent = line.iter().take_while(|c| c.is_whitespace()).count().min(column);
        // A tab would shift the mark, and other control characters could disturb the terminal.
        let shown = |c: &char| if c.is_control() { ' ' } else { *c };
        let start = indent.max((column + 1).saturating_sub(EXCERPT / 2));
        let end = line.len().min(start + EXCERPT).max(column);
        let excerpt: String = line[start..end].iter().map(shown).collect();
        let width = word(&line[column..end]).max(1);
        Some(format!("  | {excerpt}\n  | {:1$}{2}", "", column - start, "^".repeat(width)))
    }
}

/// The length of the word at the start of `rest`, up to its closing quote or a delimiter.
fn word(rest: &[char]) -> usize {
    let ends = |c: &char| c.is_whitespace() || "{}[],=()".contains(*c);
    match rest.first() {
        Some(quote @ ('"' | '\'')) => {
            let close = rest.iter().skip(1).position(|c| c == quote);
            close.map_or(rest.len(), |close| close + 2)
        }
        Some(_) | None => rest.iter().take_while(|c| !ends(c)).count(),
    }
}

impl fmt::Display for Severity {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Warning => "warning",
            Self::Error => "error",
        })
    }
}

impl fmt::Display for Place {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}:{}:{}", self.file, self.line, self.column)
    }
}

/// Formats as `file:line:column: severity: message`, with the hint on the next line.
impl fmt::Display for Diagnostic {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if let Some(place) = &self.place {
            write!(f, "{place}: ")?;
        }
        write!(f, "{}: {}", self.severity, self.message)?;
        match &self.hint {
            Some(hint) => write!(f, "\n  hint: {hint}"),
            None => Ok(()),
        }
    }
}

/// At most this many errors are kept, and as many warnings. The limit bounds memory use when every
/// line of a file has an error.
pub(crate) const MAX_DIAGNOSTICS: usize = 1000;

/// Collects diagnostics without duplicates, and at most [`MAX_DIAGNOSTICS`] of each severity.
#[derive(Clone, Debug, Default)]
pub(crate) struct DiagnosticSet {
    kept: Vec<Diagnostic>,
    known: BTreeSet<Diagnostic>,
    errors: SeverityCount,
    warnings: SeverityCount,
}

#[derive(Clone, Debug, Default)]
struct SeverityCount {
    count: usize,
    /// The notice that further diagnostics were dropped, at the position of the first dropped one.
    more: Option<Diagnostic>,
}

impl DiagnosticSet {
    pub(crate) fn push(&mut self, diagnostic: Diagnostic) {
        // An invalid keepalived `$definition` yields the same diagnostic at every use.
        if self.known.contains(&diagnostic) {
            return;
        }
        let kept = match diagnostic.severity {
            Severity::Error => &mut self.errors,
            Severity::Warning => &mut self.warnings,
        };
        if kept.count < MAX_DIAGNOSTICS {
            kept.count += 1;
            self.known.insert(diagnostic.clone());
            self.kept.push(diagnostic);
        } else if kept.more.is_none() {
            let Diagnostic { severity, place, .. } = diagnostic;
            let message = too_many_message(severity);
            kept.more = Some(Diagnostic { severity, place, message, hint: None });
        }
    }

    /// The diagnostics in the order in which they were added.
    pub(crate) fn iter(&self) -> impl Iterator<Item = &Diagnostic> {
        self.kept.iter()
    }

    /// Whether a further warning would be dropped.
    pub(crate) fn is_full_of_warnings(&self) -> bool {
        self.warnings.count >= MAX_DIAGNOSTICS
    }

    pub(crate) fn is_full_of_errors(&self) -> bool {
        self.errors.count >= MAX_DIAGNOSTICS
    }

    pub(crate) fn has_dropped_errors(&self) -> bool {
        self.errors.more.is_some()
    }

    /// Errors and warnings sorted by position. Diagnostics without a position come first.
    pub(crate) fn sorted(self) -> Vec<Diagnostic> {
        let mut all = self.kept;
        all.extend(self.errors.more);
        all.extend(self.warnings.more);
        all.sort_by(|a, b| a.place.cmp(&b.place));
        all
    }
}

impl Extend<Diagnostic> for DiagnosticSet {
    fn extend<I: IntoIterator<Item = Diagnostic>>(&mut self, all: I) {
        all.into_iter().for_each(|diagnostic| self.push(diagnostic));
    }
}

/// The notice that replaces diagnostics over the limit.
pub(crate) fn too_many_message(severity: Severity) -> String {
    format!("there are more than {MAX_DIAGNOSTICS} {severity}s; the rest are not shown")
}

/// Truncates a long name so that it fits in a message.
pub(crate) fn truncate_name(name: &str) -> String {
    const SHOWN: usize = 64;
    match name.char_indices().nth(SHOWN) {
        Some((end, _)) => format!("{}...", name.get(..end).unwrap_or_default()),
        None => name.to_owned(),
    }
}

/// Joins up to 20 names for a hint, and counts the rest.
pub(crate) fn join_names<T: fmt::Display>(names: impl ExactSizeIterator<Item = T>) -> String {
    const SHOWN: usize = 20;
    let count = names.len();
    let shown: Vec<String> =
        names.take(SHOWN).map(|name| truncate_name(&name.to_string())).collect();
    match count.checked_sub(SHOWN) {
        None | Some(0) => shown.join(", "),
        Some(more) => format!("{} and {more} more", shown.join(", ")),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn marked(text: &str, line: u32, column: u32) -> String {
        let place = Place { file: "a.conf".to_owned(), line, column };
        Diagnostic::error(Some(place), "no").hint("yes").marked(text)
    }

    #[test]
    fn the_word_at_the_place_is_marked() {
        let text = "a {\n\tpriority \"1 0\" x\n}\n";
        let expected =
            "a.conf:2:11: error: no\n  | priority \"1 0\" x\n  |          ^^^^^\n  hint: yes";
        assert_eq!(marked(text, 2, 11), expected);
        assert!(marked("vip=[1,2]", 1, 6).contains("\n  | vip=[1,2]\n  |      ^\n"));
        assert!(marked("vip =\r\n", 1, 6).contains("\n  | vip =\n  |      ^\n"));
        assert!(marked("{", 1, 1).contains("\n  | {\n  | ^\n"));
    }

    #[test]
    fn a_line_with_a_secret_is_not_quoted() {
        for line in [
            "  auth_pass hunter2",
            "  key 1 hunter2",
            r#"auth_hmac.keys = [{ id = 0, value = "hunter2" }]"#,
            r#"webhook = ["ftp://user:hunter2@example.org"]"#,
            r#"  "https://example.org/hunter2","#,
        ] {
            assert!(!marked(line, 1, 3).contains("hunter2"), "{line}");
        }
    }

    #[test]
    fn all_marked_gives_the_same_text_as_marked() {
        let text_of = |file: &str| format!("{file}1\n{file}2\n{file}3");
        let all =
            [("a", 1), ("a", 3), ("a", 3), ("a", 2), ("b", 2), ("b", 9)].map(|(file, line)| {
                Diagnostic::error(Some(Place { file: file.to_owned(), line, column: 1 }), "no")
            });
        let each = all
            .each_ref()
            .map(|diagnostic| diagnostic.marked(&text_of(diagnostic.file().unwrap())));
        assert_eq!(Diagnostic::all_marked(&all.each_ref(), text_of), each);
    }

    #[test]
    fn a_place_outside_the_text_marks_nothing() {
        for (line, column) in [(9, 1), (1, 9), (0, 0), (2, 1), (u32::MAX, u32::MAX)] {
            assert_eq!(marked("ab\n", line, column).lines().count(), 2, "{line}:{column}");
        }
    }

    #[test]
    fn a_long_line_is_cut_around_its_place() {
        let text = format!("{}here{}", "x".repeat(500), "y".repeat(500));
        let shown = marked(&text, 1, 501);
        let lines: Vec<&str> = shown.lines().collect();
        let at = lines[2].find('^').unwrap();
        assert!(lines[1][at..].starts_with("here") && lines[1].len() < 110, "{shown}");
    }
}
