//! A test cluster: a [`Leader`], a real [`Member`] on each of three directors, a log that commits at
//! once, and a manual clock. It panics if two directors answer at once. The benchmark uses it too.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use leasehold_model::{BootNanos, GroupId, MemberReport, NodeId, Role};
use leasehold_node_config::document::parse_toml;
use leasehold_raft_core::lease::{Liveness, Profile, Timing};
use leasehold_raft_core::state::{Command, Entry, FORMAT, State};

use super::{Contact, Leader, LeaderCommand, Leases, Reply, ReportMessage, Settled};
use crate::lease::member::{Fenced, Fencing, KernelCommand, Member, MemberCommand, Settings};

pub(crate) const DS1: NodeId = NodeId(1);
pub(crate) const DS2: NodeId = NodeId(2);
pub(crate) const DS3: NodeId = NodeId(3);
pub(crate) const TICK: Duration = Duration::from_millis(100);

pub(crate) struct Daemon {
    pub(crate) report: MemberReport,
    /// How much later than the leader this daemon applies each entry.
    pub(crate) delay: Duration,
    /// The kernel binds and unbinds nothing.
    pub(crate) is_kernel_stuck: bool,
    /// The leases that the fence lets pass.
    pub(crate) open: Leases,
    member: Member,
    /// The last report that `member` was given.
    known_report: MemberReport,
    pending: VecDeque<(BootNanos, Arc<State>)>,
}

impl Daemon {
    pub(crate) fn start(node: NodeId, state: &Arc<State>, fencing: Fencing) -> Self {
        let own = &state.members[&node];
        let settings = Settings {
            node,
            name: own.name.clone(),
            incarnation: own.incarnation,
            timing: Timing::profile(Profile::Relaxed),
            fencing: if own.role == Role::Witness { Fencing::Nothing } else { fencing },
        };
        Self {
            report: MemberReport::default(),
            delay: Duration::ZERO,
            is_kernel_stuck: false,
            open: Leases::new(),
            member: Member::new(settings, Fenced::new()),
            known_report: MemberReport::default(),
            pending: [(BootNanos::default(), state.clone())].into(),
        }
    }

    /// Gives the member its report and the newest entry that has arrived, and runs its timers.
    fn wake(&mut self, now: BootNanos) {
        if self.known_report != self.report {
            self.known_report = self.report.clone();
            self.member.handle_report(self.report.clone(), now);
        }
        let arrived = || self.pending.pop_front_if(|(at, _)| now.since(*at) >= self.delay);
        if let Some((_, state)) = std::iter::from_fn(arrived).last() {
            self.member.handle_applied(state, now);
        }
        self.member.handle_timeout(now);
    }
}

pub(crate) struct LeaderWithDirectors {
    pub(crate) leader: Leader,
    pub(crate) state: Arc<State>,
    /// The daemons that are running.
    pub(crate) daemons: BTreeMap<NodeId, Daemon>,
    pub(crate) now: BootNanos,
    /// The last liveness that `leader` was given.
    pub(crate) liveness: Liveness,
    /// The last director that opened each group, and its deadline. That outlasts a lost daemon.
    fences: BTreeMap<GroupId, (NodeId, BootNanos)>,
}

impl LeaderWithDirectors {
    /// ds3 leads. The first instance prefers ds1, then ds2, then ds3. The order rotates for each
    /// further instance.
    pub(crate) fn new(instances: usize) -> Self {
        Self::with(instances, 0, Fencing::Program)
    }

    pub(crate) fn with(instances: usize, witnesses: u64, fencing: Fencing) -> Self {
        let mut members = crate::fixtures::directors(3 + witnesses, FORMAT);
        members.values_mut().skip(3).for_each(|member| member.role = Role::Witness);
        let voters = vec![members.keys().copied().collect()];
        let mut state = State { members, voters, ..State::default() };
        state.apply(1, &Entry { at_unix_ms: 0, command: Command::RenewWithVoters });
        let state = Arc::new(state);
        let start = |node: &NodeId| {
            let mut daemon = Daemon::start(*node, &state, fencing);
            daemon.report.interfaces_up =
                (0..=instances / 250).map(|link| format!("eth{link}")).collect();
            (*node, daemon)
        };
        let daemons = state.members.keys().map(start).collect();
        let now = BootNanos(1_000_000_000_000);
        let mut leader = Leader::new(DS3, Timing::profile(Profile::Relaxed), now);
        leader.handle_applied(state.clone(), now);
        let mut site = Self {
            leader,
            state,
            daemons,
            now,
            liveness: Liveness::default(),
            fences: BTreeMap::new(),
        };
        site.lead(Some(1));
        site.run(20);
        let text: String = (0..instances).map(instance).collect();
        let config = Arc::new(parse_toml("site.toml", &text).0.expect("a valid document"));
        site.commit(Command::Apply { config, if_revision: None, note: None });
        site.run(20);
        site
    }

    /// ds3 leads in `term`, or does not lead. The members report when they learn of that.
    pub(crate) fn lead(&mut self, term: Option<u64>) {
        self.leader.handle_leadership(term, self.now);
        self.daemons.values_mut().for_each(|daemon| daemon.member.report_now(self.now));
    }

    pub(crate) fn commit(&mut self, command: Command) {
        let index = self.state.applied + 1;
        Arc::make_mut(&mut self.state).apply(index, &Entry { at_unix_ms: 0, command });
        self.leader.handle_applied(self.state.clone(), self.now);
        for daemon in self.daemons.values_mut() {
            daemon.pending.push_back((self.now, self.state.clone()));
        }
    }

    /// Advances the clock. In each tick every daemon wakes up once, and the leader after each.
    pub(crate) fn run(&mut self, ticks: u32) {
        for _ in 0..ticks {
            self.now = self.now.after(TICK);
            for node in Vec::from_iter(self.daemons.keys().copied()) {
                self.step(node);
                self.settle();
            }
        }
    }

    /// Wakes the daemon of `node`, and executes its member's commands. Messages take no time.
    fn step(&mut self, node: NodeId) {
        let now = self.now;
        let mut daemon = self.daemons.remove(&node).expect("it runs");
        daemon.wake(now);
        while let Some(command) = daemon.member.poll_command() {
            match command {
                MemberCommand::Renew { renewal, voters } => {
                    for (from, voter) in self.daemons.iter_mut().filter(|to| voters.contains(to.0))
                    {
                        if let Some(promise) = voter.member.handle_renewal(node, &renewal, now) {
                            daemon.member.handle_promise(*from, &promise, now);
                        }
                    }
                    daemon.member.handle_timeout(now);
                }
                MemberCommand::Report { sent, programmed, .. } => {
                    self.report(node, sent, programmed, daemon.report.clone());
                    daemon.member.handle_answer(sent, true, now);
                }
                MemberCommand::Release { leases, cause } => {
                    self.leader.handle_release(0, node, leases, cause);
                }
                MemberCommand::Kernel(KernelCommand::Open(leases)) => {
                    for (group, lease) in leases {
                        if let Some((last, until)) = self.fences.insert(group, (node, lease.until))
                        {
                            assert!(last == node || until <= now, "ds{last} answers too");
                        }
                    }
                }
                MemberCommand::Kernel(KernelCommand::Close { group, .. }) => {
                    self.fences.retain(|other, (last, _)| (*other, *last) != (group, node));
                }
                MemberCommand::Kernel(KernelCommand::Show(open)) => {
                    daemon.open = open.iter().map(|(group, lease)| (*group, lease.epoch)).collect();
                }
                MemberCommand::Kernel(KernelCommand::Bind(desired)) if !daemon.is_kernel_stuck => {
                    daemon.member.handle_programmed(desired.serial, now);
                }
                MemberCommand::Kernel(_) => {}
            }
        }
        if node == DS3 && self.liveness != daemon.member.liveness(now) {
            self.liveness = daemon.member.liveness(now);
            self.leader.handle_liveness(self.liveness.clone(), now);
        }
        self.daemons.insert(node, daemon);
    }

    pub(crate) fn report(
        &mut self,
        from: NodeId,
        sent: BootNanos,
        programmed: u64,
        content: MemberReport,
    ) {
        let content = Box::new(content);
        let report = ReportMessage { sent, leases: Leases::new(), programmed, content };
        let contact = Contact { answers: true, votes: true };
        self.leader.handle_report(0, from, report, contact, self.now);
    }

    /// Runs the leader's timers and placement, and commits its proposals.
    pub(crate) fn settle(&mut self) {
        self.leader.handle_timeout(self.now);
        while let Some(command) = self.leader.poll_command() {
            if let LeaderCommand::Propose { proposal, command, .. } = command {
                self.commit(command);
                let reply = Reply::Committed(self.state.applied);
                self.leader.handle_settled(proposal, Settled { definite: true, reply });
            }
        }
        self.leader.handle_idle(self.now);
    }

    /// Kills the daemon of `node`. Its guard releases all its leases.
    pub(crate) fn kill(&mut self, node: NodeId) {
        let dead = self.daemons.remove(&node).expect("it runs");
        self.fences.retain(|_, (last, _)| *last != node);
        self.leader.handle_died(node, dead.open);
        self.settle();
    }
}

fn instance(index: usize) -> String {
    let (link, id) = (index / 250, index % 250 + 1);
    let priority = |nth| format!("director.ds{}.priority = {}\n", nth + 1, 100 - (nth + index) % 3);
    format!(
        "[instance.V{index}]\nvirtual_router_id = {id}\ninterface = \"eth{link}\"\n\
         virtual_ipaddress = [\"10.0.{link}.{id}/24\"]\n{}",
        (0..3).map(priority).collect::<String>()
    )
}
