//! The output of `explain`: why a director holds an instance, which other directors could hold it,
//! and what will happen next.

mod part;

use std::fmt;

use leasehold_model::{BootNanos, GroupId, NodeId, Severity};
use serde::Serialize;

use super::board::Board;
use super::decide::{Awaited, Hindrance, Ruling, Stay};
use super::forecast::{Course, FORECAST_ROUNDS, Forecast, ForetoldMove};
use super::timers::{FAILBACK_ARMED_FOR, FAILBACK_WITHIN};
use super::wait::is_by_operator;
use super::{Cause, Clients, Director, PlacementSlot, Placer};
use crate::observability::events::ms;

pub use part::Part;

/// The leader decides nothing while it explains, so it looks less far ahead among many groups.
const RULINGS_MAX: usize = 4096;
/// Enough for a wait, the move at its end, and a round that finds nothing left.
const ROUNDS_MIN: usize = 3;

/// The placement of one instance at one instant. [`fmt::Display`] formats it for the terminal.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct Explanation {
    pub instance: String,
    pub holding: Holding,
    pub cause: Cause,
    pub changed_ago_ms: u64,
    /// The director that an operator moved the instance to.
    pub pin: Option<String>,
    pub preempt: bool,
    pub preempt_delay_ms: u32,
    /// One entry for each member, ordered by node id.
    pub parts: Vec<Part>,
    /// The expected next steps, one sentence each.
    pub next: Vec<String>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum Holding {
    Nobody,
    /// The last holder, whose lease has expired.
    Over(String),
    By(String),
    /// `from` is asked to hand over to `to`.
    Moving {
        from: String,
        to: String,
    },
    /// The directors that serve a shared instance.
    Shared(Vec<String>),
}

impl Placer {
    /// Explains the placement of each of the `groups`, without changing any state. They share one
    /// forecast, which is most of the work. `None` if a group does not exist.
    #[must_use]
    pub fn explain(
        &self,
        directors: &[Director<'_>],
        slots: &[PlacementSlot<'_>],
        leader: NodeId,
        now: BootNanos,
        groups: &[GroupId],
    ) -> Option<Vec<Explanation>> {
        let index_of = |group: &GroupId| slots.iter().position(|slot| slot.group == *group);
        let indices = groups.iter().map(index_of).collect::<Option<Vec<_>>>()?;
        let last = *indices.iter().max()?;
        let rounds = (RULINGS_MAX / slots.len()).clamp(ROUNDS_MIN, FORECAST_ROUNDS);
        let forecast = self.clone().forecast(directors, slots.to_vec(), leader, now, rounds);
        let mut board = Board::new(directors, slots, leader);
        let successors = board.successors(last + 1);
        let explain = |index: usize| {
            let slot = &slots[index];
            let writer =
                Writer { placer: self, board: &board, forecast: &forecast, index, slot, now };
            writer.explanation(successors[index])
        };
        Some(indices.into_iter().map(explain).collect())
    }
}

struct Writer<'a> {
    placer: &'a Placer,
    board: &'a Board<'a>,
    forecast: &'a Forecast<'a>,
    index: usize,
    slot: &'a PlacementSlot<'a>,
    now: BootNanos,
}

impl Writer<'_> {
    fn explanation(&self, successor: Option<NodeId>) -> Explanation {
        let Self { board, forecast, index, slot, .. } = *self;
        let (holding, parts, mut next) = match slot.owner {
            Some(_) => self.shared(),
            None => {
                let parts =
                    board.directors.iter().filter_map(|member| self.part(index, member.node));
                (self.holding(), parts.collect(), self.next(successor))
            }
        };
        if !forecast.is_complete && forecast.courses[index].moves.is_empty() {
            next.push("too many moves are pending to foretell all of them".to_owned());
        }
        Explanation {
            instance: slot.name.to_owned(),
            holding,
            cause: slot.cause,
            changed_ago_ms: ms(slot.changed_ago),
            pin: slot.pin.map(|pin| self.name(pin)),
            preempt: slot.preempt(),
            preempt_delay_ms: slot.preempt_delay_ms(),
            parts,
            next,
        }
    }

    fn name(&self, node: NodeId) -> String {
        let known = Director::find(self.board.directors, node);
        known
            .map_or_else(|| format!("member {node} (removed)"), |director| director.name.to_owned())
    }

    fn holding(&self) -> Holding {
        match (self.slot.holder, self.slot.over, self.slot.handover) {
            (None, _, _) => Holding::Nobody,
            (Some(holder), true, _) => Holding::Over(self.name(holder)),
            (Some(holder), false, None) => Holding::By(self.name(holder)),
            (Some(from), false, Some(to)) => {
                Holding::Moving { from: self.name(from), to: self.name(to) }
            }
        }
    }

    fn part(&self, index: usize, node: NodeId) -> Option<Part> {
        let slot = &self.board.slots[index];
        let holds = slot.live_holder() == Some(node);
        let mut candidacy = self.board.candidacy(index, node)?.clone();
        if holds && let Some(clients) = Clients::of(self.board.directors, slot) {
            let failures = clients.failures().map(|failure| failure.condition);
            candidacy
                .conditions
                .extend(failures.map(|found| found.with_severity(Severity::Warning)));
        }
        let since = self.placer.eligible_since(slot.group, node);
        let eligible_ms = since.map(|since| ms(self.now.since(since)));
        Some(Part { name: self.name(node), holds, eligible_ms, candidacy })
    }

    /// The holders, member lines and next steps of a shared instance. Each director is evaluated
    /// for its own share.
    fn shared(&self) -> (Holding, Vec<Part>, Vec<String>) {
        let shares = self.board.shares(self.index);
        let parts = Vec::from_iter(shares.iter().filter_map(|own| self.part(own.slot, own.node)));
        let next = shares.iter().filter_map(|share| {
            let name = self.name(share.node);
            let course = &self.forecast.courses[share.slot];
            let Some(first) = course.moves.first() else {
                return (course.last == Some(Ruling::Stay(Stay::NoSuccessor)))
                    .then(|| format!("it stays with {name} until another director serves it"));
            };
            let verb = if first.to.is_some() { "starts" } else { "stops" };
            Some(format!("{name} {verb} serving it{}", when(course, first)))
        });
        let holders = parts.iter().filter(|part| part.holds).map(|part| part.name.clone());
        (Holding::Shared(holders.collect()), parts, next.collect())
    }

    /// The first move or the reason for none, and then what a failure of the holder would do. Later
    /// moves depend on what the new holder reports.
    fn next(&self, successor: Option<NodeId>) -> Vec<String> {
        let course = &self.forecast.courses[self.index];
        let first = course.moves.first();
        let (foretold, stay) = match (first, &course.last) {
            (Some(first), _) => (Some(self.describe_move(first, &when(course, first))), None),
            (None, Some(Ruling::WaitUntil(at, _))) => {
                (Some(format!("a move is due in {}", span(ms(at.since(self.now))))), None)
            }
            (None, Some(Ruling::Stay(stay))) => (None, Some(stay)),
            (None, _) => (None, None),
        };
        let Some(holder) = self.slot.live_holder() else {
            let nobody = "it stays without a holder: no director is eligible";
            return vec![foretold.unwrap_or(nobody.to_owned())];
        };
        let name = self.name(holder);
        let then = match successor {
            Some(_) if Director::is_needed_for_quorum(self.board.directors, holder) => {
                format!("nobody takes over: the quorum needs {name}")
            }
            Some(other) => format!("{} takes over", self.name(other)),
            None => "nobody takes over: no other director is eligible".to_owned(),
        };
        let mut next = Vec::from_iter(foretold);
        match stay {
            None if first.is_some_and(|first| first.after.is_zero()) => return next,
            None | Some(Stay::HandingOver) => {}
            Some(Stay::HolderSilent) => {
                return vec![format!("the lease expires unless {name} renews it, and then {then}")];
            }
            Some(Stay::NoSuccessor) => {
                let needed = if successor.is_some() { "ready" } else { "eligible" };
                return vec![format!("it stays with {name}: no other director is {needed}")];
            }
            Some(Stay::Settled(_)) if self.slot.paused => next.push(format!(
                "until the pause ends, it stays with {name} despite priorities and checks"
            )),
            Some(Stay::Settled(rivals)) => {
                next.extend(rivals.iter().map(|(rival, why)| self.describe_rival(*rival, *why)));
            }
        }
        next.push(format!("if {name} fails, {then}"));
        next
    }

    fn describe_move(&self, &ForetoldMove { to, cause, .. }: &ForetoldMove, when: &str) -> String {
        let name = to.map_or("nobody".to_owned(), |to| self.name(to));
        let Some(holder) = self.slot.live_holder() else {
            return format!("{name} takes over{when}");
        };
        let (Some(to), None) = (to, self.slot.handover) else {
            return format!("{name} takes over when {} releases it", self.name(holder));
        };
        let why = match cause {
            Cause::Preempted => return format!("{} and takes over{when}", self.with_priority(to)),
            Cause::Moved => "an operator moved it there",
            Cause::Drained => "the holder is drained",
            Cause::Stopped => "the holder is stopping",
            Cause::Unserviceable => "the holder can't serve it",
            Cause::ClientCheckFailed if self.slot.has_client_check() => "the client check fails",
            Cause::ClientCheckFailed => "the holder's firewall drops the balanced connections",
            Cause::Yielded => "the holder yields to a router outside the cluster",
            Cause::Balanced => "that director holds fewer leases",
            Cause::Created | Cause::Expired | Cause::DaemonDied => "it has no holder",
        };
        format!("it moves to {name}{when}: {why}")
    }

    fn describe_rival(&self, rival: NodeId, hindrance: Hindrance) -> String {
        let why = match hindrance {
            Hindrance::Pinned => "the instance is pinned",
            Hindrance::PreemptionOff => "preemption is off",
            Hindrance::FailedLately => &format!(
                "has failed lately, so it waits until the pair has been armed for {} s, or at most \
                 {} s; `leasehold move` does not wait",
                FAILBACK_ARMED_FOR.as_secs(),
                FAILBACK_WITHIN.as_secs()
            ),
            Hindrance::FailedAsHolder { tries_again } => {
                let until = match tries_again {
                    true => "it tries again within an hour",
                    false => "its priority alone moves nothing",
                };
                let instance = self.slot.members[0].0;
                let name = self.name(rival);
                &format!(
                    "failed as the holder, so {until}; after the repair, run `leasehold move \
                     {instance} --to {name}`"
                )
            }
        };
        format!("{}, but {why}", self.with_priority(rival))
    }

    fn with_priority(&self, node: NodeId) -> String {
        let rank = self.board.rank(self.index, node).copied().unwrap_or_default();
        match rank.priority {
            0 => format!("{} ranks higher by tracking", self.name(node)),
            priority => format!("{} has priority {priority}", self.name(node)),
        }
    }
}

/// The time of the `first` move, to follow a verb.
fn when(course: &Course, first: &ForetoldMove) -> String {
    let left = span(ms(first.after));
    match course.awaits {
        _ if first.after.is_zero() => String::new(),
        None | Some(Awaited::Delay) => format!(" in {left}"),
        Some(Awaited::Checks) if is_by_operator(first.cause) => {
            format!(" once it has listened for other clusters, or in {left}")
        }
        Some(Awaited::Checks) => {
            format!(" within {left}, unless pending checks of the configuration change that")
        }
        Some(Awaited::FailedServers) => {
            format!(" once it finds the real servers down that the holder does, or in {left}")
        }
        Some(Awaited::Copy) => format!(" once it has a copy of the connections, or in {left}"),
        Some(Awaited::RealServers) => {
            format!(" when its health checks match those of a serving director, or in {left}")
        }
    }
}

/// Formats a duration in a suitable unit, such as `40 ms` or `3 min`.
#[must_use]
pub fn span(ms: u64) -> String {
    let seconds = ms / 1000;
    match seconds {
        0 => format!("{ms} ms"),
        1..120 => format!("{seconds} s"),
        120..7200 => format!("{} min", seconds / 60),
        7200..172_800 => format!("{} h", seconds / 3600),
        _ => format!("{} days", seconds / 86_400),
    }
}

impl fmt::Display for Explanation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let name = &self.instance;
        let ago = span(self.changed_ago_ms);
        match &self.holding {
            Holding::Nobody => writeln!(f, "{name} has had no holder for {ago}")?,
            Holding::Over(last) => {
                writeln!(f, "{name} has no holder: the lease of {last} has expired")?;
            }
            Holding::By(holder) => writeln!(f, "{name} is held by {holder}, for {ago}")?,
            Holding::Moving { from, to } => {
                writeln!(f, "{name} is moving from {from} to {to}")?;
            }
            Holding::Shared(holders) if holders.is_empty() => {
                writeln!(f, "{name} is shared, but no director serves it")?;
            }
            Holding::Shared(holders) => writeln!(f, "{name} is shared by {}", holders.join(", "))?,
        }
        let is_shared = matches!(self.holding, Holding::Shared(_));
        if !is_shared {
            writeln!(f, "  why:  {}", self.cause)?;
        }
        if let Some(pin) = &self.pin {
            writeln!(f, "  pin:  an operator moved it to {pin}, which overrides priorities")?;
        }
        let width = self.parts.iter().map(|part| part.name.chars().count()).max().unwrap_or(0);
        for part in &self.parts {
            let rank = if is_shared { "director".to_owned() } else { part.rank() };
            writeln!(f, "  {:width$}  {rank}{part}", part.name)?;
        }
        for next in &self.next {
            writeln!(f, "  next: {next}")?;
        }
        Ok(())
    }
}
