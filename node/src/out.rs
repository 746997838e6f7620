//! The only place that prints: data to stdout, messages to stderr.

use std::io::{ErrorKind, Write};
use std::process::ExitCode;

/// Prints `text`, ending in a newline. A closed pipe, as with `| head`, is no error.
pub(crate) fn data(text: &str) -> anyhow::Result<()> {
    let mut stdout = std::io::stdout().lock();
    let written = stdout.write_all(text.as_bytes()).and_then(|()| match text.ends_with('\n') {
        true => stdout.flush(),
        false => stdout.write_all(b"\n"),
    });
    match written {
        Err(error) if error.kind() == ErrorKind::BrokenPipe => Ok(()),
        other => Ok(other?),
    }
}

/// Like [`data`], but prints no newline for an empty text.
pub(crate) fn text(text: &str) -> anyhow::Result<()> {
    if text.is_empty() { Ok(()) } else { data(text) }
}

pub(crate) fn note(text: &str) {
    // Where stderr is closed there is nobody to tell.
    let _ = writeln!(std::io::stderr(), "{text}");
}

/// A line on a terminal's stderr that is overwritten in place, and erased in the end.
#[derive(Default)]
pub(crate) struct StatusLine {
    is_shown: bool,
}

impl StatusLine {
    pub(crate) fn show(&mut self, text: &str) {
        self.is_shown = true;
        let _ = write!(std::io::stderr(), "\r{text}\x1b[K");
    }
}

impl Drop for StatusLine {
    fn drop(&mut self) {
        if self.is_shown {
            self.show("");
        }
    }
}

/// Prints the error and its causes on one line: what failed, why, and if known, what to do.
pub(crate) fn fail(error: &anyhow::Error) -> ExitCode {
    let mut line = String::new();
    for one in error.chain() {
        let text = one.to_string();
        // Many errors already include their cause in their own message.
        if !line.contains(&text) {
            line.push_str(if line.is_empty() { "leasehold: " } else { ": " });
            line.push_str(&text);
        }
    }
    note(&line);
    ExitCode::FAILURE
}
