//! Parses text into TOML values, within a memory limit, and explains common syntax errors.

use std::collections::BTreeSet;

use toml::Spanned;
use toml::de::{DeTable, DeValue};
use toml_parser::Source;
use toml_parser::lexer::TokenKind;

use crate::diagnostic::{Diagnostic, DiagnosticSet, MAX_DIAGNOSTICS, Place};
use crate::text::Lookalike;

/// The most memory that the parser may need for a document.
const MAX_MEMORY: usize = 880 << 20;
/// The limit on tables. Each table may become a virtual server, which doubles its memory use.
const MAX_TABLES: usize = 400_000;
/// In a text longer than this, only the first syntax error is reported, because the parser does not
/// limit the number of errors.
const MAX_RECOVERED: usize = 512 << 10;

pub(super) fn parse<'a>(
    text: &'a str,
    lines: &Lines<'_>,
    found: &mut DiagnosticSet,
) -> Option<Spanned<DeValue<'a>>> {
    if let Some(offset) = memory_limit_offset(text) {
        let message = format!(
            "there are too many tables and values: the limits are {MAX_TABLES} tables and {} MiB \
             of memory",
            MAX_MEMORY >> 20
        );
        found.push(Diagnostic::error(Some(lines.place(offset)), message));
        return None;
    }
    let errors = match DeTable::parse(text) {
        Ok(root) => return Some(Spanned::new(root.span(), DeValue::Table(root.into_inner()))),
        Err(first) if text.len() > MAX_RECOVERED => vec![first],
        Err(_) => DeTable::parse_recoverable(text).1,
    };
    let mut explained = BTreeSet::new();
    for (offset, error) in pasted(text).take(MAX_DIAGNOSTICS) {
        let place = lines.place(offset);
        if explained.insert(place.line) {
            found.push(Diagnostic { place: Some(place), ..error });
        }
    }
    for error in errors {
        let place = lines.place(error.span().map_or(0, |span| span.start));
        if explained.contains(&place.line) {
            continue;
        }
        // The parser has several messages for excessive nesting. All of them mention recursion.
        if error.message().contains("recursion") {
            explained.insert(place.line);
            let error = Diagnostic::error(Some(place), "tables or lists are nested too deeply");
            found.push(error.hint("check for brackets that are not closed"));
        } else {
            found.push(Diagnostic::error(Some(place), error.message().trim()));
        }
    }
    None
}

/// Returns an error if [`decode`](crate::text::decode) had to replace an invalid byte outside the
/// comments.
#[must_use]
pub fn undecoded(file: &str, text: &str) -> Option<Diagnostic> {
    text.find(char::REPLACEMENT_CHARACTER)?;
    let offset = tokens(text)
        .filter(|(kind, ..)| *kind != TokenKind::Comment)
        .find_map(|(_, start, word)| Some(start + word.find(char::REPLACEMENT_CHARACTER)?))?;
    let place = Lines::new(file, text).place(offset);
    Some(
        Diagnostic::error(Some(place), "the text is not valid UTF-8")
            .hint("save the file as UTF-8"),
    )
}

/// The kind, offset and text of each token.
fn tokens(text: &str) -> impl Iterator<Item = (TokenKind, usize, &str)> {
    Source::new(text).lex().map(|token| {
        let span = token.span();
        (token.kind(), span.start(), text.get(span.start()..span.end()).unwrap_or_default())
    })
}

/// Finds errors that come from copying text out of a web page or a word processor.
pub(crate) fn pasted(text: &str) -> impl Iterator<Item = (usize, Diagnostic)> {
    tokens(text).filter_map(|(kind, start, word)| {
        if word.starts_with("```") {
            let error = Diagnostic::error(None, "``` is Markdown, not TOML");
            return Some((start, error.hint("remove this line")));
        }
        let is_string = matches!(kind, TokenKind::BasicString | TokenKind::LiteralString);
        let is_unclosed = is_string && word.chars().next() != word.chars().next_back();
        let (index, odd) = word
            .char_indices()
            .filter_map(|(index, c)| Some((index, Lookalike::of(c)?)))
            .find(|(_, odd)| kind == TokenKind::Atom || (is_unclosed && odd.is_quote()))?;
        Some((start + index, Diagnostic::error(None, odd.to_string()).hint(odd.hint())))
    })
}

/// Estimates the offset at which the parser would exceed [`MAX_MEMORY`]. The length of the text is
/// no guide: the two bytes `a.` create a table of a kilobyte.
fn memory_limit_offset(text: &str) -> Option<usize> {
    const TOKEN: usize = 24;
    const TABLE: usize = 1100;
    const KEYS_IN_TABLE: usize = 11;
    const FURTHER_KEY: usize = 400;
    const LIST: usize = 240;
    const ITEM: usize = 112;
    // The parser reserves a token for each byte.
    let mut bytes = text.len() * TOKEN;
    let mut tables = 0;
    let mut keys = 0;
    let mut begins_line = true;
    let over = tokens(text).find(|(kind, start, _)| {
        let before = text.get(..*start).unwrap_or_default();
        let is_table = *kind == TokenKind::LeftCurlyBracket
            || (*kind == TokenKind::LeftSquareBracket && begins_line)
            // In these headers, the dots refer to existing tables and create none.
            || (*kind == TokenKind::Dot
                && !before.ends_with("[virtual_server")
                && !before.ends_with("[virtual_server.real_server"));
        bytes += TOKEN;
        if is_table {
            (bytes, tables, keys) = (bytes + TABLE, tables + 1, 0);
        } else if *kind == TokenKind::LeftSquareBracket {
            bytes += LIST;
        } else if *kind == TokenKind::Comma {
            bytes += ITEM;
        } else if *kind == TokenKind::Equals {
            keys += 1;
            bytes += if keys > KEYS_IN_TABLE { FURTHER_KEY } else { 0 };
        }
        begins_line =
            *kind == TokenKind::Newline || (begins_line && *kind == TokenKind::Whitespace);
        bytes > MAX_MEMORY || tables > MAX_TABLES
    });
    over.map(|(_, start, _)| start)
}

/// Turns byte offsets into lines and columns.
pub(super) struct Lines<'a> {
    pub(super) file: &'a str,
    starts: Vec<u32>,
    /// The offsets of UTF-8 continuation bytes, which do not count as columns.
    continuations: Vec<u32>,
}

impl<'a> Lines<'a> {
    pub(super) fn new(file: &'a str, text: &str) -> Self {
        let mut lines = Self { file, starts: vec![0], continuations: Vec::new() };
        for (byte, offset) in text.bytes().zip(0..u32::MAX) {
            match byte {
                b'\n' => lines.starts.push(offset + 1),
                0x80..=0xbf => lines.continuations.push(offset),
                _ => {}
            }
        }
        lines
    }

    /// The line and column of a byte offset.
    pub(super) fn position(&self, offset: usize) -> (u32, u32) {
        let narrow = |number| u32::try_from(number).unwrap_or(u32::MAX);
        let chars_before =
            |end: u32| end - narrow(self.continuations.partition_point(|at| *at < end));
        let offset = narrow(offset);
        let line = self.starts.partition_point(|start| *start <= offset);
        (narrow(line), chars_before(offset) - chars_before(self.starts[line - 1]) + 1)
    }

    pub(super) fn place(&self, offset: usize) -> Place {
        let (line, column) = self.position(offset);
        Place { file: self.file.to_owned(), line, column }
    }
}
