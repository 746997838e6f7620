//! The cluster that faults act on, and the selection of their targets.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use leasehold_lab::cluster::{Cluster, MemberCli, SOON};
use leasehold_lab::{Host, LabError, Lan, Observer, Port, until};
use leasehold_random::Random;
use serde_json::Value;

use super::ClusterShape;
use crate::history::{RealServerTrial, Recorder, StreamTrial, WayOut};
use crate::workload::document::{Change, ChangeQueue};
use crate::workload::pool::Pool;
use crate::workload::register::Shared;

/// Timeout for a member's status. After it, the next member is tried.
const ANSWER_WITHIN: Duration = Duration::from_millis(1500);

/// How long a guard may take to clean up after its daemon has exited.
const GUARD_WITHIN: Duration = Duration::from_secs(3);

/// It allows for the longest pause between two armings, and for the test of the arbiter.
pub(super) const ARMED_WITHIN: Duration = Duration::from_secs(120);

/// The member that a fault is aimed at.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Target {
    /// The holder of the instance with this index in the configuration.
    Holder(usize),
    Leader,
    /// A member by its index; directors come first.
    Member(usize),
}

impl Target {
    /// Picks a target, favouring holders and the leader, where faults matter most.
    pub(super) fn draw(random: &mut Random, site: &ClusterShape) -> Target {
        match random.below(4) {
            0 | 1 => Target::Holder(random.below(site.instances)),
            2 => Target::Leader,
            _ => Target::Member(random.below(site.members)),
        }
    }

    pub(super) fn director(random: &mut Random, site: &ClusterShape) -> Target {
        if random.chance(60) {
            Target::Holder(random.below(site.instances))
        } else {
            Target::Member(random.below(site.directors))
        }
    }
}

/// An instance under test.
#[derive(Clone, Debug)]
pub struct Subject {
    pub name: String,
    pub vip: IpAddr,
}

/// The cluster under test. Also tracks the members and paths that faults keep down.
#[derive(Debug)]
pub struct World {
    pub cluster: Cluster,
    pub subjects: Vec<Subject>,
    pub site: ClusterShape,
    pub recorder: Arc<Recorder>,
    /// How often each member's daemon was started.
    pub runs: Arc<Vec<AtomicU64>>,
    /// Commands, such as `undrain`, that must still be run at the end to restore the cluster.
    pub pending_commands: Vec<Vec<String>>,
    /// The clients that change the configuration.
    pub clients: Option<Arc<Shared>>,
    pub observer: Option<Observer>,
    /// The network of the directors and real servers.
    pub back: Option<Lan>,
    /// The program under test, and the directory for the logs of daemons that are no members.
    pub binary: PathBuf,
    pub logs: PathBuf,
    /// The hosts for a second cluster, one for each member. They are made at their first use.
    pub(super) spares: Vec<(Host, Port)>,
    pub ways_out: Vec<WayOut>,
    /// The real servers that fail. They are made at their first use.
    pub(super) pool: Option<Pool>,
    pub real_servers: Vec<RealServerTrial>,
    /// The real servers of the checked streams. They are made at their first use.
    pub(super) stream_hosts: Vec<Host>,
    pub streams: Vec<StreamTrial>,
    /// The stopped processes, once for each fault that keeps them stopped.
    pub(super) stopped: Vec<i32>,
    /// Whether a reload or a change that needs confirming is under way.
    pub(super) is_editing: bool,
    pub(super) is_arbiter_faulty: bool,
    /// When the arbiter's last fault ended.
    pub(super) arbiter_healed: Option<Instant>,
    /// For each member, how many faults keep its daemon from running.
    held: BTreeMap<usize, usize>,
    /// For each directed path, how many faults cut it.
    cuts: BTreeMap<(usize, usize), usize>,
}

impl World {
    #[must_use]
    pub fn new(
        cluster: Cluster,
        subjects: Vec<Subject>,
        site: ClusterShape,
        recorder: Arc<Recorder>,
    ) -> World {
        let runs = cluster.nodes().iter().map(|_| AtomicU64::new(1)).collect();
        World {
            cluster,
            subjects,
            site,
            recorder,
            runs: Arc::new(runs),
            pending_commands: Vec::new(),
            clients: None,
            observer: None,
            back: None,
            binary: PathBuf::new(),
            logs: PathBuf::new(),
            spares: Vec::new(),
            ways_out: Vec::new(),
            pool: None,
            real_servers: Vec::new(),
            stream_hosts: Vec::new(),
            streams: Vec::new(),
            stopped: Vec::new(),
            is_editing: false,
            is_arbiter_faulty: false,
            arbiter_healed: None,
            held: BTreeMap::new(),
            cuts: BTreeMap::new(),
        }
    }

    /// The queue of configuration changes for the clients.
    pub(super) fn orders(&self) -> Option<&ChangeQueue> {
        self.clients.as_ref().map(|clients| &clients.orders)
    }

    /// Waits until every member runs and votes, a change is acknowledged, and every VIP replies.
    ///
    /// # Errors
    /// If no attempt that began within `limit` got there.
    pub fn settle(&mut self, limit: Duration) -> Result<(), LabError> {
        let deadline = Instant::now() + limit;
        loop {
            let settled = self.try_to_settle();
            if settled.is_ok() || Instant::now() >= deadline {
                return settled;
            }
        }
    }

    fn try_to_settle(&mut self) -> Result<(), LabError> {
        self.restart_all_down()?;
        self.cluster.wait_for_voters()?;
        self.run_pending_commands()?;
        for subject in &self.subjects {
            self.cluster.wait_for_holder(&subject.name)?;
        }
        self.wait_for_a_change()?;
        self.observer.as_ref().map_or(Ok(()), |observer| observer.wait_for_all(SOON))
    }

    /// Returns at once if the cluster has no arbiter.
    ///
    /// # Errors
    /// If the pair does not arm in time.
    pub fn wait_until_armed(&mut self) -> Result<(), LabError> {
        if self.cluster.arbiter().is_err() {
            return Ok(());
        }
        until("the pair to arm", ARMED_WITHIN, || {
            self.run_pending_commands().ok().filter(|()| self.cluster.is_armed())
        })
    }

    pub(super) fn restart_all_down(&mut self) -> Result<(), LabError> {
        (0..self.site.members).try_for_each(|member| self.restart_if_down(member))
    }

    /// Finishes the heals whose commands failed at their time.
    ///
    /// # Errors
    /// If a command fails again.
    pub fn run_pending_commands(&mut self) -> Result<(), LabError> {
        self.restart_all_down()?;
        while let Some(words) = self.pending_commands.last() {
            let words: Vec<&str> = words.iter().map(String::as_str).collect();
            self.cluster.cli(self.cluster.any_up()?, &words)?;
            self.pending_commands.pop();
        }
        Ok(())
    }

    /// Has a client put the wandering VIP into the first instance, and waits for the acknowledgement.
    pub(super) fn wait_for_a_change(&self) -> Result<(), LabError> {
        let Some(orders) = self.orders() else { return Ok(()) };
        let order = until("room in the queue of changes", SOON, || {
            orders.push(Change::Wander { to: Some(0) })
        })?;
        until("a configuration change to be applied", SOON, || order.is_done().then_some(()))
    }

    pub(super) fn name(&self, member: usize) -> String {
        self.cluster.nodes()[member].name.clone()
    }

    pub(super) fn names(&self, members: &[usize]) -> Vec<String> {
        members.iter().map(|member| self.name(*member)).collect()
    }

    pub(super) fn host(&self, member: usize) -> &Host {
        &self.cluster.nodes()[member].host
    }

    pub(super) fn others(&self, member: usize) -> Vec<usize> {
        (0..self.site.members).filter(|other| *other != member).collect()
    }

    /// The members that are running and are not held down by a fault.
    pub(super) fn answering(&self) -> Vec<usize> {
        let all = 0..self.site.members;
        all.filter(|member| self.cluster.is_up(*member) && !self.held.contains_key(member))
            .collect()
    }

    /// The status from the first member that replies in time.
    pub(super) fn status(&self) -> Option<Value> {
        if let Some(seen) = self.cluster.pair_status() {
            return Some(seen);
        }
        self.answering().into_iter().find_map(|member| {
            let errand = self.cluster.member_cli(member).run_in_background(&["status", "--json"]);
            let text = errand.result(ANSWER_WITHIN)?.ok()?;
            serde_json::from_str(&text).ok()
        })
    }

    /// Finds the member that `target` refers to at this moment.
    pub(super) fn resolve(&self, target: Target) -> Result<usize, String> {
        let named = |name: Option<&str>, what: &str| {
            let nodes = self.cluster.nodes();
            let place = name.and_then(|name| nodes.iter().position(|node| node.name == name));
            place.ok_or_else(|| format!("{what} is known"))
        };
        let no_answer = || "no member answers".to_owned();
        match target {
            Target::Member(member) => Ok(member),
            Target::Leader => {
                let status = self.status().ok_or_else(no_answer)?;
                named(status["cluster"]["leader"].as_str(), "no leader")
            }
            Target::Holder(nth) => {
                let status = self.status().ok_or_else(no_answer)?;
                let name = &self.subjects[nth].name;
                let all = status["instances"].as_array();
                let instance = all.and_then(|all| all.iter().find(|entry| entry["name"] == **name));
                named(instance.and_then(|entry| entry["holder"].as_str()), "no holder")
            }
        }
    }

    /// Picks a running member to receive a command. The random number `choice` selects the member.
    pub(super) fn desk(&self, choice: u64) -> Result<(usize, MemberCli), String> {
        let up = self.answering();
        let picked = up.get(usize::try_from(choice).unwrap_or(0) % up.len().max(1));
        let member = picked.ok_or_else(|| "no member runs".to_owned())?;
        Ok((*member, self.cluster.member_cli(*member)))
    }

    /// Marks a member as held down by a fault. The member is not restarted until `release` is
    /// called.
    pub(super) fn hold(&mut self, member: usize) {
        *self.held.entry(member).or_default() += 1;
    }

    /// Releases one hold on a member. If no hold remains and the member is down, restarts the
    /// member.
    pub(super) fn release(&mut self, member: usize) -> Result<(), LabError> {
        let held = self.held.entry(member).or_default();
        *held = held.saturating_sub(1);
        if *held == 0 {
            self.held.remove(&member);
        }
        self.restart_if_down(member)
    }

    pub(super) fn is_held(&self, member: usize) -> bool {
        self.held.contains_key(&member)
    }

    /// Restarts a daemon that is down, unless a fault holds it down.
    pub fn restart_if_down(&mut self, member: usize) -> Result<(), LabError> {
        if self.cluster.is_up(member) || self.is_held(member) {
            return Ok(());
        }
        if let Ok(daemon) = self.cluster.daemon(member) {
            // Let the old guard finish its cleanup. A stuck guard is killed with the member's other
            // processes.
            let _ = until("the guard to finish", GUARD_WITHIN, || {
                daemon.tree().is_empty().then_some(())
            });
        }
        self.cluster.mark_down(member);
        self.note_start(member);
        self.cluster.launch_again(member)
    }

    /// Counts a daemon start, so that later reports are attributed to the new run.
    pub(super) fn note_start(&self, member: usize) {
        self.runs[member].fetch_add(1, Ordering::Relaxed);
    }

    /// Drops all packets on these paths, in addition to those that other faults have cut.
    pub(super) fn cut(&mut self, paths: &[(usize, usize)]) -> Result<(), LabError> {
        for path in paths {
            *self.cuts.entry(*path).or_default() += 1;
        }
        self.cluster.lan.change_paths(&self.ends(paths), &[])
    }

    /// Restores these paths, except those that another fault still cuts.
    pub(super) fn restore_paths(&mut self, paths: &[(usize, usize)]) -> Result<(), LabError> {
        let mut free = Vec::new();
        for path in paths {
            let count = self.cuts.entry(*path).or_default();
            *count = count.saturating_sub(1);
            if *count == 0 {
                self.cuts.remove(path);
                free.push(*path);
            }
        }
        self.cluster.lan.change_paths(&[], &self.ends(&free))
    }

    fn ends(&self, paths: &[(usize, usize)]) -> Vec<(&Host, &Host)> {
        paths.iter().map(|(from, to)| (self.host(*from), self.host(*to))).collect()
    }
}
