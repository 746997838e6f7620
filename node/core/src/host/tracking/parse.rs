//! Parses tracked files and matches tracked processes the way keepalived does.

use leasehold_model::{ParamMatch, TrackProcess};

/// The length to which the kernel truncates a process name: `TASK_COMM_LEN` without the NUL.
const COMM_BYTES: usize = 15;

/// Parses the leading number like strtol(3) with base 0: `0x10` is 16, `010` is 8, `abc` is 0.
/// Returns `None` beyond 32 bits; the caller then keeps the file's previous value.
#[must_use]
pub fn number(text: &str) -> Option<i64> {
    let text = text.trim_start();
    let (negative, digits) = match text.as_bytes().first() {
        Some(b'-') => (true, &text[1..]),
        Some(b'+') => (false, &text[1..]),
        _ => (false, text),
    };
    let hex = digits.strip_prefix("0x").or_else(|| digits.strip_prefix("0X"));
    let hex = hex.filter(|rest| rest.starts_with(|first: char| first.is_ascii_hexdigit()));
    let (digits, radix) = match hex {
        Some(rest) => (rest, 16),
        None if digits.starts_with('0') => (digits, 8),
        None => (digits, 10),
    };
    let end = digits.find(|character: char| !character.is_digit(radix)).unwrap_or(digits.len());
    if end == 0 {
        return Some(0);
    }
    let size = i64::from_str_radix(&digits[..end], radix).ok()?;
    let value = if negative { -size } else { size };
    i32::try_from(value).ok().map(i64::from)
}

/// A warning for the operator if the text is not a number or is too large for [`number`].
#[must_use]
pub fn content_warning(text: &str) -> Option<String> {
    let text = text.trim();
    let line = text.lines().next()?;
    let digits = line.strip_prefix(['-', '+']).unwrap_or(line);
    if !digits.starts_with(|first: char| first.is_ascii_digit()) {
        return Some(format!("{line:?} is not a number, and counts as 0"));
    }
    let far = number(text).is_none();
    far.then(|| format!("{line:?} does not fit in 32 bits, so the previous value is kept"))
}

/// Matches running processes against a `vrrp_track_process`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ProcessName {
    name: String,
    parameters: Vec<String>,
    param_match: ParamMatch,
    /// Compare the command line instead of the kernel's process name (`comm`).
    full: bool,
}

impl ProcessName {
    /// `words` is [`TrackProcess::process`] split into words. Returns `None` if it is empty.
    #[must_use]
    pub fn new(process: &TrackProcess, words: &[String]) -> Option<Self> {
        let (name, parameters) = words.split_first()?;
        let asks_parameters = match process.param_match {
            ParamMatch::Exact => !parameters.is_empty(),
            ParamMatch::Initial | ParamMatch::Partial => true,
        };
        // A path can only match the command line: `comm` is a base name.
        let full = process.full_command || asks_parameters || name.contains('/');
        let param_match = process.param_match;
        Some(Self { name: name.clone(), parameters: parameters.to_vec(), param_match, full })
    }

    /// Whether matching needs the command line, which costs more to read than `comm`.
    #[must_use]
    pub fn is_full(&self) -> bool {
        self.full
    }

    /// Whether a process matches. `comm` is its name in the kernel, and `command` is its command
    /// line, with a NUL after each argument.
    #[must_use]
    pub fn matches(&self, comm: &[u8], command: &[u8]) -> bool {
        if !self.full {
            let name = self.name.as_bytes();
            return comm == &name[..name.len().min(COMM_BYTES)];
        }
        let command = command.strip_suffix(&[0]).unwrap_or(command);
        let mut words = command.split(|byte| *byte == 0);
        if words.next() != Some(self.name.as_bytes()) {
            return false;
        }
        let given: Vec<&[u8]> = words.collect();
        let asked: Vec<&[u8]> = self.parameters.iter().map(String::as_bytes).collect();
        match self.param_match {
            ParamMatch::Exact => asked.is_empty() || given == asked,
            ParamMatch::Partial => given.starts_with(&asked),
            ParamMatch::Initial => match asked.split_last() {
                None => true,
                Some((last, before)) => {
                    given.starts_with(before)
                        && given.get(before.len()).is_some_and(|word| word.starts_with(last))
                }
            },
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn numbers_are_read_as_strtol_reads_them() {
        for (text, expected) in [
            ("", Some(0)),
            ("12\n", Some(12)),
            ("  -12 ", Some(-12)),
            ("+3x", Some(3)),
            ("0x1F", Some(31)),
            ("-0Xa", Some(-10)),
            ("0x", Some(0)),
            ("0xé", Some(0)),
            ("010", Some(8)),
            ("08", Some(0)),
            ("one", Some(0)),
            ("-", Some(0)),
            ("2147483647", Some(2_147_483_647)),
            ("2147483648", None),
            ("-2147483648", Some(-2_147_483_648)),
            ("-2147483649", None),
            ("99999999999999999999", None),
        ] {
            assert_eq!(number(text), expected, "{text:?}");
        }
    }
}
