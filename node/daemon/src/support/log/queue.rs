//! Non-blocking logging: standard error may be a pipe that nobody reads, and journald may hang.
//!
//! A log call only queues the line. One thread writes the lines, and only that thread can block. If
//! the queue is full, lines are dropped, and their number is logged once writing resumes.

use std::io::{self, Write};
use std::sync::OnceLock;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::mpsc::{Receiver, SyncSender, TrySendError, sync_channel};
use std::time::Duration;

use tracing_subscriber::fmt::MakeWriter;

/// The capacity of the queue, in lines.
const CAPACITY: usize = 4096;

/// How long an exiting process waits for its last lines to be written.
const FLUSH_TIMEOUT: Duration = Duration::from_millis(200);

static WRITER: OnceLock<SyncSender<Message>> = OnceLock::new();
static LOST: AtomicU64 = AtomicU64::new(0);

enum Message {
    Line(Vec<u8>),
    /// The writer replies when all earlier lines are written.
    Flush(SyncSender<()>),
}

/// The destination of log lines.
pub(super) trait Sink {
    fn send(&mut self, line: &[u8]) -> io::Result<()>;

    /// The line as plain text, with its time.
    fn to_text(&self, line: &[u8]) -> String;

    /// Logs how many lines were dropped.
    fn report_loss(&mut self, count: u64) -> io::Result<()>;
}

impl<W: Write> Sink for W {
    fn send(&mut self, line: &[u8]) -> io::Result<()> {
        self.write_all(line)
    }

    fn to_text(&self, line: &[u8]) -> String {
        let line = String::from_utf8_lossy(line);
        // On a terminal, the line has colours.
        let mut parts = line.trim_end().split('\x1b');
        let first = parts.next();
        first.into_iter().chain(parts.filter_map(|part| Some(part.split_once('m')?.1))).collect()
    }

    fn report_loss(&mut self, count: u64) -> io::Result<()> {
        writeln!(self, "standard error was not being read; log lines dropped: {count}")
    }
}

/// The writer given to `tracing`. It puts each line into the queue.
#[derive(Clone, Copy, Debug)]
pub(super) struct Queue;

/// Starts the writer thread.
pub(super) fn start(mut sink: impl Sink + Send + 'static) -> io::Result<Queue> {
    let (lines, received) = sync_channel(CAPACITY);
    let thread = std::thread::Builder::new().name("log".to_owned());
    thread.spawn(move || write(&received, &mut sink, &LOST))?;
    // If called twice, the first writer stays and the second thread ends.
    let _ = WRITER.set(lines);
    Ok(Queue)
}

/// Waits briefly until all queued lines are written. Returns false if the writer is blocked.
pub fn flush() -> bool {
    let Some(writer) = WRITER.get() else { return true };
    let (answer, written) = sync_channel(1);
    writer.try_send(Message::Flush(answer)).is_ok() && written.recv_timeout(FLUSH_TIMEOUT).is_ok()
}

fn write(received: &Receiver<Message>, to: &mut impl Sink, lost: &AtomicU64) {
    for message in received {
        match message {
            Message::Line(line) => {
                super::recent::keep(to.to_text(&line));
                lost.fetch_add(u64::from(to.send(&line).is_err()), Ordering::Relaxed);
            }
            Message::Flush(answer) => {
                let _ = answer.try_send(());
            }
        }
        let count = lost.swap(0, Ordering::Relaxed);
        if count > 0 && to.report_loss(count).is_err() {
            lost.fetch_add(count, Ordering::Relaxed);
        }
    }
}

fn enqueue(writer: &SyncSender<Message>, line: &[u8], lost: &AtomicU64) {
    if let Err(TrySendError::Full(_)) = writer.try_send(Message::Line(line.to_vec())) {
        lost.fetch_add(1, Ordering::Relaxed);
    }
}

impl Write for Queue {
    fn write(&mut self, line: &[u8]) -> io::Result<usize> {
        if let Some(writer) = WRITER.get() {
            enqueue(writer, line, &LOST);
        }
        Ok(line.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

impl MakeWriter<'_> for Queue {
    type Writer = Self;

    fn make_writer(&self) -> Self {
        *self
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_full_queue_drops_and_counts_lines_without_blocking() {
        let (writer, received) = sync_channel(2);
        let lost = AtomicU64::new(0);
        for number in 0..5 {
            enqueue(&writer, format!("line {number}\n").as_bytes(), &lost);
        }
        drop(writer);
        let mut written = Vec::new();
        write(&received, &mut written, &lost);
        let expected = "line 0\nstandard error was not being read; log lines dropped: 3\nline 1\n";
        assert_eq!(String::from_utf8(written).expect("text"), expected);
    }

    /// Behaves like a pipe whose reader has exited.
    struct Closed;

    impl Write for Closed {
        fn write(&mut self, _: &[u8]) -> io::Result<usize> {
            Err(io::ErrorKind::BrokenPipe.into())
        }

        fn flush(&mut self) -> io::Result<()> {
            Ok(())
        }
    }

    #[test]
    fn a_closed_pipe_does_not_stop_the_writer() {
        let (writer, received) = sync_channel(8);
        let (answer, written) = sync_channel(1);
        enqueue(&writer, b"a line\n", &LOST);
        writer.try_send(Message::Flush(answer)).expect("the queue is not full");
        drop(writer);
        let lost = AtomicU64::new(0);
        write(&received, &mut Closed, &lost);
        assert_eq!(lost.into_inner(), 1);
        assert_eq!(written.try_recv(), Ok(()));
    }
}
