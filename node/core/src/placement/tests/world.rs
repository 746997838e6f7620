//! A small cluster model for the placement tests.

use std::collections::BTreeMap;
use std::time::Duration;

use leasehold_model::{
    BootNanos, Candidate, GroupId, Instance, MemberReport, NodeId, Revision, Role, Scope, Vip,
};
use leasehold_raft_core::state::{ClientRecord, State};

use super::super::*;

pub(super) const LEADER: NodeId = NodeId(1);

/// A small cluster whose fields the tests set directly.
#[derive(Debug)]
pub(super) struct World {
    pub(super) members: Vec<(NodeId, String, Role, bool, Option<MemberReport>)>,
    pub(super) lags: BTreeMap<NodeId, Lag>,
    pub(super) groups: Vec<Group>,
    pub(super) placer: Placer,
    pub(super) now: BootNanos,
    pub(super) revision: Revision,
    /// For the pause, and for what the verdict reads.
    pub(super) state: State,
}

#[derive(Clone, Debug)]
pub(super) struct Group {
    pub(super) name: String,
    pub(super) instance: Instance,
    /// The other instances of the same sync group.
    pub(super) partners: Vec<(String, Instance)>,
    pub(super) holder: Option<NodeId>,
    pub(super) over: bool,
    pub(super) handover: Option<NodeId>,
    pub(super) pin: Option<NodeId>,
    pub(super) cause: Cause,
    pub(super) client_check_failures: Vec<NodeId>,
    pub(super) client_record: Option<ClientRecord>,
    pub(super) owner: Option<NodeId>,
    pub(super) epoch: Epoch,
}

impl Group {
    fn members(&self) -> Vec<(&str, &Instance)> {
        let partners = self.partners.iter().map(|(name, instance)| (name.as_str(), instance));
        std::iter::once((self.name.as_str(), &self.instance)).chain(partners).collect()
    }
}

impl World {
    /// Directors ds1, ds2, ... with these priorities for a single instance `web`, which has no
    /// holder.
    pub(super) fn of(priorities: &[u8]) -> Self {
        let mut world = Self::empty(priorities.len());
        world.add("web", priorities);
        world
    }

    pub(super) fn empty(directors: usize) -> Self {
        let up =
            MemberReport { interfaces_up: ["eth0".to_owned()].into(), ..MemberReport::default() };
        let member = |index: usize| {
            let node = NodeId(index as u64 + 1);
            (node, format!("ds{node}"), Role::Director, false, Some(up.clone()))
        };
        Self {
            members: (0..directors).map(member).collect(),
            lags: BTreeMap::new(),
            groups: Vec::new(),
            placer: Placer::new(),
            now: BootNanos(1_000_000_000_000),
            revision: Revision::default(),
            state: State::default(),
        }
    }

    pub(super) fn add(&mut self, name: &str, priorities: &[u8]) -> &mut Group {
        let candidate = |(index, priority): (usize, &u8)| {
            let own = Candidate { priority: Some(*priority), ..Candidate::default() };
            (format!("ds{}", index + 1), own)
        };
        let given = priorities.iter().enumerate().filter(|(_, priority)| **priority > 0);
        let number = u8::try_from(self.groups.len() + 1).unwrap();
        let instance = Instance {
            virtual_ipaddress: vec![Vip {
                address: [10, 0, 0, number].into(),
                prefix: 24,
                dev: None,
                label: None,
                broadcast: None,
                scope: Scope::Global,
            }],
            directors: given.map(candidate).collect::<BTreeMap<_, _>>(),
            ..Instance::new(number, "eth0")
        };
        self.groups.push(Group {
            name: name.to_owned(),
            instance,
            partners: Vec::new(),
            holder: None,
            over: true,
            handover: None,
            pin: None,
            cause: Cause::Created,
            client_check_failures: Vec::new(),
            client_record: None,
            owner: None,
            epoch: Epoch(0),
        });
        self.groups.last_mut().unwrap()
    }

    pub(super) fn report(&mut self, node: u64) -> &mut MemberReport {
        let index = usize::try_from(node - 1).unwrap();
        self.members[index].4.as_mut().unwrap()
    }

    pub(super) fn silence(&mut self, node: u64) {
        self.members[usize::try_from(node - 1).unwrap()].4 = None;
    }

    pub(super) fn drain(&mut self, node: u64) {
        self.members[usize::try_from(node - 1).unwrap()].3 = true;
    }

    pub(super) fn held_by(&mut self, node: u64) {
        self.groups[0].holder = Some(NodeId(node));
        self.groups[0].over = false;
    }

    pub(super) fn with<T>(
        &mut self,
        f: impl FnOnce(&mut Placer, &[Director<'_>], &[PlacementSlot<'_>]) -> T,
    ) -> T {
        let directors: Vec<Director<'_>> = self
            .members
            .iter()
            .map(|(node, name, role, drained, report)| Director {
                node: *node,
                name,
                role: *role,
                incarnation: 0,
                drained: *drained,
                votes: true,
                may_claim: self.state.is_armed(),
                report: report.as_ref(),
                lag: self.lags.get(node).copied().unwrap_or(Lag::None),
            })
            .collect();
        let slots: Vec<PlacementSlot<'_>> = self
            .groups
            .iter()
            .enumerate()
            .map(|(index, group)| PlacementSlot {
                group: GroupId(u32::try_from(index).unwrap()),
                name: &group.name,
                members: group.members(),
                config: &self.state.config,
                revision: self.revision,
                owner: group.owner,
                holder: group.holder,
                over: group.over,
                handover: group.handover,
                pin: group.pin,
                epoch: group.epoch,
                client_check_failures: group.client_check_failures.clone(),
                client_record: group.client_record.as_ref(),
                paused: self.state.is_paused(&group.members()),
                cause: group.cause,
                changed_ago: Duration::from_secs(180),
                foreign: foreign(
                    &directors,
                    &group.members(),
                    if group.over { None } else { group.holder },
                ),
            })
            .collect();
        f(&mut self.placer, &directors, &slots)
    }

    pub(super) fn place(&mut self) -> Placement {
        let now = self.now;
        self.with(|placer, directors, slots| placer.place(directors, slots, LEADER, now))
    }

    pub(super) fn decisions(&mut self) -> Vec<Decision> {
        self.place().decisions
    }

    pub(super) fn successor(&mut self, not: u64) -> Option<NodeId> {
        self.with(|_, directors, slots| {
            let next = successors(directors, &slots[..1], LEADER, Load::new(), NodeId(not));
            next.get(&GroupId(0)).copied()
        })
    }

    pub(super) fn explain(&mut self) -> String {
        let now = self.now;
        self.with(|placer, directors, slots| {
            let explanation = placer
                .explain(directors, slots, LEADER, now, &[GroupId(0)])
                .and_then(|mut all| all.pop());
            explanation.unwrap().to_string()
        })
    }

    pub(super) fn wait(&mut self, span: Duration) {
        self.now = self.now.after(span);
    }

    /// Applies the decisions at once, as the log and the holders would.
    pub(super) fn carry_out(&mut self, decisions: &[Decision]) {
        for decision in decisions {
            let index = usize::try_from(decision.group().0).unwrap();
            let group = &mut self.groups[index];
            group.holder = Some(decision.to());
            group.over = false;
            group.handover = None;
        }
    }
}
