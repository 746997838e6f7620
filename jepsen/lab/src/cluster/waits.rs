//! Waits for a state of the cluster. After a timeout, the error has the end of each daemon's log.

use std::cell::Cell;
use std::fmt::Debug;
use std::time::{Duration, Instant};

use serde_json::Value;

use super::{Cluster, Node, SOON};
use crate::{LabError, Process, Result, until, until_right};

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

    /// Waits until all running members agree on the instance's holder. The holder may not serve yet:
    /// see [`settled`](Self::settled).
    pub fn wait_for_holder(&self, instance: &str) -> Result<usize> {
        self.wait_for(&format!("a holder of {instance}"), |this| this.holder(instance))
    }

    /// Waits until the cluster is at rest, and returns the instance's holder. That director's lease is
    /// open and its VIPs are bound. The running members have applied the same entries, and no
    /// instance, vote or leadership is about to move.
    pub fn settled(&self, instance: &str) -> Result<usize> {
        self.settled_where(instance, |_| true)
    }

    /// Like [`settled`](Self::settled), with the instance on the director `holder`.
    pub fn settled_on(&self, instance: &str, holder: usize) -> Result<()> {
        self.settled_where(instance, |found| found == holder).map(drop)
    }

    fn settled_where(&self, instance: &str, is_wanted: impl Fn(usize) -> bool) -> Result<usize> {
        let what = format!("{instance} to settle");
        let due_since = Cell::new(None);
        let holder = || self.settled_holder(instance, &due_since);
        let found = self.eventually(&what, holder, |found| found.is_ok_and(&is_wanted))?;
        found.map_err(|why| LabError::Argument(why.to_owned()))
    }

    /// The instance's holder, or why the cluster is not at rest. `due_since` keeps the term in which a
    /// transfer of the leadership was first seen to be due, and the time.
    fn settled_holder(
        &self,
        instance: &str,
        due_since: &Cell<Option<(u64, Instant)>>,
    ) -> std::result::Result<usize, &'static str> {
        let up = (0..self.nodes.len()).filter(|index| self.is_up(*index));
        let all: Option<Vec<_>> = up.map(|index| Some((index, self.status(index)?))).collect();
        let all = all.ok_or("a member does not answer")?;
        let leads = |status: &Value| status["cluster"]["leader"] == status["node"]["name"];
        let (_, leader) = all.iter().find(|(_, status)| leads(status)).ok_or("nobody leads")?;
        let agree =
            |key| all.iter().all(|(_, status)| status["cluster"][key] == leader["cluster"][key]);
        if !["leader", "term", "applied"].into_iter().all(agree) {
            return Err("a member lags");
        }
        if leader["cluster"]["moving"] == true || leader["cluster"]["voters_settled"] == false {
            return Err("an instance or a vote is moving");
        }
        if is_transfer_due(leader) {
            let term = leader["cluster"]["term"].as_u64().unwrap_or_default();
            let known = due_since.get().filter(|(of, _)| *of == term);
            let (_, since) = known.unwrap_or((term, Instant::now()));
            due_since.set(Some((term, since)));
            // On a busy machine the leader stays, because the other directors stall too.
            let ttl = leader["cluster"]["timing"]["ttl_ms"].as_u64().unwrap_or(1000);
            if since.elapsed() < Duration::from_millis(ttl * 10).min(SOON * 9 / 10) {
                return Err("the leadership is about to move");
            }
        }
        let held = all.iter().find_map(|(index, status)| {
            let is_held = |entry: &&Value| entry["name"] == instance && entry["state"] == "held";
            Some((*index, items(&status["instances"]).find(is_held)?))
        });
        let (holder, entry) = held.ok_or("no director has an open lease")?;
        let bound = self.nodes[holder].host.ip("-brief address").unwrap_or_default();
        let is_bound = |vip: &Value| bound.split_whitespace().any(|address| vip == address);
        items(&entry["vips"]).all(is_bound).then_some(holder).ok_or("a VIP is not bound")
    }

    /// Waits until the director has at least `count` real servers, and finds them all up.
    pub fn wait_for_real_servers(&self, director: usize, count: usize) -> Result<()> {
        self.wait_for("the real servers to be up", |this| {
            let status = this.status(director)?;
            let real = items(&status["virtual_servers"]).flat_map(|it| items(&it["real_servers"]));
            let up: Vec<bool> = real.map(|server| server["state"] == "up").collect();
            (up.len() >= count && !up.contains(&false)).then_some(())
        })
    }

    /// Polls `read` until its value `is_right`, and returns that value. The error has the last value.
    /// Status, events and metrics each follow a change in their own time.
    pub fn eventually<T: Debug>(
        &self,
        what: &str,
        read: impl Fn() -> T,
        is_right: impl Fn(&T) -> bool,
    ) -> Result<T> {
        until_right(what, SOON, read, is_right)
            .map_err(|error| self.with_log_tails("waiting", error))
    }

    /// Waits until the read-only `command` prints `text` on a member, and returns its output.
    pub fn eventually_prints(&self, member: usize, command: &[&str], text: &str) -> Result<String> {
        let has_text =
            |output: &Result<String>| output.as_ref().is_ok_and(|all| all.contains(text));
        self.eventually(text, || self.cli(member, command), has_text)?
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

fn items(list: &Value) -> impl Iterator<Item = &Value> {
    list.as_array().into_iter().flatten()
}

/// Whether the `leader`, by its own status, holds instances while a voting director holds none.
fn is_transfer_due(leader: &Value) -> bool {
    let nodes = || items(&leader["nodes"]);
    let is_free = |node: &Value| node["role"] == "director" && node["holds"] == 0;
    let can_lead = |node: &Value| node["has_vote"] == true && node["state"] == "up";
    nodes().any(|node| node["name"] == leader["node"]["name"] && !is_free(node))
        && nodes().any(|node| is_free(node) && can_lead(node))
}
