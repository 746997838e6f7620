//! A pair with an arbiter.

use std::fs;
use std::time::Duration;

use nix::sys::signal::kill;

use super::{Cluster, Plan};
use crate::peers::arbiter::{Arbiter, Store};
use crate::relay::{Impairments, Relay};
use crate::{Host, LabError, Result, Signal};

/// It allows for the test of a new arbiter, or for the longest pause between two armings.
const ARMED_WITHIN: Duration = Duration::from_secs(180);

impl Cluster {
    /// Forms a pair from a cluster file that names an arbiter, and waits until it is armed. The plan's
    /// members are ignored.
    pub fn armed_pair(plan: &Plan, store: Store) -> Result<Cluster> {
        let mut cluster = Cluster::without_members(plan)?;
        let arbiter = Arbiter::start(&cluster.lan, store)?;
        let mut setting = String::new();
        for name in ["ds1", "ds2"] {
            let index = cluster.add_host(name, "director")?;
            setting = arbiter.connect(&cluster.nodes[index].host)?;
        }
        cluster.arbiter = Some(arbiter);
        cluster.form_from_file(plan.profile, &setting)?;
        cluster.wait_until_armed().map(|()| cluster)
    }

    /// The arbiter of an [`armed_pair`](Self::armed_pair). [`Lan::isolate`](crate::Lan::isolate) cuts
    /// its host off.
    pub fn arbiter(&self) -> Result<&Arbiter> {
        let none = || LabError::Argument("the cluster has no arbiter".to_owned());
        self.arbiter.as_ref().ok_or_else(none)
    }

    /// Delays each frame from the arbiter, until the relay is given to [`Lan::bypass`](crate::Lan::bypass).
    pub fn slow_arbiter(&self, delay: Duration) -> Result<Relay> {
        let members: Vec<&Host> = self.nodes.iter().map(|node| &node.host).collect();
        let impairments = Impairments { delay, ..Impairments::default() };
        self.lan.relay(&self.arbiter()?.host, &members, impairments, 0)
    }

    /// Whether both directors run, and say that the pair is armed.
    pub fn is_armed(&self) -> bool {
        (0..self.nodes.len()).all(|index| {
            self.status(index).is_some_and(|status| status["cluster"]["armed"] == true)
        })
    }

    pub fn wait_until_armed(&self) -> Result<()> {
        self.wait_longer_for("the pair to arm", ARMED_WITHIN, || self.is_armed().then_some(()))
    }

    /// Ends the connection to the arbiter that a member's last daemon has left open, as a reboot would.
    pub(super) fn end_ssh_clients(&self, index: usize) {
        for pid in self.arbiter.iter().flat_map(|_| self.nodes[index].host.processes()) {
            if fs::read_to_string(format!("/proc/{pid}/comm")).is_ok_and(|name| name == "ssh\n") {
                let _gone_already = kill(pid, Signal::SIGKILL);
            }
        }
    }
}
