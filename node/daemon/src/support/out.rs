//! All printing goes through this module: data to stdout, messages to stderr.

use std::io::{BufWriter, ErrorKind, IsTerminal, Write};
use std::os::fd::AsFd;
use std::process::ExitCode;

use anyhow::ensure;
use nix::sys::stat::{FileStat, Mode, fchmod, fstat};

/// Prints `text`, ending in a newline. A closed pipe, as with `| head`, is no error.
pub fn data(text: &str) -> anyhow::Result<()> {
    let mut stdout = std::io::stdout().lock();
    let written = stdout.write_all(text.as_bytes()).and_then(|()| match text.ends_with('\n') {
        true => stdout.flush(),
        false => stdout.write_all(b"\n"),
    });
    ignore_closed_pipe(written)
}

/// Like [`data`], for JSON that is too long to be held as text.
pub fn pretty_json(value: &impl serde::Serialize) -> anyhow::Result<()> {
    let mut stdout = BufWriter::with_capacity(1 << 16, std::io::stdout().lock());
    let written = serde_json::to_writer_pretty(&mut stdout, value).map_err(std::io::Error::from);
    ignore_closed_pipe(written.and_then(|()| stdout.write_all(b"\n")).and_then(|()| stdout.flush()))
}

fn ignore_closed_pipe(written: std::io::Result<()>) -> anyhow::Result<()> {
    match written {
        Err(error) if error.kind() == ErrorKind::BrokenPipe => Ok(()),
        other => Ok(other?),
    }
}

/// Call this before printing what may be a key, a secret, a token or a password. If stdout is a file
/// that others can use and the output `has_secrets`, only the file's owner keeps access to it.
pub fn keep_private(has_secrets: impl FnOnce() -> bool) -> anyhow::Result<()> {
    let stdout = std::io::stdout();
    ensure!(
        !is_shared_file(&stdout) || !has_secrets() || make_private(&stdout),
        "the output may have secrets, and its file can't be made private; redirect it to a file \
         that you own, on a file system with permissions"
    );
    Ok(())
}

/// Whether messages go to a file that others can use.
#[must_use]
pub fn is_stderr_shared() -> bool {
    is_shared_file(std::io::stderr())
}

fn is_shared_file(file: impl AsFd) -> bool {
    let is_shared = |mode| mode & libc::S_IFMT == libc::S_IFREG && mode & 0o077 != 0;
    fstat(file).is_ok_and(|found| is_shared(found.st_mode))
}

/// Returns whether the file is private afterwards: some file systems ignore a new mode. With an ACL,
/// the group's bits are its mask, so the users that it names lose their access too.
fn make_private(file: impl AsFd) -> bool {
    let of_owner = |found: FileStat| Mode::from_bits_truncate(found.st_mode & 0o700);
    let _ = fstat(&file).and_then(|found| fchmod(&file, of_owner(found)));
    !is_shared_file(file)
}

/// Like [`data`], but prints no newline for an empty text.
pub fn text(text: &str) -> anyhow::Result<()> {
    if text.is_empty() { Ok(()) } else { data(text) }
}

/// Prints a command's confirmation, as a line of text or as JSON.
pub fn done(message: &str, changed: bool, json: bool) -> anyhow::Result<()> {
    match json {
        true => data(&serde_json::json!({ "message": message, "changed": changed }).to_string()),
        false => data(message),
    }
}

/// The height of the terminal; `None` if stdout is not a terminal.
pub fn terminal_rows() -> Option<usize> {
    terminal_size().map(|(rows, _)| rows)
}

/// The width of the terminal; `None` if stdout is not a terminal.
pub fn terminal_columns() -> Option<usize> {
    terminal_size().map(|(_, columns)| columns)
}

fn terminal_size() -> Option<(usize, usize)> {
    let stdout = std::io::stdout();
    if !stdout.is_terminal() {
        return None;
    }
    let size = rustix::termios::tcgetwinsize(&stdout).ok()?;
    // A serial console reports a size of 0.
    let or = |count: u16, default| if count == 0 { default } else { usize::from(count) };
    Some((or(size.ws_row, 24), or(size.ws_col, 80)))
}

/// Redraws the terminal with as many lines of `text` as fit without scrolling.
pub fn screen(text: &str, rows: usize) -> anyhow::Result<()> {
    let lines = text.lines().count();
    let max_lines = rows.saturating_sub(2);
    let more = (lines > max_lines).then(|| format!("(lines not shown: {})", lines - max_lines));
    let shown = text.lines().take(max_lines).chain(more.as_deref());
    let shown: String = shown.map(|line| format!("{line}\x1b[K\n")).collect();
    let mut stdout = std::io::stdout().lock();
    write!(stdout, "\x1b[H{shown}\x1b[J")?;
    Ok(stdout.flush()?)
}

pub fn is_stderr_terminal() -> bool {
    std::io::stderr().is_terminal()
}

/// Whether stderr goes to whoever runs the command, as by `ssh` or a temporary file. A socket
/// or a file with a name is a log.
pub fn is_stderr_read_by_caller() -> bool {
    let is_private =
        |found: FileStat| found.st_mode & libc::S_IFMT == libc::S_IFIFO || found.st_nlink == 0;
    is_stderr_terminal() || fstat(std::io::stderr()).is_ok_and(is_private)
}

pub fn note(text: &str) {
    // If stderr is closed, the error can't be reported anywhere.
    let _ = writeln!(std::io::stderr(), "{text}");
}

/// A progress line on stderr that is overwritten in place, and erased on drop.
#[derive(Default)]
pub struct StatusLine {
    is_shown: bool,
}

impl StatusLine {
    pub fn show(&mut self, text: &str) {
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
pub fn fail(error: &anyhow::Error) -> ExitCode {
    let mut line = String::new();
    for cause in error.chain() {
        let text = cause.to_string();
        // Many errors already include their cause in their own message.
        if !line.contains(&text) {
            line.push_str(if line.is_empty() { "leasehold: " } else { ": " });
            line.push_str(&text);
        }
    }
    note(&line);
    ExitCode::FAILURE
}
