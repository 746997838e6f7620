//! The trace of a run: a readable line for each event, and a hash of all events and messages.

use std::io::Write;
use std::path::Path;

use serde_json::Value;
use sha2::{Digest, Sha256};

/// The trace of one run. Two runs with the same seed have identical traces.
pub(crate) struct Trace {
    hash: Sha256,
    lines: Vec<String>,
    messages: u64,
    /// The run's temporary directory. Store errors contain this random path, so the path is removed
    /// from the trace.
    scratch: String,
}

impl Trace {
    pub(crate) fn new(scratch: &Path) -> Self {
        let scratch = scratch.display().to_string();
        Self { hash: Sha256::default(), lines: Vec::new(), messages: 0, scratch }
    }

    /// Records an event at time `at`, in nanoseconds of simulation time.
    pub(crate) fn note(&mut self, at: u64, host: usize, what: &str, more: &Value) {
        let line = format!(
            "{{\"at_us\":{},\"host\":{host},\"event\":\"{what}\",\"data\":{more}}}",
            at / 1000
        );
        let line = line.replace(&self.scratch, "");
        self.hash.update(&line);
        self.hash.update(b"\n");
        self.lines.push(line);
    }

    /// Counts a message and hashes its bytes, without adding a line to the trace.
    pub(crate) fn message(&mut self, at: u64, ends: (usize, usize), bytes: &[u8]) {
        self.messages += 1;
        self.hash.update(at.to_le_bytes());
        self.hash
            .update([u8::try_from(ends.0).unwrap_or(255), u8::try_from(ends.1).unwrap_or(255)]);
        for chunk in bytes.utf8_chunks() {
            chunk.valid().split(&self.scratch).for_each(|text| self.hash.update(text));
            self.hash.update(chunk.invalid());
        }
    }

    pub(crate) fn messages(&self) -> u64 {
        self.messages
    }

    pub(crate) fn hash(&self) -> String {
        let digest = self.hash.clone().finalize();
        digest.iter().take(12).map(|byte| format!("{byte:02x}")).collect()
    }

    pub(crate) fn write(&self, path: &Path) -> std::io::Result<()> {
        if let Some(dir) = path.parent() {
            std::fs::create_dir_all(dir)?;
        }
        let mut file = std::io::BufWriter::new(std::fs::File::create(path)?);
        for line in &self.lines {
            writeln!(file, "{line}")?;
        }
        file.flush()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_hash_ignores_the_temporary_directorys_name() {
        let hash = |scratch: &str, file: &str| {
            let (mut trace, error) = (Trace::new(Path::new(scratch)), format!("{scratch}/{file}"));
            trace.message(1, (0, 1), &[b"\xff", error.as_bytes()].concat());
            trace.note(1, 0, "errand", &error.into());
            trace.hash()
        };
        assert_eq!(hash("/tmp/a", "log"), hash("/tmp/b", "log"));
        assert_ne!(hash("/tmp/a", "log"), hash("/tmp/a", "vote"));
    }
}
