//! TOML to configuration: the cursor that codecs read from and report faults to.

use std::cell::{Cell, RefCell};
use std::ops::Range;

use leasehold_model::Config;
use toml::Spanned;
use toml::de::{DeArray, DeTable, DeValue};

use super::settings::DOCUMENT;
use super::spelling;
use crate::diagnostic::{Diagnostic, Found, Place, Places, Severity};

pub(crate) struct Reading {
    /// Has stand-ins for faulty values; `places` marks those as unread.
    pub(crate) config: Config,
    pub(crate) places: Places,
    pub(crate) diagnostics: Found,
}

pub(crate) fn read(file: &str, text: &str) -> Reading {
    let lines = Lines::new(file, text);
    let reader = Reader { lines, places: RefCell::default(), diagnostics: RefCell::default() };
    let (root, errors) = DeTable::parse_recoverable(text);
    for error in &errors {
        reader.report(Severity::Error, &error.span().unwrap_or(0..0), error.message().trim(), "");
    }
    let root = Spanned::new(root.span(), DeValue::Table(root.into_inner()));
    let at = At { reader: &reader, parent: None, name: "the document", value: &root };
    let config = if errors.is_empty() {
        (DOCUMENT.read)(&at).unwrap_or_default()
    } else {
        // The meaning of a broken line is unknown: further checks would blame correct lines.
        at.mark_unread();
        Config::default()
    };
    Reading { config, places: reader.places.take(), diagnostics: reader.diagnostics.take() }
}

/// A value of the document, and the path to it.
pub(crate) struct At<'a> {
    reader: &'a Reader<'a>,
    parent: Option<&'a At<'a>>,
    /// Its key, or its index in a list.
    pub(super) name: &'a str,
    value: &'a Spanned<DeValue<'a>>,
}

/// Moving through the document.
impl<'a> At<'a> {
    pub(super) fn value(&self) -> &'a DeValue<'a> {
        self.value.get_ref()
    }

    pub(super) fn is(&self, toml_type: &str) -> bool {
        self.value().type_str() == toml_type
    }

    pub(super) fn table(&self) -> Option<&'a DeTable<'a>> {
        self.value().as_table().or_else(|| self.mistyped("a table"))
    }

    pub(super) fn array(&self) -> Option<&'a DeArray<'a>> {
        self.value().as_array().or_else(|| self.mistyped("a list"))
    }

    pub(super) fn has(&self, key: &str) -> bool {
        self.value().get(key).is_some()
    }

    pub(super) fn get(&'a self, key: &'a str) -> Option<Self> {
        Some(self.child(key, self.value().get(key)?))
    }

    /// Steps to a value inside this one, and records its place for the checks of meaning.
    pub(super) fn child(&'a self, name: &'a str, value: &'a Spanned<DeValue<'a>>) -> Self {
        let child = Self { reader: self.reader, parent: Some(self), name, value };
        self.reader.places.borrow_mut().put(&child.path(), self.reader.lines.place(&value.span()));
        child
    }

    /// The path of `key` with the place of this table, to report on a key that may be absent.
    pub(super) fn in_place_of(&'a self, key: &'a str) -> Self {
        Self { parent: Some(self), name: key, ..*self }
    }

    /// See [`Places::reorder`].
    pub(super) fn reorder(&self, list: &str, order: &[usize]) {
        self.reader.places.borrow_mut().reorder(list, order);
    }

    fn path(&self) -> Vec<&'a str> {
        let Some(parent) = self.parent else { return Vec::new() };
        let mut path = parent.path();
        path.push(self.name);
        path
    }
}

/// Reporting. An empty hint is no hint.
impl At<'_> {
    pub(super) fn error(&self, message: &str, hint: &str) {
        self.reader.report(Severity::Error, &self.value.span(), message, hint);
        self.mark_unread();
    }

    /// Reports an error, and returns `None` for the codec to pass on.
    pub(super) fn refuse<V>(&self, message: String, hint: &str) -> Option<V> {
        self.error(&message, hint);
        None
    }

    pub(super) fn mistyped<V>(&self, wanted: &str) -> Option<V> {
        let name = match self.parent {
            Some(list) if self.name.parse::<usize>().is_ok() => format!("an item of {}", list.name),
            Some(_) | None => self.name.to_owned(),
        };
        self.refuse(format!("{name} is {wanted}, not a TOML {}", self.value().type_str()), "")
    }

    pub(super) fn require(&self, key: &str) {
        if !self.has(key) {
            self.in_place_of(key).error(&format!("{key} is missing"), "");
        }
    }

    pub(super) fn refuse_unknown_keys(&self, table: &DeTable<'_>, noun: &str, known: &[&str]) {
        for key in table.keys().filter(|key| !known.contains(&&**key.get_ref())) {
            let message = format!("{} is no setting of {noun}", key.get_ref());
            if self.reader.diagnostics.borrow().is_full_of_errors() {
                // This error only triggers the line that says there are more: it needs no hint.
                return self.reader.report(Severity::Error, &key.span(), &message, "");
            }
            let hint = match spelling::nearest(key.get_ref(), known) {
                Some(near) => format!("did you mean {near}?"),
                None => format!("settings are {}", known.join(", ")),
            };
            self.reader.report(Severity::Error, &key.span(), &message, &hint);
        }
    }

    /// Warns "`key` `complaint`", if this table has the key.
    pub(super) fn warn_of(&self, key: &str, complaint: &str, hint: &str) {
        if let Some(value) = self.value().get(key) {
            let message = format!("{key} {complaint}");
            self.reader.report(Severity::Warning, &value.span(), &message, hint);
        }
    }

    /// See [`Places::put_unread`].
    pub(super) fn mark_unread(&self) {
        self.reader.places.borrow_mut().put_unread(&self.path());
    }

    pub(super) fn was_read(&self) -> bool {
        let path: Vec<String> = self.path().into_iter().map(str::to_owned).collect();
        self.reader.places.borrow().was_read(&path)
    }
}

struct Reader<'a> {
    lines: Lines<'a>,
    places: RefCell<Places>,
    diagnostics: RefCell<Found>,
}

impl Reader<'_> {
    fn report(&self, severity: Severity, span: &Range<usize>, message: &str, hint: &str) {
        self.diagnostics.borrow_mut().push(Diagnostic {
            severity,
            place: Some(self.lines.place(span)),
            message: message.to_owned(),
            hint: (!hint.is_empty()).then(|| hint.to_owned()),
        });
    }
}

/// Turns byte offsets into lines and columns.
struct Lines<'a> {
    file: &'a str,
    text: &'a str,
    starts: Vec<usize>,
    /// Line, offset and column of the last answer. Counting goes on from there, so that a long
    /// line is not counted from its start for each value in it.
    last: Cell<(usize, usize, usize)>,
}

impl<'a> Lines<'a> {
    fn new(file: &'a str, text: &'a str) -> Self {
        let after_newlines = text.match_indices('\n').map(|(index, _)| index + 1);
        let starts = std::iter::once(0).chain(after_newlines).collect();
        Self { file, text, starts, last: Cell::default() }
    }

    fn place(&self, span: &Range<usize>) -> Place {
        let offset = span.start;
        let line = self.starts.partition_point(|start| *start <= offset).max(1);
        let (from, column) = match self.last.get() {
            (last_line, from, column) if last_line == line => (from, column),
            _ => (self.starts[line - 1], 1),
        };
        let between = self.text.get(from.min(offset)..from.max(offset)).unwrap_or_default();
        let count = between.chars().count();
        let column = if from <= offset { column + count } else { column.saturating_sub(count) };
        self.last.set((line, offset, column));
        Place {
            file: self.file.to_owned(),
            line: u32::try_from(line).unwrap_or(u32::MAX),
            column: u32::try_from(column).unwrap_or(u32::MAX),
        }
    }
}
