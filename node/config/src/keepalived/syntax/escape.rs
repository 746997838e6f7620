//! Backslash escapes. keepalived interprets C escapes in scripts, process names and regular
//! expressions, and takes all other arguments literally.

use std::iter::Peekable;
use std::str::Chars;

use super::lex::Word;

impl Word {
    /// The word with its C escapes interpreted, inside and outside quotes. keepalived does this
    /// after `script`, `notify`, `process` and `regex` (`alloc_strvec_quoted_escaped`). For
    /// example, `\\d` reaches PCRE2 as `\d`.
    pub(crate) fn unescaped(&self) -> String {
        let Some(source) = &self.escaped else { return self.text.clone() };
        let mut out = String::new();
        let mut quote = None;
        let mut rest = source.chars().peekable();
        while let Some(c) = rest.next() {
            match (quote, c) {
                (Some(open), c) if c == open => quote = None,
                (None, '"' | '\'') => quote = Some(c),
                (_, '\\') => out.push(escape(&mut rest)),
                (_, c) => out.push(c),
            }
        }
        out
    }
}

fn escape(rest: &mut Peekable<Chars<'_>>) -> char {
    let Some(c) = rest.next() else { return '\\' };
    let read = match c {
        'x' if rest.peek().is_some_and(char::is_ascii_hexdigit) => byte(rest, 0, 16, usize::MAX),
        '0'..='7' => byte(rest, c.to_digit(8).unwrap_or(0), 8, 2),
        'c' if rest.peek().is_some() => char::from_u32(rest.next().map_or(0, u32::from) & 0x1f),
        other => Some(escaped_letter(other)),
    };
    read.unwrap_or(c)
}

/// The character that a backslash before `letter` stands for, such as a newline for `n`.
pub(crate) fn escaped_letter(letter: char) -> char {
    match letter {
        'a' => '\u{7}',
        'b' => '\u{8}',
        'E' => '\u{1b}',
        'f' => '\u{c}',
        'n' => '\n',
        'r' => '\r',
        't' => '\t',
        'v' => '\u{b}',
        other => other,
    }
}

/// Reads up to `most` more digits of a numeric escape and keeps the low eight bits.
fn byte(rest: &mut Peekable<Chars<'_>>, first: u32, base: u32, most: usize) -> Option<char> {
    let mut value = first;
    let mut digits = 0;
    while digits < most
        && let Some(digit) = rest.peek().and_then(|c| c.to_digit(base))
    {
        value = (value * base + digit) & 0xff;
        digits += 1;
        rest.next();
    }
    char::from_u32(value)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::keepalived::report::Pos;

    #[test]
    fn a_word_is_unescaped_once() {
        let read = |source: &str| {
            let (at, escaped) = (Pos::default(), Some(source.to_owned()));
            Word { text: String::new(), at, escaped, quoted: false }.unescaped()
        };
        assert_eq!(read(r#""a\\d+ \"b\"""#), r#"a\d+ "b""#);
        assert_eq!(read(r"a\\.b\.c"), r"a\.b.c");
        assert_eq!(read(r"\x41\102\tq"), "AB\tq");
        assert_eq!(read(r"\x00041\1023"), "AB3");
        assert_eq!(read(r"\xyz\c\9"), "xyz\u{1c}9");
        assert_eq!(read(r"\a\b\E\f\n\r\v"), "\u{7}\u{8}\u{1b}\u{c}\n\r\u{b}");
        assert_eq!(read(r#"'a "b"' "c 'd'""#), r#"a "b" c 'd'"#);
    }
}
