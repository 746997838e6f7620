//! Records the operations of all concurrent processes of a run in one order.

use std::sync::{Mutex, MutexGuard, PoisonError};

use super::{F, Kind, Nanos, Op, Process};

/// Records a history. Each entry reads the clock under a lock, so indices and timestamps have the
/// same order.
#[derive(Debug)]
pub struct Recorder {
    limit: usize,
    clock: fn() -> Nanos,
    state: Mutex<RecorderState>,
}

#[derive(Debug, Default)]
struct RecorderState {
    ops: Vec<Op>,
    processes: u64,
    refused: u64,
}

/// The history is full. The run must end, since unrecorded operations can't be checked.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("the history is full at {limit} entries; shorten the run, or raise the limit")]
pub struct HistoryFull {
    pub limit: usize,
}

impl Recorder {
    /// Records at most `limit` lines, timestamped by `clock`. A real run uses
    /// `leasehold_lab::now_ns`.
    #[must_use]
    pub fn new(limit: usize, clock: fn() -> Nanos) -> Recorder {
        Recorder { limit, clock, state: Mutex::default() }
    }

    /// Allocates a process number for a new client, or for a client whose last operation ended in
    /// doubt.
    pub fn fresh_process(&self) -> Process {
        let mut state = self.state();
        state.processes += 1;
        Process::Client(state.processes - 1)
    }

    /// Records that an operation begins. Call this before sending the request.
    ///
    /// # Errors
    /// If the history is full. The operation must not be started then.
    pub fn invoke(&self, process: Process, f: F) -> Result<(), HistoryFull> {
        self.write(process, Kind::Invoke, f, None)
    }

    /// Records that an operation succeeded. Call this after the reply has arrived.
    ///
    /// # Errors
    /// If the history is full.
    pub fn ok(&self, process: Process, f: F) -> Result<(), HistoryFull> {
        self.write(process, Kind::Ok, f, None)
    }

    /// Records that an operation certainly had no effect.
    ///
    /// # Errors
    /// If the history is full.
    pub fn fail(&self, process: Process, f: F, why: &str) -> Result<(), HistoryFull> {
        self.write(process, Kind::Fail, f, Some(why.to_owned()))
    }

    /// Records that an operation may have taken effect, or may still do so. The client must then
    /// take [a new process number](Self::fresh_process).
    ///
    /// # Errors
    /// If the history is full.
    pub fn info(&self, process: Process, f: F, why: &str) -> Result<(), HistoryFull> {
        self.write(process, Kind::Info, f, Some(why.to_owned()))
    }

    /// Records that a nemesis operation has finished. The outcome is in the `Fault` inside `f`.
    ///
    /// # Errors
    /// If the history is full.
    pub fn done(&self, f: F) -> Result<(), HistoryFull> {
        self.write(Process::Nemesis, Kind::Info, f, None)
    }

    /// A copy of the history so far.
    #[must_use]
    pub fn history(&self) -> Vec<Op> {
        self.state().ops.clone()
    }

    /// How many entries were refused. Unless this is zero, the history is incomplete and proves
    /// nothing.
    #[must_use]
    pub fn refused(&self) -> u64 {
        self.state().refused
    }

    fn write(
        &self,
        process: Process,
        kind: Kind,
        f: F,
        error: Option<String>,
    ) -> Result<(), HistoryFull> {
        let mut state = self.state();
        if state.ops.len() >= self.limit {
            state.refused += 1;
            return Err(HistoryFull { limit: self.limit });
        }
        let index = state.ops.len() as u64;
        state.ops.push(Op { index, time_ns: (self.clock)(), process, kind, f, error });
        Ok(())
    }

    fn state(&self) -> MutexGuard<'_, RecorderState> {
        // Poisoning is harmless: the push is the last step, so a panic leaves no partial entry.
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
