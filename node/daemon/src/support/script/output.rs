//! Captures a program's standard error or output: keeps the end and discards the rest.
//!
//! A program may leave children that keep writing to the pipe. They must neither block nor die of
//! SIGPIPE, even after this daemon has exited. So the program's side of the pipe is open for
//! reading too, and is made non-blocking once the program has exited.

use std::convert::Infallible;
use std::fs::File;
use std::future::pending;
use std::io;
use std::os::fd::AsRawFd;
use std::process::Stdio;

use futures::future::join_all;
use nix::fcntl::{FcntlArg, OFlag, fcntl};
use tokio::net::unix::pipe::Receiver;

/// How many characters of a line are reported.
const REPORTED_CHARS_MAX: usize = 200;

/// How many bytes of output are kept. This allows for all that `ssh -G` prints.
const KEPT_MAX: usize = 16 * 1024;

/// The default capacity of a pipe (pipe(7)).
const PIPE_BYTES: usize = 64 * 1024;

pub(super) struct Output {
    reader: Receiver,
    /// The program's end of the pipe.
    end: File,
    tail: Vec<u8>,
}

impl Output {
    pub(super) fn open() -> io::Result<Self> {
        let (reader, writer) = io::pipe()?;
        let path = format!("/proc/self/fd/{}", writer.as_raw_fd());
        let end = File::options().read(true).write(true).open(path)?;
        let reader = Receiver::from_owned_fd(reader.into())?;
        Ok(Self { reader, end, tail: Vec::new() })
    }

    pub(super) fn for_program(&self) -> io::Result<Stdio> {
        self.end.try_clone().map(Stdio::from)
    }

    async fn listen(&mut self) -> Infallible {
        while self.reader.readable().await.is_ok() {
            let mut bytes = [0; 16 * 1024];
            if let Ok(length) = self.reader.try_read(&mut bytes) {
                self.keep(&bytes[..length]);
            }
        }
        pending().await
    }

    fn keep(&mut self, bytes: &[u8]) {
        self.tail.extend_from_slice(bytes);
        self.tail.drain(..self.tail.len().saturating_sub(KEPT_MAX));
    }

    /// All output that is kept.
    pub(super) fn text(&mut self) -> String {
        // Read directly, because tokio may not have noticed yet that the pipe is readable.
        let mut bytes = vec![0; PIPE_BYTES];
        if let Ok(length) = nix::unistd::read(&self.reader, &mut bytes) {
            self.keep(&bytes[..length]);
        }
        String::from_utf8_lossy(&self.tail).into_owned()
    }

    /// The last two non-empty lines of output, joined. One line is not enough: programs such as
    /// `killall` print the cause on the line before their final message.
    pub(super) fn line(&mut self) -> Option<String> {
        let text = without_escapes(&self.text());
        let lines = text.lines().map(str::trim).filter(|line| !line.is_empty());
        let tidy = |line: &str| {
            line.chars()
                .filter(|character| !character.is_control())
                .take(REPORTED_CHARS_MAX)
                .collect()
        };
        lines.rev().take(2).map(tidy).reduce(|last, before| format!("{before} / {last}"))
    }

    /// Makes the program's end non-blocking: writes to a full pipe fail from now on.
    pub(super) fn release(&self) {
        if let Ok(flags) = fcntl(&self.end, FcntlArg::F_GETFL) {
            let flags = OFlag::from_bits_retain(flags) | OFlag::O_NONBLOCK;
            let _ = fcntl(&self.end, FcntlArg::F_SETFL(flags));
        }
    }
}

/// Removes a terminal's escape sequences, such as colours (ECMA-48).
fn without_escapes(text: &str) -> String {
    let mut parts = text.split('\x1b');
    let mut plain = parts.next().unwrap_or_default().to_owned();
    for part in parts {
        let split = match part.split_at_checked(1) {
            Some(("[", rest)) => rest.split_once(|last| !(' '..='?').contains(&last)),
            // A title or a link ends with a bell, or with the next escape.
            Some(("]", rest)) => rest.split_once('\x07'),
            _ => part.split_once(|last| !(' '..='/').contains(&last)),
        };
        plain.extend(split.map(|(_, after)| after));
    }
    plain
}

/// Drains the pipes, so that the program never blocks. Runs until the caller drops it.
pub(super) async fn listen(outputs: &mut [Output]) -> Infallible {
    join_all(outputs.iter_mut().map(Output::listen)).await;
    pending().await
}

impl Drop for Output {
    fn drop(&mut self) {
        self.release();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn colours_and_links_leave_only_their_text() {
        for text in [
            "\x1b[1;31m[down]\x1b[0m now",
            "\x1b[31m[down]\x1b(B\x1b[m now\x1b[3",
            "\x1b]8;;file:///log\x1b\\[down]\x1b]8;;\x07 now\x1b",
        ] {
            assert_eq!(without_escapes(text), "[down] now");
        }
    }
}
