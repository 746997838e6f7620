//! Reports the characters that web pages and word processors put in place of ASCII.

use std::collections::BTreeSet;

use super::lex::Char;
use crate::keepalived::report::Report;
use crate::text::Lookalike;

/// Keywords whose argument may contain any characters in keepalived.
const FREE_TEXT: [&str; 3] = ["auth_pass", "router_id", "regex"];

/// Reports characters that only look like ASCII. If a typographic quote is reported as an error, it
/// is also replaced with an ASCII quote. `warned` holds the characters that were already reported
/// for this file.
pub(super) fn check_lookalikes(
    mut line: Vec<Char>,
    warned: &mut BTreeSet<char>,
    report: &mut Report,
) -> Vec<Char> {
    if line.iter().all(|ch| ch.c.is_ascii()) {
        return line;
    }
    let text: String = line.iter().map(|ch| ch.c).collect();
    let is_free = text.split_whitespace().any(|word| FREE_TEXT.contains(&word));
    let is_unclosed = text.matches('"').count() % 2 == 1;
    let mut quote = None;
    let mut begins_word = true;
    let mut refused = false;
    line.retain_mut(|ch| {
        let is_first = std::mem::replace(&mut begins_word, ch.c.is_whitespace());
        let Some(odd) = Lookalike::of(ch.c) else {
            if quote == Some(ch.c) {
                quote = None;
            } else if quote.is_none() && (ch.c == '"' || (ch.c == '\'' && is_first)) {
                quote = Some(ch.c);
            }
            return true;
        };
        let is_bare = quote.is_none();
        if odd.is_quote() && (refused || is_unclosed || (is_first && is_bare && !is_free)) {
            if !std::mem::replace(&mut refused, true) {
                report.error(ch.at, odd.to_string(), &odd.hint());
            }
            // Substitute a plain quote, so that the rest of the line causes no further errors.
            ch.c = odd.meant.unwrap_or(ch.c);
        } else if (is_first || is_bare || !odd.is_visible()) && warned.insert(ch.c) {
            let message = format!("{odd}, which keepalived reads as a part of the word");
            report.warn(ch.at, message, &format!("{}, here and elsewhere in the file", odd.hint()));
        }
        odd.meant.is_some() || !is_bare
    });
    line
}
