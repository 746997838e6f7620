//! A fault as checkers see it: its effect, and whether that effect was confirmed.

use serde::{Deserialize, Serialize};

/// A fault, as recorded at its start and at its stop.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Fault {
    /// Identifies the fault within a run. Its start and its stop have the same id.
    pub id: u64,
    /// The nemesis's name for the kind of fault: `partition-halves`, `kill-daemon`, `clock-rate`.
    pub kind: String,
    /// The affected nodes.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub nodes: Vec<String>,
    /// The fault's effect while the fault is active. The stop entry may omit the effect.
    #[serde(default, skip_serializing_if = "Effect::is_none")]
    pub effect: Effect,
    /// Set only in the completion, not in the invocation.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub outcome: Option<Outcome>,
    /// Details for a reader of the timeline: lengths, rates, arguments.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub detail: String,
}

/// The effect of a fault while the fault is active. Record only what is certain. If the start entry
/// completes as `installed`, checkers treat the effect as proven until the stop is invoked.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Effect {
    /// The directed paths on which all packets are dropped.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub cut: Vec<Direction>,
    /// Nodes whose daemon does not run: killed and kept down, or stopped.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub down: Vec<String>,
    /// Nodes that run, but that clients can't reach.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub unreachable: Vec<String>,
    /// The longest delay of a packet on the service network. A delay makes it less certain when a
    /// reply was sent.
    #[serde(default, skip_serializing_if = "is_zero")]
    pub delay_ns: u64,
    /// Packets of the service network may arrive twice.
    #[serde(default, skip_serializing_if = "is_false")]
    pub duplicates: bool,
    /// If not 0, the fault disables the fence on the affected nodes. Their daemons must restore the
    /// fence within this time.
    #[serde(default, skip_serializing_if = "is_zero")]
    pub unfenced_ns: u64,
    /// Nodes that run on healthy machines, and reach each other and the clients.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub running: Vec<String>,
    /// Nodes that `recover` has made the only voter of their cluster.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub recovered: Vec<String>,
    /// A pair was armed when it lost its arbiter, so neither director is a quorum alone.
    #[serde(default, skip_serializing_if = "is_false")]
    pub spare_out_of_reach: bool,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub fork: Option<Fork>,
}

/// A second history, which the operator has made. Its members are off when the heal begins.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Fork {
    /// The members of the side that must yield.
    pub losers: Vec<String>,
    /// The MAC addresses of hosts that must yield, and are no members.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub outsiders: Vec<String>,
    /// Until then, there was one history.
    pub from_ns: u64,
    /// If not 0, the winners were restored from snapshots. Until then they had the losers' history.
    #[serde(default, skip_serializing_if = "is_zero")]
    pub restored_ns: u64,
    /// From then on, the sides could hear each other.
    pub contact_ns: u64,
}

/// A directed path from one node to another.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Direction {
    pub from: String,
    pub to: String,
}

/// The result of an attempt to inject or heal a fault.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Outcome {
    /// The start of the fault, or its heal, was confirmed.
    Installed,
    /// Nothing was done.
    Skipped { reason: String },
    /// The attempt may or may not have taken effect.
    Indeterminate { reason: String },
}

impl Fault {
    #[must_use]
    pub fn new(id: u64, kind: &str) -> Fault {
        Fault { id, kind: kind.to_owned(), ..Fault::default() }
    }

    #[must_use]
    pub fn on(mut self, nodes: &[&str]) -> Fault {
        self.nodes = nodes.iter().map(|node| (*node).to_owned()).collect();
        self
    }

    #[must_use]
    pub fn with(mut self, effect: Effect) -> Fault {
        self.effect = effect;
        self
    }

    #[must_use]
    pub fn with_outcome(mut self, outcome: Outcome) -> Fault {
        self.outcome = Some(outcome);
        self
    }

    /// Whether the fault certainly took effect.
    #[must_use]
    pub fn is_installed(&self) -> bool {
        self.outcome == Some(Outcome::Installed)
    }

    /// Whether nothing was done.
    #[must_use]
    pub fn is_skipped(&self) -> bool {
        matches!(self.outcome, Some(Outcome::Skipped { .. }))
    }
}

impl Effect {
    /// Whether the fault has no effect that checkers know about.
    #[must_use]
    pub fn is_none(&self) -> bool {
        *self == Effect::default()
    }

    /// All packets between the two sides are dropped, in both directions.
    #[must_use]
    pub fn split(left: &[&str], right: &[&str]) -> Effect {
        let mut cut = Vec::new();
        for from in left {
            for to in right {
                cut.push(Direction::new(from, to));
                cut.push(Direction::new(to, from));
            }
        }
        Effect { cut, ..Effect::default() }
    }

    /// Packets from the nodes in `from` to those in `to` are dropped. The reverse direction works.
    #[must_use]
    pub fn one_way(from: &[&str], to: &[&str]) -> Effect {
        let paths = from.iter().flat_map(|from| to.iter().map(move |to| Direction::new(from, to)));
        Effect { cut: paths.collect(), ..Effect::default() }
    }

    /// The daemons of `nodes` do not run.
    #[must_use]
    pub fn down(nodes: &[&str]) -> Effect {
        Effect { down: nodes.iter().map(|node| (*node).to_owned()).collect(), ..Effect::default() }
    }
}

impl Direction {
    #[must_use]
    pub fn new(from: &str, to: &str) -> Direction {
        Direction { from: from.to_owned(), to: to.to_owned() }
    }
}

fn is_zero(number: &u64) -> bool {
    *number == 0
}

fn is_false(flag: &bool) -> bool {
    !*flag
}
