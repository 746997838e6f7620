//! Clients of the API through the VIP: new calls of kubectl that change an object, and running
//! watches of that object.

use std::io::{BufRead, BufReader};
use std::process::Stdio;
use std::sync::Mutex;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use leasehold_lab::{LabError, Result, until};

use crate::booted::BootedHost;

/// A call begins at this interval, however long earlier calls take.
const INTERVAL: Duration = Duration::from_millis(200);
const CALL: &str = "kubectl --request-timeout 3s annotate --overwrite namespace default";

/// Behind a proxy that takes turns, each API server gets one of the watches.
const WATCHES: usize = 3;

/// Like a controller, it watches again when a watch ends. Each line is a change, or `ended`.
const WATCH: &str = "while [ ! -e /run/stop-watching ]; do
    kubectl get namespace default --watch-only -o name 2>/dev/null || true; echo ended; sleep 0.1; done";

/// The clients work again once they have had no failure for this time. It exceeds a call's timeout.
const STEADY: Duration = Duration::from_secs(4);
const RECOVERY_TIMEOUT: Duration = Duration::from_secs(120);

#[derive(Clone, Copy, Debug)]
pub struct Interruption {
    /// From the fault until calls succeed for good: the end of the first call that began after the
    /// last one that failed.
    pub calls: Duration,
    pub failed_calls: usize,
    /// The longest time in which a watch saw no change.
    pub watches: Duration,
    pub cut_watches: usize,
}

struct Call {
    begun: Instant,
    ended: Instant,
    succeeded: bool,
}

#[derive(Default)]
struct Watch {
    changes: Vec<Instant>,
    was_cut: bool,
}

#[derive(Default)]
struct Record {
    calls: Vec<Call>,
    watches: [Watch; WATCHES],
}

/// Runs the clients on `desk` until they have recovered from `fault`.
pub(super) fn measure(
    desk: &BootedHost,
    fault: impl FnOnce() -> Result<()>,
) -> Result<Interruption> {
    let record = Mutex::new(Record::default());
    let is_over = AtomicBool::new(false);
    let wait_until_steady = |since: Instant| {
        let is_steady = || lock(&record).is_steady(since).then_some(());
        until("the clients to work", RECOVERY_TIMEOUT, is_steady)
    };
    desk.run("rm -f /run/stop-watching");
    std::thread::scope(|scope| {
        for nth in 0..WATCHES {
            let record = &record;
            scope.spawn(move || watch(desk, nth, record));
        }
        let _stop = OnDrop(|| {
            is_over.store(true, Ordering::Relaxed);
            desk.attempt(": >/run/stop-watching; kill $(pgrep -f '^kubectl get')");
        });
        desk.wait_for(&format!("[ $(ss -Htn state established | wc -l) -ge {WATCHES} ]"));
        scope.spawn(|| {
            for number in (0..).take_while(|_| !is_over.load(Ordering::Relaxed)) {
                let record = &record;
                scope.spawn(move || call(desk, number, record));
                // Sleeps to keep the rate of calls.
                std::thread::sleep(INTERVAL);
            }
        });
        wait_until_steady(Instant::now())?;
        if lock(&record).watches.iter().any(|watch| watch.was_cut) {
            return Err(LabError::Argument("a watch was cut before the fault".to_owned()));
        }
        let injected = Instant::now();
        fault()?;
        wait_until_steady(Instant::now())?;
        Ok(lock(&record).interruption(injected))
    })
}

fn call(desk: &BootedHost, number: u32, record: &Mutex<Record>) {
    let begun = Instant::now();
    let succeeded = desk.attempt(&format!("{CALL} call={number}")).succeeded;
    lock(record).calls.push(Call { begun, ended: Instant::now(), succeeded });
}

fn watch(desk: &BootedHost, nth: usize, record: &Mutex<Record>) {
    let mut shell = desk.command(WATCH).stdout(Stdio::piped()).spawn().expect("a shell");
    let output = BufReader::new(shell.stdout.take().expect("a pipe"));
    for line in output.lines().map_while(std::io::Result::ok) {
        let watch = &mut lock(record).watches[nth];
        match line.as_str() {
            "ended" => watch.was_cut = true,
            _ => watch.changes.push(Instant::now()),
        }
    }
    shell.wait().expect("the shell's end");
}

impl Record {
    /// Whether, since `since` and for [`STEADY`], no call has failed and no watch has paused for long.
    fn is_steady(&self, since: Instant) -> bool {
        let start = Instant::now() - STEADY;
        let mut recent = self.calls.iter().filter(|call| call.ended >= start);
        let is_lively = |watch: &Watch| watch.longest_pause(start) < STEADY / 2;
        since <= start && recent.all(|call| call.succeeded) && self.watches.iter().all(is_lively)
    }

    fn interruption(&self, injected: Instant) -> Interruption {
        let failed = || self.calls.iter().filter(|call| !call.succeeded && call.ended >= injected);
        let last_failure = failed().map(|call| call.begun).fold(injected, Instant::max);
        let later = self.calls.iter().filter(|call| call.succeeded && call.begun > last_failure);
        let pauses = self.watches.iter().map(|watch| watch.longest_pause(injected));
        Interruption {
            calls: later.map(|call| call.ended).min().expect("a call") - injected,
            failed_calls: failed().count(),
            watches: pauses.max().unwrap_or_default(),
            cut_watches: self.watches.iter().filter(|watch| watch.was_cut).count(),
        }
    }
}

impl Watch {
    fn longest_pause(&self, since: Instant) -> Duration {
        let changes = || self.changes.iter().copied().filter(|at| *at >= since);
        let starts = [since].into_iter().chain(changes());
        let ends = changes().chain([Instant::now()]);
        starts.zip(ends).map(|(start, end)| end - start).max().unwrap_or_default()
    }
}

fn lock(record: &Mutex<Record>) -> std::sync::MutexGuard<'_, Record> {
    record.lock().expect("no client panics")
}

/// Stops the clients also if the fault panics.
struct OnDrop<F: Fn()>(F);

impl<F: Fn()> Drop for OnDrop<F> {
    fn drop(&mut self) {
        self.0();
    }
}
