//! Keeps the end of the log in memory, for bug reports. Only the log's own thread adds to it.

use std::collections::VecDeque;
use std::sync::{Mutex, PoisonError};

const BYTES_MAX: usize = 256 << 10;

/// The lines, oldest first, and the sum of their lengths.
static RECENT: Mutex<(VecDeque<String>, usize)> = Mutex::new((VecDeque::new(), 0));

pub(super) fn keep(line: String) {
    let (lines, bytes) = &mut *RECENT.lock().unwrap_or_else(PoisonError::into_inner);
    *bytes += line.len();
    lines.push_back(line);
    while *bytes > BYTES_MAX
        && let Some(oldest) = lines.pop_front()
    {
        *bytes -= oldest.len();
    }
}

pub(crate) fn recent_lines() -> Vec<String> {
    RECENT.lock().unwrap_or_else(PoisonError::into_inner).0.iter().cloned().collect()
}
