//! Measures the time and memory that an input takes, and records the worst inputs.

use std::fmt;
use std::fs;
use std::io::Write;
use std::path::{Path, PathBuf};
use std::sync::mpsc::{self, RecvTimeoutError, SyncSender};
use std::time::Duration;

/// The peak resident memory of the process since the last call, in KiB.
pub(super) fn peak() -> u64 {
    let status = fs::read_to_string("/proc/self/status").unwrap_or_default();
    let line = status.lines().find_map(|line| line.strip_prefix("VmHWM:"));
    let peak = line.and_then(|line| line.split_whitespace().next()?.parse().ok());
    let _ = fs::write("/proc/self/clear_refs", "5");
    peak.unwrap_or(0)
}

/// The CPU time of this thread, which unlike wall time does not depend on the machine's load.
pub(super) fn spent() -> Duration {
    spent_by(Path::new("/proc/thread-self"))
}

fn spent_by(thread: &Path) -> Duration {
    let nanoseconds = fs::read_to_string(thread.join("schedstat")).ok();
    let nanoseconds = nanoseconds.and_then(|text| text.split_whitespace().next()?.parse().ok());
    nanoseconds.map_or_else(|| ticks(thread), Duration::from_nanos)
}

/// The fallback for kernels without finer accounting: hundredths of a second (`USER_HZ`).
fn ticks(thread: &Path) -> Duration {
    let stat = fs::read_to_string(thread.join("stat")).unwrap();
    let after = stat.rsplit(')').next().unwrap();
    let ticks = after.split_whitespace().skip(11).take(2);
    let ticks: u64 = ticks.map(|ticks| ticks.parse::<u64>().unwrap()).sum();
    Duration::from_millis(ticks * 10)
}

/// Exits the process if an input makes a parser hang.
pub(super) struct Watchdog(SyncSender<(bool, String)>);

impl Watchdog {
    /// Watches the calling thread, which may spend `limit` on each input.
    pub(super) fn new(folder: PathBuf, limit: Duration) -> Self {
        let (sender, inputs) = mpsc::sync_channel::<(bool, String)>(1);
        let thread = Path::new("/proc").join(fs::read_link("/proc/thread-self").unwrap());
        std::thread::spawn(move || {
            let Ok((mut toml, mut text)) = inputs.recv() else { return };
            let mut begun = spent_by(&thread);
            loop {
                match inputs.recv_timeout(limit) {
                    Ok(next) => ((toml, text), begun) = (next, spent_by(&thread)),
                    Err(RecvTimeoutError::Disconnected) => return,
                    Err(RecvTimeoutError::Timeout) => {
                        let spent = spent_by(&thread) - begun;
                        if spent >= limit {
                            let kept = keep(&folder, "hangs", toml, &text);
                            let message =
                                format!("still running after {spent:?}; the input is {kept}\n");
                            // The test harness would capture `eprintln!` and lose it on exit.
                            let _ = std::io::stderr().write_all(message.as_bytes());
                            std::process::exit(1);
                        }
                    }
                }
            }
        });
        Self(sender)
    }

    pub(super) fn begins(&self, toml: bool, text: &str) {
        self.0.send((toml, text.to_owned())).unwrap();
    }
}

/// Saves an input and returns its path.
pub(super) fn keep(folder: &Path, name: &str, toml: bool, text: &str) -> String {
    fs::create_dir_all(folder).unwrap();
    let path = folder.join(name).with_extension(if toml { "toml" } else { "conf" });
    fs::write(&path, text).unwrap();
    path.display().to_string()
}

/// Records the highest time and memory use of each parser. Index 0 is keepalived.conf, and index 1
/// is TOML.
pub(super) struct Records {
    folder: PathBuf,
    keeps: bool,
    slowest: [Duration; 2],
    largest: [u64; 2],
}

impl Records {
    /// If `keeps` is false, the maxima are tracked but no input is saved.
    pub(super) fn new(folder: PathBuf, keeps: bool) -> Self {
        Self { folder, keeps, slowest: [Duration::ZERO; 2], largest: [0; 2] }
    }

    pub(super) fn note(&mut self, toml: bool, text: &str, took: Duration, memory: u64) {
        let index = usize::from(toml);
        if took > self.slowest[index] {
            self.slowest[index] = took;
            self.keep("slowest", toml, text);
        }
        if memory > self.largest[index] {
            self.largest[index] = memory;
            self.keep("largest", toml, text);
        }
    }

    fn keep(&self, name: &str, toml: bool, text: &str) {
        if self.keeps {
            keep(&self.folder, name, toml, text);
        }
    }
}

impl fmt::Display for Records {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (index, name) in ["keepalived.conf", "TOML"].into_iter().enumerate() {
            let (slowest, largest) = (self.slowest[index], self.largest[index]);
            writeln!(f, "{name}: slowest {slowest:.0?}, most memory {largest} KiB")?;
        }
        if self.keeps {
            write!(f, "these inputs are in {}", self.folder.display())?;
        }
        Ok(())
    }
}
