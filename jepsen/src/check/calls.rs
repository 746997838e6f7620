//! Pairs each invocation in a history with its completion.

use std::collections::BTreeMap;

use crate::history::{F, Kind, Op, Process};

/// An operation of a client.
#[derive(Clone, Copy, Debug)]
pub struct Call<'a> {
    pub invoked: &'a Op,
    /// `None` if the operation was still in flight when the history ended.
    pub completed: Option<&'a Op>,
}

impl<'a> Call<'a> {
    /// The operation as recorded at its completion, or at its invocation if it never completed.
    #[must_use]
    pub fn f(&self) -> &'a F {
        self.completed.map_or(&self.invoked.f, |op| &op.f)
    }

    /// How the call ended. A call that never completed is in doubt.
    #[must_use]
    pub fn kind(&self) -> Kind {
        self.completed.map_or(Kind::Info, |op| op.kind)
    }

    /// The history index after which the operation took effect.
    #[must_use]
    pub fn after(&self) -> u64 {
        self.invoked.index
    }

    /// The history index before which the operation took effect. An operation in doubt has no such
    /// bound, and gives `u64::MAX`.
    #[must_use]
    pub fn before(&self) -> u64 {
        match (self.kind(), self.completed) {
            (Kind::Ok | Kind::Fail, Some(op)) => op.index,
            (Kind::Ok | Kind::Fail | Kind::Info | Kind::Invoke, _) => u64::MAX,
        }
    }
}

/// The operations of all clients, in the order of their invocation.
///
/// # Errors
/// If the history is malformed: a process has two operations open, continues after an operation in
/// doubt, or completes an operation without invoking it.
pub fn calls(history: &[Op]) -> Result<Vec<Call<'_>>, String> {
    let mut calls: Vec<Call<'_>> = Vec::new();
    let mut open: BTreeMap<Process, usize> = BTreeMap::new();
    let mut given_up: BTreeMap<Process, u64> = BTreeMap::new();
    for op in history {
        match (op.process, op.kind) {
            (Process::Nemesis, Kind::Invoke | Kind::Ok | Kind::Fail | Kind::Info) => {}
            (process @ Process::Client(_), Kind::Invoke) => {
                if let Some(at) = given_up.get(&process) {
                    return Err(format!(
                        "process {process} invokes operation {}, but was retired after an \
                         operation in doubt at index {at}",
                        op.index
                    ));
                }
                if let Some(earlier) = open.insert(process, calls.len()) {
                    let earlier = calls[earlier].invoked.index;
                    return Err(format!(
                        "process {process} invokes operation {} while its operation {earlier} \
                         is still in flight",
                        op.index
                    ));
                }
                calls.push(Call { invoked: op, completed: None });
            }
            (process @ Process::Client(_), Kind::Ok | Kind::Fail | Kind::Info) => {
                let Some(at) = open.remove(&process) else {
                    return Err(format!(
                        "process {process} has a completion at index {} without an invocation",
                        op.index
                    ));
                };
                if calls[at].invoked.f.name() != op.f.name() {
                    return Err(format!(
                        "process {process} invoked a {}, but completes a {} at index {}",
                        calls[at].invoked.f.name(),
                        op.f.name(),
                        op.index
                    ));
                }
                if op.kind == Kind::Info {
                    given_up.insert(process, op.index);
                }
                calls[at].completed = Some(op);
            }
        }
    }
    Ok(calls)
}

#[cfg(test)]
mod tests {
    use super::super::fixtures::HistoryBuilder;
    use super::*;

    #[test]
    fn an_invocation_is_paired_with_the_completion_of_its_process() {
        let mut builder = HistoryBuilder::default();
        builder.invoke_read(0);
        builder.invoke_write(1, 5);
        builder.ok_read(0, 1, 0);
        let history = builder.history();
        let calls = calls(&history).expect("a history");
        assert_eq!((calls[0].after(), calls[0].before()), (0, 2));
        assert_eq!((calls[1].after(), calls[1].before()), (1, u64::MAX));
        assert_eq!((calls[0].kind(), calls[1].kind()), (Kind::Ok, Kind::Info));
    }

    #[test]
    fn a_malformed_history_is_rejected() {
        let mut twice = HistoryBuilder::default();
        twice.invoke_read(0);
        twice.invoke_read(0);
        assert!(calls(&twice.history()).expect_err("two at once").contains("still in flight"));
        let mut unasked = HistoryBuilder::default();
        unasked.ok_read(0, 1, 0);
        assert!(
            calls(&unasked.history()).expect_err("no invocation").contains("without an invocation")
        );
        let mut other = HistoryBuilder::default();
        other.invoke_write(0, 1);
        other.ok_read(0, 1, 0);
        assert!(
            calls(&other.history())
                .expect_err("a different operation")
                .contains("completes a read")
        );
        let mut ghost = HistoryBuilder::default();
        ghost.invoke_write(0, 1);
        ghost.info_write(0, 1);
        ghost.invoke_read(0);
        assert!(calls(&ghost.history()).expect_err("a retired process").contains("in doubt"));
    }
}
