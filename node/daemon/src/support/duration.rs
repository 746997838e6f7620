//! Parses durations such as `1h 30m`.

use std::time::Duration;

/// `None` if `text` is no duration, or too long a duration.
#[must_use]
pub fn parse_duration(text: &str) -> Option<Duration> {
    // humantime panics if a carry overflows its sum, so first add the terms up here.
    let mut rest = text;
    let mut sum = Duration::ZERO;
    while let Some(unit) = rest.find(char::is_alphabetic) {
        let next = rest[unit..].trim_start_matches(char::is_alphabetic);
        sum = sum.checked_add(humantime::parse_duration(rest.strip_suffix(next)?).ok()?)?;
        rest = next;
    }
    humantime::parse_duration(text).ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_sum_that_overflows_is_no_duration() {
        for text in ["18446744073709551615s 1000ms", "0.5s18446744073709551615.5s", "1s0", "é", ""]
        {
            assert_eq!(parse_duration(text), None, "{text}");
        }
        for (text, millis) in [("0", 0), ("1m 30s", 90_000), (" 1.5 s500ms ", 2000)] {
            assert_eq!(parse_duration(text), Some(Duration::from_millis(millis)), "{text}");
        }
    }
}
