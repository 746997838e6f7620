//! Waits for a state of the cluster. After a timeout, the error has the end of each daemon's log.

use std::time::Duration;

use super::{Cluster, Node, SOON};
use crate::{LabError, Process, Result, until};

impl Cluster {
    /// Waits until the members agree on a leader, and that leader reports every member in state `up`
    /// or `drained`, and as a voter.
    pub fn wait_for_voters(&self) -> Result<()> {
        self.wait_for("all members to be up and to be voters", |this| {
            let status = this.status(this.leader()?)?;
            let nodes = status["nodes"].as_array()?;
            let healthy = nodes.iter().filter(|node| {
                node["voter"] == true && (node["state"] == "up" || node["state"] == "drained")
            });
            (healthy.count() == this.nodes.len()).then_some(())
        })
    }

    /// Waits until all running members agree on the instance's holder.
    pub fn wait_for_holder(&self, instance: &str) -> Result<usize> {
        self.wait_for(&format!("a holder of {instance}"), |this| this.holder(instance))
    }

    pub fn wait_for<T>(&self, what: &str, condition: impl Fn(&Self) -> Option<T>) -> Result<T> {
        self.wait_longer_for(what, SOON, || condition(self))
    }

    /// Polls like [`wait_for`](Self::wait_for), with a custom timeout.
    pub fn wait_longer_for<T>(
        &self,
        what: &str,
        limit: Duration,
        condition: impl FnMut() -> Option<T>,
    ) -> Result<T> {
        until(what, limit, condition).map_err(|error| self.with_log_tails("waiting", error))
    }

    /// Appends the last lines of each daemon's log to `error`.
    pub(super) fn with_log_tails(&self, during: &str, error: LabError) -> LabError {
        LabError::Argument(format!("{during}: {error}{}", self.log_tails()))
    }

    /// The last lines of each daemon's log.
    pub(super) fn log_tails(&self) -> String {
        let of = |node: &Node| {
            let lines = node.daemon.as_ref().map(Process::output).unwrap_or_default();
            let tail = lines.iter().rev().take(20).rev().map(|line| format!("\n    {line}"));
            format!("\n  {}:{}", node.name, tail.collect::<String>())
        };
        self.nodes.iter().map(of).collect()
    }
}
