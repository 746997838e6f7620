//! Parsers for single words, such as numbers and durations.

use std::str::FromStr;

/// Joins words into a command line, quoted so that a shell would split it into the same words.
pub(super) fn shell_join(words: &[String]) -> String {
    let quoted = words.iter().map(|text| {
        let plain = |c: char| !c.is_whitespace() && !"\"'\\".contains(c);
        if !text.is_empty() && text.chars().all(plain) {
            return text.clone();
        }
        format!("'{}'", text.replace('\'', "'\\''"))
    });
    quoted.collect::<Vec<_>>().join(" ")
}

/// Accepts whatever `T` can parse.
pub(super) fn any<T: FromStr>(text: &str) -> Option<T> {
    text.parse().ok()
}

/// Parses a host's address. Like keepalived, it ignores a `/PREFIX` after it.
pub(super) fn host<T: FromStr>(text: &str) -> Option<T> {
    any(text.split_once('/').map_or(text, |(address, _)| address))
}

pub(super) fn number<T: Copy + FromStr + PartialOrd>(
    least: T,
    most: T,
) -> impl Fn(&str) -> Option<T> {
    move |text| text.parse().ok().filter(|value| (least..=most).contains(value))
}

/// Parses decimal seconds into milliseconds between `least` and `most`.
pub(super) fn timer(least: u32, most: u32) -> impl Fn(&str) -> Option<u32> {
    move |text| milliseconds(text).filter(|value| (least..=most).contains(value))
}

/// Parses decimal seconds into milliseconds; refuses a finer fraction.
fn milliseconds(text: &str) -> Option<u32> {
    seconds(text, 3)
}

/// Parses decimal seconds into microseconds, keepalived's own resolution.
pub(super) fn microseconds(text: &str) -> Option<u32> {
    seconds(text, 6)
}

/// Parses a fixed-point number: `1.25` with three `decimals` is 1250.
fn seconds(text: &str, decimals: usize) -> Option<u32> {
    let (whole, fraction) = text.split_once('.').unwrap_or((text, ""));
    let digits = |text: &str| text.chars().all(|c| c.is_ascii_digit());
    let fraction = fraction.trim_end_matches('0');
    if !digits(whole)
        || !digits(fraction)
        || fraction.len() > decimals
        || text.len() == text.matches('.').count()
    {
        return None;
    }
    let whole: u32 = if whole.is_empty() { 0 } else { whole.parse().ok()? };
    let parts: u32 = format!("{fraction:0<decimals$}").parse().ok()?;
    whole.checked_mul(10u32.pow(u32::try_from(decimals).ok()?))?.checked_add(parts)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn seconds_are_parsed_to_microseconds() {
        let cases =
            [("0", Some(0)), ("0.001", Some(1000)), ("0.000001", Some(1)), ("1", Some(1_000_000))];
        for (text, expected) in cases {
            assert_eq!(microseconds(text), expected, "{text:?}");
        }
        assert_eq!(microseconds("0.0000001"), None);
    }

    #[test]
    fn seconds_have_up_to_three_decimals() {
        let cases = [
            ("1", Some(1000)),
            ("0.01", Some(10)),
            (".5", Some(500)),
            ("2.", Some(2000)),
            ("1.250", Some(1250)),
            ("0.0005", None),
            ("", None),
            (".", None),
            ("-1", None),
            ("1s", None),
            ("99999999999", None),
        ];
        for (text, expected) in cases {
            assert_eq!(milliseconds(text), expected, "{text:?}");
        }
    }
}
