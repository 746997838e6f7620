//! Decodes configuration files (encodings and line ends), and detects characters that only look
//! like ASCII.

use std::fmt;

/// Decodes a file in UTF-8, UTF-16 or UTF-32, and converts its line ends to LF. Invalid bytes
/// become U+FFFD.
#[must_use]
pub fn decode(bytes: &[u8]) -> String {
    // Without a byte order mark, zero bytes in the first two characters indicate UTF-16.
    let text = match bytes {
        [0xff, 0xfe, 0, 0, rest @ ..] => utf32(rest, u32::from_le_bytes),
        [0, 0, 0xfe, 0xff, rest @ ..] => utf32(rest, u32::from_be_bytes),
        [0xff, 0xfe, rest @ ..] | rest @ [1..=127, 0, 1..=127, 0, ..] => {
            utf16(rest, u16::from_le_bytes)
        }
        [0xfe, 0xff, rest @ ..] | rest @ [0, 1..=127, 0, 1..=127, ..] => {
            utf16(rest, u16::from_be_bytes)
        }
        _ => String::from_utf8_lossy(bytes).into_owned(),
    };
    if !text.contains('\r') {
        return text;
    }
    let text = text.replace("\r\r\n", "\n").replace("\r\n", "\n");
    // Convert lone CRs only if they are the file's usual line end. In an LF file, keepalived does
    // not end a line at a stray CR, so that CR must not end a comment here either.
    let ends_lines = text.matches('\r').count() >= text.matches('\n').count();
    if ends_lines { text.replace('\r', "\n") } else { text }
}

fn utf16(bytes: &[u8], unit: fn([u8; 2]) -> u16) -> String {
    let (units, rest) = bytes.as_chunks();
    collect(char::decode_utf16(units.iter().copied().map(unit)).map(Result::ok), rest)
}

fn utf32(bytes: &[u8], unit: fn([u8; 4]) -> u32) -> String {
    let (units, rest) = bytes.as_chunks();
    collect(units.iter().copied().map(unit).map(char::from_u32), rest)
}

/// `rest` holds the bytes of a truncated last character, if there is one.
fn collect(chars: impl Iterator<Item = Option<char>>, rest: &[u8]) -> String {
    let chars = chars.chain(rest.first().map(|_| None));
    chars.map(|c| c.unwrap_or(char::REPLACEMENT_CHARACTER)).collect()
}

/// A non-ASCII character that looks like an ASCII character, or is invisible.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Lookalike {
    found: char,
    name: &'static str,
    pub(crate) meant: Option<char>,
}

impl Lookalike {
    pub(crate) fn of(found: char) -> Option<Self> {
        let (name, meant) = match found {
            '\0'..='\x7f' => return None,
            '\u{a0}' | '\u{2007}' | '\u{202f}' => ("a non-breaking space", Some(' ')),
            _ if found.is_whitespace() => ("a typographic space", Some(' ')),
            '\u{201c}'..='\u{201f}' | '«' | '»' | '\u{2033}' | '\u{ff02}' => {
                ("a typographic quote", Some('"'))
            }
            '\u{2018}'..='\u{201b}' | '\u{2032}' => ("a typographic quote", Some('\'')),
            '\u{2010}'..='\u{2015}' | '\u{2212}' => ("a typographic dash", Some('-')),
            '\u{ff01}'..='\u{ff5e}' => {
                ("a full-width character", char::from_u32(u32::from(found) - 0xfee0))
            }
            '\u{ad}'
            | '\u{200b}'..='\u{200f}'
            | '\u{202a}'..='\u{202e}'
            | '\u{2060}'
            | '\u{feff}' => ("an invisible character", None),
            _ => return None,
        };
        Some(Self { found, name, meant })
    }

    pub(crate) fn is_quote(self) -> bool {
        matches!(self.meant, Some('"' | '\''))
    }

    pub(crate) fn is_visible(self) -> bool {
        !matches!(self.meant, None | Some(' '))
    }

    pub(crate) fn hint(self) -> String {
        match self.meant {
            None => "delete it".to_owned(),
            Some(' ') => "write a plain space".to_owned(),
            Some(meant) => format!("write {meant}"),
        }
    }
}

impl fmt::Display for Lookalike {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.is_visible() {
            true => write!(f, "{} is {}", self.found, self.name),
            false => write!(f, "this is {} (U+{:04X})", self.name, u32::from(self.found)),
        }
    }
}
