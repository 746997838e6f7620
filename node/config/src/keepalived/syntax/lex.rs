//! Strips comments and splits text into words and braces. Each character keeps its original
//! position, even after a `$NAME` substitution or an include has moved it.

use std::collections::BTreeSet;

use super::expand::MAX_CHARS;
use super::pasted;
use crate::keepalived::report::{Pos, Report};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Char {
    pub(super) c: char,
    pub(super) at: Pos,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Word {
    pub(crate) text: String,
    pub(crate) at: Pos,
    /// The source text with its quotes, kept only if it has a backslash. See [`Word::unescaped`].
    pub(crate) escaped: Option<String>,
    /// The word begins with a quote, as in `script "/bin/check --fast"`.
    pub(crate) quoted: bool,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Token {
    Word(Word),
    Open(Pos),
    Close(Pos),
    /// Ends a keyword's arguments.
    Newline,
}

fn report_non_text(ch: Char, report: &mut Report) {
    match ch.c {
        '\0' => report.error(
            ch.at,
            "the file contains a NUL byte",
            "check that the file is an undamaged text file",
        ),
        _ => report.error(ch.at, "the text is not valid UTF-8", "save the file as UTF-8"),
    }
}

/// A source line.
pub(super) struct Line {
    /// The position where the line starts. It is stored separately because `chars` may be empty.
    pub(super) at: Pos,
    /// The text before the comment, if there is one.
    pub(super) chars: Vec<Char>,
    /// The source line was completely empty: no whitespace and no comment.
    pub(super) blank: bool,
}

/// Yields the lines of a file one at a time, because a [`Char`] takes 16 bytes per character.
pub(super) struct Lines<'a> {
    rest: std::str::Split<'a, char>,
    at: Pos,
    warned: BTreeSet<char>,
}

impl<'a> Lines<'a> {
    pub(super) fn new(file: u32, text: &'a str, report: &mut Report) -> Self {
        let at = Pos { file, line: 1, column: 1 };
        let unmarked = text.strip_prefix('\u{feff}');
        if unmarked.is_some() {
            let hint = "save the file without the mark; keepalived would read the mark as a part \
                        of the first keyword";
            report.warn(at, "the file begins with a byte order mark", hint);
        }
        Self { rest: unmarked.unwrap_or(text).split('\n'), at, warned: BTreeSet::new() }
    }

    pub(super) fn next(&mut self, report: &mut Report) -> Option<Line> {
        let line = self.rest.next()?.trim_end_matches('\r');
        let at = self.at;
        self.at.line = at.line.saturating_add(1);
        let located = line.chars().zip(1..).map(|(c, column)| Char { c, at: Pos { column, ..at } });
        let mut chars = uncommented(located, report);
        if chars.len() <= MAX_CHARS {
            chars = pasted::check_lookalikes(chars, &mut self.warned, report);
        }
        Some(Line { at, chars, blank: line.is_empty() })
    }
}

/// Strips the comment, as keepalived's `decomment` does. `#` or `!` starts a comment, except after
/// a backslash or inside double quotes. Single quotes make no difference.
fn uncommented(line: impl Iterator<Item = Char>, report: &mut Report) -> Vec<Char> {
    let mut kept: Vec<Char> = Vec::new();
    let mut quoted = false;
    let mut escaped = false;
    for ch in line {
        match ch.c {
            '#' | '!' if escaped && !quoted => {
                kept.pop();
                let message = format!(
                    "Leasehold reads `\\{}` as `{}`, but for keepalived 2.2 it starts a comment",
                    ch.c, ch.c
                );
                report.warn(
                    ch.at,
                    message,
                    "remove the backslash, and put the value in double quotes",
                );
            }
            _ if escaped => {}
            '#' | '!' if !quoted => break,
            '"' => quoted = !quoted,
            _ => {}
        }
        escaped = ch.c == '\\' && !escaped;
        kept.push(ch);
        if kept.len() > MAX_CHARS {
            // Stop collecting: the preprocessor will refuse a line this long.
            break;
        }
    }
    kept
}

/// The limit on tokens in all files of one node. It bounds memory, since a token is many times the
/// size of its text.
const MAX_TOKENS: usize = 3 << 19;

/// Splits expanded text into words, braces and line ends.
pub(super) fn tokens(chars: &[Char], report: &mut Report) -> Vec<Token> {
    let mut tokens = Vec::new();
    let mut rest = chars;
    let mut is_command = false;
    while let Some((first, after)) = rest.split_first() {
        if tokens.len() >= MAX_TOKENS {
            let message = format!("the configuration has more than {MAX_TOKENS} words and braces");
            report.error(first.at, message, "make the configuration smaller");
            return Vec::new();
        }
        match first.c {
            // Collapse empty lines.
            '\n' if tokens.last() == Some(&Token::Newline) => {}
            '\n' => tokens.push(Token::Newline),
            '{' => tokens.push(Token::Open(first.at)),
            '}' => tokens.push(Token::Close(first.at)),
            '\0' => report_non_text(*first, report),
            c if c.is_whitespace() => {}
            _ => {
                let is_argument = matches!(tokens.last(), Some(Token::Word(_)));
                let (word, length) = word(rest, is_argument && is_command, report);
                if !is_argument {
                    is_command = takes_single_quotes(&word.text);
                }
                tokens.push(Token::Word(word));
                rest = &rest[length..];
                continue;
            }
        }
        rest = after;
    }
    tokens.push(Token::Newline);
    tokens
}

/// keepalived treats `'` as a quote only in commands and regular expressions. Elsewhere, as in a
/// password, it is an ordinary character.
pub(super) fn takes_single_quotes(keyword: &str) -> bool {
    ["script", "misc_path", "quorum_up", "quorum_down", "regex"].contains(&keyword)
        || (keyword.starts_with("notify") && keyword != "notify_fifo")
        || ["startup_script", "shutdown_script"].contains(&keyword)
        || keyword.ends_with("_fifo_script")
}

/// The first word of `chars` and its length in the source. Quotes may open and close inside a word.
/// The braces of an undefined `${NAME}` belong to the word.
fn word(chars: &[Char], single_quotes: bool, report: &mut Report) -> (Word, usize) {
    let at = chars[0].at;
    let mut text = String::new();
    let mut quote: Option<char> = None;
    let mut parameter = false;
    let mut reported: Vec<char> = Vec::new();
    let mut index = 0;
    while let Some(ch) = chars.get(index) {
        let next = chars.get(index + 1).map(|next| next.c);
        match (quote, ch.c) {
            (_, '\n') => break,
            (_, invalid @ ('\0' | char::REPLACEMENT_CHARACTER)) => {
                if !reported.contains(&invalid) {
                    reported.push(invalid);
                    report_non_text(*ch, report);
                }
                text.push(invalid);
            }
            (Some(open), c) if c == open => quote = None,
            // An escaped quote does not close the string. Keep the backslash: only some keywords
            // interpret escapes.
            (Some(_), '\\') if next.is_some_and(|c| c != '\n') => {
                text.extend(['\\'].into_iter().chain(next));
                index += 1;
            }
            (Some(_), c) => text.push(c),
            (None, '\'') if !single_quotes || (index > 0 && !is_closed(&chars[index + 1..])) => {
                text.push('\'')
            }
            (None, '"' | '\'') => quote = Some(ch.c),
            (None, '{') if text.ends_with('$') => {
                parameter = true;
                text.push('{');
            }
            (None, '}') if parameter => {
                parameter = false;
                text.push('}');
            }
            (None, '{' | '}') => break,
            (None, c) if c.is_whitespace() && !parameter => break,
            (None, c) => text.push(c),
        }
        index += 1;
    }
    if quote.is_some() {
        report.error(at, "the quote is not closed", "close the quote on the same line");
    }
    let written = &chars[..index];
    let escaped = written.iter().any(|ch| ch.c == '\\');
    let escaped = escaped.then(|| written.iter().map(|ch| ch.c).collect());
    let quoted = chars[0].c == '"' || (single_quotes && chars[0].c == '\'');
    if !quoted && chars[0].c == '\'' {
        let message = "a single quote has no special meaning here: Leasehold and keepalived both \
             read it as a part of the word";
        report.warn(at, message, "to quote the value, write \" instead");
    }
    (Word { text, at, escaped, quoted }, index)
}

/// Whether a closing `'` follows on this line. If not, the opening `'` is an apostrophe, as in
/// `it's`.
fn is_closed(rest: &[Char]) -> bool {
    rest.iter().take_while(|ch| ch.c != '\n').any(|ch| ch.c == '\'')
}

#[cfg(test)]
mod tests {
    use super::*;

    fn words(line: &str) -> (Vec<String>, Vec<String>) {
        let mut report = Report::default();
        let file = report.open("a.conf");
        let chars = Lines::new(file, line, &mut report).next(&mut report).unwrap().chars;
        let words = tokens(&chars, &mut report).into_iter().filter_map(|token| match token {
            Token::Word(word) => Some(word.text),
            Token::Open(_) => Some("{".to_owned()),
            Token::Close(_) => Some("}".to_owned()),
            Token::Newline => None,
        });
        let words = words.collect();
        (
            words,
            report.diagnostics.sorted().into_iter().map(|diagnostic| diagnostic.message).collect(),
        )
    }

    #[test]
    fn comments_begin_outside_double_quotes() {
        let cases: [(&str, &[&str]); 7] = [
            ("a # b", &["a"]),
            ("a! b", &["a"]),
            (r##"a "b # c" d ! e"##, &["a", "b # c", "d"]),
            (r##"a "b\"#c" d"##, &["a", r##"b\"#c"##, "d"]),
            ("it's # one's", &["it's"]),
            (r"a \\# b", &["a", r"\\"]),
            ("a{b}c", &["a", "{", "b", "}", "c"]),
        ];
        for (line, expected) in cases {
            let expected = expected.iter().map(|word| (*word).to_owned()).collect();
            assert_eq!(words(line), (expected, vec![]), "{line}");
        }
    }

    #[test]
    fn quotes_join_words() {
        let cases: [(&str, &[&str]); 4] = [
            (r#"abcd" efg h jkl "mnop"#, &["abcd efg h jkl mnop"]),
            (r#"abcd "efg h jkl" mnop"#, &["abcd", "efg h jkl", "mnop"]),
            (r#"script 'a "b"' "c 'd'" """#, &["script", r#"a "b""#, "c 'd'", ""]),
            (r#""a\nb" c\d"#, &[r"a\nb", r"c\d"]),
        ];
        for (line, expected) in cases {
            let expected = expected.iter().map(|word| (*word).to_owned()).collect();
            assert_eq!(words(line), (expected, vec![]), "{line}");
        }
    }

    #[test]
    fn malformed_text_is_reported() {
        assert_eq!(words("\u{feff}a").1, ["the file begins with a byte order mark"]);
        assert_eq!(words(r"a\#b").0, ["a#b"]);
        assert_eq!(
            words(r"a\#b").1,
            [r"Leasehold reads `\#` as `#`, but for keepalived 2.2 it starts a comment"]
        );
        assert_eq!(words("a\0b").1, ["the file contains a NUL byte"]);
        assert_eq!(words("gr\u{fffd}\u{fffd}n").1, ["the text is not valid UTF-8"]);
        assert_eq!(words("# gr\u{fffd}n").1, Vec::<String>::new());
        assert_eq!(words("a \"b").1, ["the quote is not closed"]);
        assert_eq!(words("script 'b # c'").1, ["the quote is not closed"]);
    }
}
