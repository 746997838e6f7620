//! Log entries in journald's native protocol, with a priority and fields.
//!
//! `tracing-journald` sends on the thread that logs, so a busy journald would block the lease
//! thread. These entries go through the queue instead.

use std::fmt::{self, Write as _};
use std::io::{self, Write};
use std::os::unix::net::UnixDatagram;
use std::sync::OnceLock;

use leasehold_raft::clock::unix_ms;
use tracing::field::{Field, Visit};
use tracing::{Event, Level, Subscriber};
use tracing_subscriber::layer::{Context, Layer};

use super::queue::{Queue, Sink};
use crate::support::utc::utc;

const SOCKET: &str = "/run/systemd/journal/socket";

/// Longer values are cut, so that an entry fits into a datagram.
const VALUE_MAX: usize = 16 << 10;

static NODE: OnceLock<String> = OnceLock::new();

/// Sets the `NODE` field of all later journal entries.
pub(crate) fn name_node(name: &str) {
    NODE.get_or_init(|| name.to_owned());
}

pub(super) struct Journal(UnixDatagram);

impl Journal {
    /// Connects if standard error goes to the journal. `JOURNAL_STREAM` alone does not prove that:
    /// a child inherits the variable even if its standard error is redirected.
    pub(super) fn connect() -> Option<Self> {
        let stderr = nix::sys::stat::fstat(io::stderr()).ok()?;
        let stream = std::env::var("JOURNAL_STREAM").ok()?;
        (stream == format!("{}:{}", stderr.st_dev, stderr.st_ino)).then_some(())?;
        UnixDatagram::unbound().ok().filter(|socket| socket.connect(SOCKET).is_ok()).map(Self)
    }
}

impl Sink for Journal {
    fn send(&mut self, entry: &[u8]) -> io::Result<()> {
        // Send to the path, because a restart of journald may replace the socket.
        self.0.send_to(entry, SOCKET).map(drop)
    }

    fn to_text(&self, entry: &[u8]) -> String {
        let message = String::from_utf8_lossy(message_of(entry).unwrap_or_default());
        format!("{} {message}", utc(unix_ms()))
    }

    fn report_loss(&mut self, count: u64) -> io::Result<()> {
        let message = format!("the journal was too slow; log entries dropped: {count}");
        self.send(&Entry { message, ..Entry::default() }.finish(Level::WARN, module_path!()))
    }
}

/// Finds the message among the fields that [`Entry::put`] wrote.
fn message_of(mut fields: &[u8]) -> Option<&[u8]> {
    loop {
        let (name, rest) = fields.split_at(fields.iter().position(|byte| *byte == b'\n')? + 1);
        let (length, rest) = rest.split_first_chunk()?;
        let (value, rest) = rest.split_at_checked(u64::from_le_bytes(*length).try_into().ok()?)?;
        if name == b"MESSAGE\n" {
            return Some(value);
        }
        fields = rest.get(1..)?;
    }
}

/// Turns events into entries, and queues them.
pub(super) struct Entries(pub(super) Queue);

impl<S: Subscriber> Layer<S> for Entries {
    fn on_event(&self, event: &Event<'_>, _: Context<'_, S>) {
        let mut entry = Entry::default();
        event.record(&mut entry);
        let entry = entry.finish(*event.metadata().level(), event.metadata().target());
        // Ignore errors: the queue counts the entries that it drops.
        let _ = { self.0 }.write(&entry);
    }
}

#[derive(Default)]
struct Entry {
    message: String,
    /// The fields as text: `journalctl` shows only the message by default.
    suffix: String,
    bytes: Vec<u8>,
}

impl Entry {
    fn finish(mut self, level: Level, target: &str) -> Vec<u8> {
        let priority = match level {
            Level::ERROR => "3",
            Level::WARN => "4",
            Level::INFO => "6",
            Level::DEBUG | Level::TRACE => "7",
        };
        self.put("MESSAGE", &format!("{}{}", self.message, self.suffix));
        self.put("PRIORITY", priority);
        self.put("SYSLOG_IDENTIFIER", "leasehold");
        self.put("TARGET", target);
        if let Some(node) = NODE.get() {
            self.put("NODE", node);
        }
        self.bytes
    }

    /// Appends a field in the length-prefixed format, which allows newlines in the value.
    fn put(&mut self, name: &str, value: &str) {
        let value = &value[..value.floor_char_boundary(VALUE_MAX)];
        let length = (value.len() as u64).to_le_bytes();
        self.bytes.extend([name.as_bytes(), b"\n", &length, value.as_bytes(), b"\n"].concat());
    }
}

impl Visit for Entry {
    fn record_str(&mut self, field: &Field, value: &str) {
        if field.name() == "message" {
            return self.message.push_str(value);
        }
        // Writing to a string can't fail.
        let _ = write!(self.suffix, " {field}={value}");
        self.put(&field.name().to_ascii_uppercase(), value);
    }

    fn record_debug(&mut self, field: &Field, value: &dyn fmt::Debug) {
        self.record_str(field, &format!("{value:?}"));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_message_is_found_behind_other_fields() {
        let mut entry = Entry { message: "two\nlines".to_owned(), ..Entry::default() };
        entry.put("ERROR", "MESSAGE\nno");
        assert_eq!(message_of(&entry.finish(Level::INFO, "a")), Some(&b"two\nlines"[..]));
    }
}
