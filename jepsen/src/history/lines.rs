//! Reads and writes a history as JSON lines, with one operation per line.

use super::Op;

/// A line that can't be read.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("line {line}: {why}")]
pub struct LineError {
    pub line: usize,
    pub why: String,
}

impl LineError {
    pub(super) fn new(line: usize, why: &impl ToString) -> LineError {
        LineError { line, why: why.to_string() }
    }
}

/// Formats a history as one JSON object per line.
#[must_use]
pub fn to_lines(history: &[Op]) -> String {
    let mut out = String::new();
    for op in history {
        out.push_str(&serde_json::to_string(op).expect("an operation is always valid JSON"));
        out.push('\n');
    }
    out
}

/// Parses the output of [`to_lines`]. Checkers may rely on what is validated here: indices count up
/// from 0, and time never decreases.
///
/// # Errors
/// If a line is not an operation, or is out of order. The error names the first such line.
pub fn from_lines(text: &str) -> Result<Vec<Op>, LineError> {
    let mut history: Vec<Op> = Vec::new();
    for (number, line) in (1..).zip(text.lines()) {
        let op: Op = serde_json::from_str(line).map_err(|error| LineError::new(number, &error))?;
        let (next, now_ns) = (history.len() as u64, history.last().map_or(0, |op| op.time_ns));
        if op.index != next {
            let why = format!("expected index {next}, found {}; lines are missing", op.index);
            return Err(LineError { line: number, why });
        }
        if op.time_ns < now_ns {
            let why = format!("time goes backwards, from {now_ns} to {}", op.time_ns);
            return Err(LineError { line: number, why });
        }
        history.push(op);
    }
    Ok(history)
}
