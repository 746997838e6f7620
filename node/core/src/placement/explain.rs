//! The output of `explain`: why a director holds an instance, which other directors could hold it,
//! and what will happen next.

mod part;

use std::fmt;
use std::time::Duration;

use leasehold_model::{BootNanos, Code, GroupId, NodeId, Severity};
use serde::Serialize;

use super::decide::{Board, Placer, Unfit, why_not};
use super::shares::{Share, Step};
use super::{Candidacy, Cause, Clients, Decision, Director, Slot};
use crate::timers::AGREES_WITHIN;

pub use part::Part;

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
    /// Explains the placement of `group`, without changing any state. `None` if there is no such
    /// group.
    #[must_use]
    pub fn explain(
        &self,
        directors: &[Director<'_>],
        slots: &[Slot<'_>],
        leader: NodeId,
        now: BootNanos,
        group: GroupId,
    ) -> Option<Explanation> {
        let index = slots.iter().position(|slot| slot.group == group)?;
        let slot = &slots[index];
        let mut after = self.clone();
        let placement = after.place(directors, slots, leader, now);
        let decision = placement.decisions.iter().find(|decision| decision.group() == group);
        let board = Board::new(directors, slots, leader);
        let teller = Teller { placer: self, board: &board, index, slot, now };
        let (holding, parts, next) = match slot.owner {
            Some(_) => teller.shared(),
            None => {
                let wait = after.waits.get(&group);
                (
                    teller.holding(),
                    teller.parts(),
                    teller.next(decision, wait.and_then(|wait| wait.rival)),
                )
            }
        };
        Some(Explanation {
            instance: slot.name.to_owned(),
            holding,
            cause: slot.cause,
            changed_ago_ms: ms(slot.changed_ago),
            pin: slot.pin.map(|pin| teller.name(pin)),
            preempt: slot.preempt(),
            preempt_delay_ms: slot.preempt_delay_ms(),
            parts,
            next,
        })
    }
}

struct Teller<'a> {
    placer: &'a Placer,
    board: &'a Board<'a>,
    index: usize,
    slot: &'a Slot<'a>,
    now: BootNanos,
}

impl Teller<'_> {
    fn name(&self, node: NodeId) -> String {
        let known = Director::find(self.board.directors, node);
        known.map_or_else(|| format!("node {node} (removed)"), |director| director.name.to_owned())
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

    fn parts(&self) -> Vec<Part> {
        let all = self.board.directors.iter().zip(self.board.candidacies(self.index));
        let part = |(director, candidacy): (&Director<'_>, &Candidacy)| {
            let since = self.placer.eligible_since(self.slot.group, director.node);
            let holds = !self.slot.over && self.slot.holder == Some(director.node);
            let mut candidacy = candidacy.clone();
            if let Some(clients) = Clients::of(self.board.directors, self.slot).filter(|_| holds) {
                let failures = clients
                    .failures()
                    .map(|failure| failure.condition.with_severity(Severity::Warning));
                candidacy.conditions.extend(failures);
            }
            Part {
                name: director.name.to_owned(),
                holds,
                eligible_ms: since.map(|since| ms(self.now.since(since))),
                candidacy,
            }
        };
        all.map(part).collect()
    }

    /// The holders, member lines and next steps of a shared instance. Each director is evaluated
    /// for its own share.
    fn shared(&self) -> (Holding, Vec<Part>, Vec<String>) {
        let shares = self.board.shares(self.index);
        let since = |share: &Share<'_>| {
            self.placer.eligible_since(self.board.slots[share.slot].group, share.node)
        };
        let part = |share: &Share<'_>| Part {
            name: self.name(share.node),
            holds: !self.board.slots[share.slot].over,
            eligible_ms: since(share).map(|since| ms(self.now.since(since))),
            candidacy: share.candidacy.clone(),
        };
        let parts: Vec<Part> = shares.iter().map(part).collect();
        let next = |share: &Share<'_>| {
            let name = self.name(share.node);
            let left = since(share).unwrap_or(self.now).after(AGREES_WITHIN).since(self.now);
            match (self.board.step(share.slot), share.serves, share.candidacy.eligible()) {
                (Step::Join, ..) => Some(format!("{name} starts serving it")),
                (Step::Disagrees, ..) => Some(format!(
                    "{name} starts serving it when its health checks match those of a serving \
                     director, or in {}",
                    span(ms(left))
                )),
                (Step::Leave { .. }, _, true) => Some(format!(
                    "{name} stops serving it if it still ranks lower after the directors have \
                     checked the configuration"
                )),
                (Step::Leave { .. }, ..) => Some(format!("{name} stops serving it")),
                (Step::Stay, true, false) if !share.candidacy.has(Code::MemberUnreachable) => {
                    Some(format!("it stays with {name} until another director serves it"))
                }
                (Step::Stay, ..) => None,
            }
        };
        let holders = parts.iter().filter(|part| part.holds).map(|part| part.name.clone());
        (Holding::Shared(holders.collect()), parts, shares.iter().filter_map(next).collect())
    }

    /// The expected next steps. `rival` is a director that ranks above the holder, though the move
    /// may still be pending.
    fn next(&self, decision: Option<&Decision>, rival: Option<NodeId>) -> Vec<String> {
        match decision {
            Some(Decision::Grant { to, .. }) => {
                return vec![format!("{} takes over", self.name(*to))];
            }
            Some(Decision::Handover { to, cause, .. }) => {
                let why = match cause {
                    Cause::Moved => "an operator moved it there",
                    Cause::Drained => "the holder is drained",
                    Cause::Stopped => "the holder is stopping",
                    Cause::Unserviceable => "the holder can't serve it",
                    Cause::ClientCheckFailed => "the client check fails",
                    Cause::Yielded => "the holder yields to a router outside the cluster",
                    Cause::Preempted => "that director has a higher priority",
                    Cause::Balanced => "that director holds fewer leases",
                    Cause::Created | Cause::Expired | Cause::DaemonDied => "it has no holder",
                };
                return vec![format!("it moves to {}: {why}", self.name(*to))];
            }
            None => {}
        }
        let Some(holder) = self.slot.holder.filter(|_| !self.slot.over) else {
            let next = match self.board.best(self.index, |_, _| true) {
                Some(_) => "it gets a holder once the directors have checked the configuration",
                None => "it stays without a holder: no director is eligible",
            };
            return vec![next.to_owned()];
        };
        if let Some(to) = self.slot.handover
            && self.board.eligible(self.index, to)
        {
            return vec![format!(
                "{} takes over when {} releases it",
                self.name(to),
                self.name(holder)
            )];
        }
        if let Some(rival) = rival.map(|rival| self.name(rival)) {
            return vec![format!(
                "it moves to {rival} if {rival} still ranks above the holder after both \
                 directors have checked the new configuration"
            )];
        }
        self.next_of_held(holder)
    }

    fn next_of_held(&self, holder: NodeId) -> Vec<String> {
        let name = self.name(holder);
        let other = self.board.best(self.index, |node, _| node != holder);
        let own = self.board.candidacy(self.index, holder);
        match own.and_then(why_not) {
            Some(Unfit::Because(_)) => {
                return vec![format!("it stays with {name}: no other director is eligible")];
            }
            None if own.is_some() => {}
            Some(Unfit::Silent) | None => {
                let then = other.map_or_else(
                    || "and then nobody takes over: no other director is eligible".to_owned(),
                    |other| format!("and then {} takes over", self.name(other)),
                );
                return vec![format!("the lease expires unless {name} renews it, {then}")];
            }
        }
        let mut next = match self.slot.paused {
            true => vec![format!(
                "until the pause ends, it stays with {name} despite priorities and checks"
            )],
            false => own.map(|own| self.challenge(own, holder)).unwrap_or_default(),
        };
        next.push(match other {
            Some(_) if Director::is_needed_for_quorum(self.board.directors, holder) => {
                format!("if {name} fails, nobody takes over: the quorum needs {name}")
            }
            Some(other) => format!("if {name} fails, {} takes over", self.name(other)),
            None => format!("if {name} fails, nobody takes over: no other director is eligible"),
        });
        next
    }

    /// Explains why each director that ranks above the holder does not hold the instance.
    fn challenge(&self, own: &Candidacy, holder: NodeId) -> Vec<String> {
        let pinned = self.slot.pin == Some(holder);
        let delay = Duration::from_millis(self.slot.preempt_delay_ms().into());
        let all = self.board.directors.iter().zip(self.board.candidacies(self.index));
        let higher = all
            .filter(|(_, candidacy)| candidacy.eligible() && candidacy.fitness() > own.fitness());
        let describe = |(director, candidacy): (&Director<'_>, &Candidacy)| {
            let (name, priority) = (director.name, candidacy.effective);
            if pinned {
                return format!("{name} has priority {priority}, but the instance is pinned");
            }
            if !self.slot.preempt() {
                return format!("{name} has priority {priority}, but preemption is off");
            }
            if !self.board.may_take_back(self.index, director.node, own) {
                let until = match candidacy.is_favoured_over(own) {
                    true => "it tries again within an hour",
                    false => "its priority alone moves nothing",
                };
                return format!(
                    "{name} has priority {priority}, but failed as the holder, so {until}; after \
                     the repair, run `leasehold move {} --to {name}`",
                    self.slot.members[0].0
                );
            }
            let since = self.placer.eligible_since(self.slot.group, director.node);
            let left = since.unwrap_or(self.now).after(delay).since(self.now);
            format!("{name} has priority {priority} and takes over in {}", span(ms(left)))
        };
        higher.map(describe).collect()
    }
}

fn ms(span: Duration) -> u64 {
    u64::try_from(span.as_millis()).unwrap_or(u64::MAX)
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
