//! A test cluster: a [`Leader`] with three directors, a log that commits at once, and a manual
//! clock. Its members renew with the leader. The benchmark uses it too.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use leasehold_model::{BootNanos, MemberReport, NodeId};
use leasehold_node_config::document::parse_toml;
use leasehold_raft_core::lease::{Profile, Timing};
use leasehold_raft_core::state::{Command, Entry, State, VOTER_RENEWALS};

use super::{Contact, Leader, LeaderCommand, Leases, Reply, ReportMessage, Settled};

pub(crate) const DS1: NodeId = NodeId(1);
pub(crate) const DS2: NodeId = NodeId(2);
pub(crate) const DS3: NodeId = NodeId(3);
pub(crate) const TICK: Duration = Duration::from_millis(100);

#[derive(Clone)]
pub(crate) struct Director {
    pub(crate) report: MemberReport,
    /// How much later than the leader this director applies each entry.
    pub(crate) delay: Duration,
    applied: Arc<State>,
    pending: VecDeque<(BootNanos, Arc<State>)>,
    /// The leases that the leader confirmed in reply to this director's last renewal.
    pub(crate) confirmed: Leases,
}

#[derive(Clone)]
pub(crate) struct LeaderWithDirectors {
    pub(crate) leader: Leader,
    pub(crate) state: Arc<State>,
    /// The directors that are running.
    pub(crate) directors: BTreeMap<NodeId, Director>,
    pub(crate) now: BootNanos,
}

impl LeaderWithDirectors {
    /// ds3 leads. The first instance prefers ds1, then ds2, then ds3. The order rotates for each
    /// further instance.
    pub(crate) fn new(instances: usize) -> Self {
        let members = crate::fixtures::directors(3, VOTER_RENEWALS - 1);
        let state = Arc::new(State { members, applied: 1, ..State::default() });
        let interfaces_up = (0..=instances / 250).map(|link| format!("eth{link}")).collect();
        let director = Director {
            report: MemberReport { interfaces_up, ..MemberReport::default() },
            delay: Duration::ZERO,
            applied: state.clone(),
            pending: VecDeque::new(),
            confirmed: Leases::new(),
        };
        let directors = [DS1, DS2, DS3].map(|node| (node, director.clone())).into();
        let now = BootNanos(1_000_000_000_000);
        let mut leader = Leader::new(DS3, Timing::profile(Profile::Relaxed), now);
        leader.handle_applied(state.clone(), now);
        leader.handle_leadership(Some(1), now);
        let mut site = Self { leader, state, directors, now };
        site.run(20);
        let text: String = (0..instances).map(instance).collect();
        let config = Arc::new(parse_toml("site.toml", &text).0.expect("a valid document"));
        site.commit(Command::Apply { config, if_revision: None, note: None });
        site.run(20);
        site
    }

    pub(crate) fn commit(&mut self, command: Command) {
        let index = self.state.applied + 1;
        Arc::make_mut(&mut self.state).apply(index, &Entry { at_unix_ms: 0, command });
        self.leader.handle_applied(self.state.clone(), self.now);
        for director in self.directors.values_mut() {
            director.pending.push_back((self.now, self.state.clone()));
        }
    }

    /// Advances the clock. In each tick every director renews, and releases the leases that it is
    /// asked to hand over.
    pub(crate) fn run(&mut self, ticks: u32) {
        for _ in 0..ticks {
            self.now = self.now.after(TICK);
            for node in [DS1, DS2, DS3] {
                self.renew(node);
                self.settle();
            }
        }
    }

    fn renew(&mut self, node: NodeId) {
        let Some(director) = self.directors.get_mut(&node) else { return };
        let (now, delay) = (self.now, director.delay);
        while let Some((_, state)) =
            director.pending.pop_front_if(|entry| now.since(entry.0) >= delay)
        {
            director.applied = state;
        }
        let mut leases = Leases::new();
        for (group, lease) in
            director.applied.leases.iter().filter(|entry| entry.1.holder == Some(node))
        {
            match lease.handover {
                Some(_) => {
                    self.leader.handle_release(0, node, vec![(*group, lease.epoch)], lease.cause)
                }
                None => leases.push((*group, lease.epoch)),
            }
        }
        let content = Box::new(director.report.clone());
        let renewal =
            ReportMessage { sent: now, leases, programmed: director.applied.applied, content };
        self.leader.handle_report(
            node.0,
            node,
            renewal,
            Contact { answers: true, votes: true },
            now,
        );
    }

    /// Runs the leader's timers and placement, and executes its commands.
    pub(crate) fn settle(&mut self) {
        self.leader.handle_timeout(self.now);
        while let Some(command) = self.leader.poll_command() {
            match command {
                LeaderCommand::Confirm { round } => {
                    self.leader.handle_confirmed(round, true, self.now)
                }
                LeaderCommand::Answer { request, reply: Reply::Confirmed(good) } => {
                    self.directors
                        .entry(NodeId(request))
                        .and_modify(|director| director.confirmed = good);
                }
                LeaderCommand::Propose { proposal, command, .. }
                    if command != Command::RenewWithVoters =>
                {
                    self.commit(command);
                    let reply = Reply::Committed(self.state.applied);
                    self.leader.handle_settled(proposal, Settled { definite: true, reply });
                }
                LeaderCommand::Answer { .. }
                | LeaderCommand::Propose { .. }
                | LeaderCommand::AskVoters { .. }
                | LeaderCommand::StepDown
                | LeaderCommand::Publish(_)
                | LeaderCommand::Log(_) => {}
            }
        }
        self.leader.handle_idle(self.now);
    }

    /// Kills the daemon of `node`. Its guard releases all its leases.
    pub(crate) fn kill(&mut self, node: NodeId) {
        let dead = self.directors.remove(&node).expect("it runs");
        self.leader.handle_died(node, dead.confirmed);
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
