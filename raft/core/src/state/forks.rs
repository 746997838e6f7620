//! What a history has logged about other histories: what it leaves to them, and whom an operator has
//! overruled.

use std::fmt;
use std::sync::Arc;

use leasehold_model::Problem;
use serde::{Deserialize, Serialize};

use super::{Claim, Claims, Command, Outcome, Position, State};

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Forks {
    /// The index of the entry that changed this last.
    pub changed_at: u64,
    /// At most one for each other side, the oldest first.
    pub verdicts: Vec<Verdict>,
    /// The claims that a separate cluster had while this history lacked them, or was given by an operator.
    /// They close nothing, but that cluster keeps such a claim if both come to have it.
    pub foreign: Claims,
}

/// The outcome of meeting one other side.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Verdict {
    pub kind: VerdictKind,
    pub winner: Winner,
    /// A position of the other side, by which that side recognises itself. `None` if either side was
    /// before format 10. Then everything is closed, whatever `claims` says.
    pub position: Option<Position>,
    /// What this history leaves to the other side. Only claims of the configuration are listed.
    pub claims: Claims,
    /// How often operators have reversed this verdict, on either side.
    pub overrules: u32,
    /// The index of the entry by which an operator has made this side the winner.
    #[serde(default)]
    pub overruled_at: u64,
    /// The other side has disowned this side. Its proof may have been in one daemon's memory only.
    pub is_disowned: bool,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum VerdictKind {
    /// The other side ranks higher, so this history is to be given up.
    #[default]
    Lost,
    /// The other side is a separate cluster, and the claims were added after the two had met.
    AddedLater,
    /// An operator has made this side the winner.
    Overruled,
}

/// The side of a fork that this history has yielded to.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Winner {
    pub cluster: String,
    /// The name of one of its directors.
    pub director: String,
    /// The most machines that were seen to run on that side.
    pub machines: u64,
}

/// Names a [`Verdict`], for `leasehold overrule`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct ForkId(pub u32);

impl ForkId {
    #[must_use]
    pub fn of(position: Position) -> Self {
        Self(u32::try_from(position.digest.unwrap_or_default() >> 32).unwrap_or_default())
    }

    #[must_use]
    pub fn parse(text: &str) -> Option<Self> {
        u32::from_str_radix(text, 16).ok().map(Self)
    }

    /// What to tell an operator whose `text` names no verdict of this side.
    #[must_use]
    pub fn describe_unknown(text: &str) -> String {
        format!(
            "this side has lost no fork {text:?}, so nothing was changed; `leasehold status` on the \
             side that has lost gives the command"
        )
    }
}

impl fmt::Display for ForkId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:08x}", self.0)
    }
}

/// How to make a director's history a cluster of its own.
pub const RECOVER_COMMANDS: &str =
    "`systemctl stop leasehold`, `leasehold recover` and `systemctl start leasehold`";

impl Verdict {
    #[must_use]
    pub fn id(&self) -> Option<ForkId> {
        self.position.map(ForkId::of)
    }

    /// Whether an operator has chosen this side, and a loss elsewhere has closed nothing since.
    #[must_use]
    pub fn is_won(&self) -> bool {
        self.kind == VerdictKind::Overruled && self.claims.is_empty()
    }

    /// What to tell the operator of the side that lost.
    #[must_use]
    pub fn describe_loss(&self) -> Problem {
        let alternative = match self.id() {
            Some(id) => format!(
                "to make this side serve instead, run `leasehold overrule {id}` on one of its \
                 directors"
            ),
            None => format!(
                "if the other side is lost for good, run {RECOVER_COMMANDS} on one director"
            ),
        };
        let reason = format!(
            "the history has forked after a restore or a recovery, and this side has yielded to \
             the side of {}",
            self.winner.director
        );
        let rejoin = "run `leasehold rejoin` on each member of this side";
        Problem::new(reason, format!("{rejoin}, or, {alternative}"))
    }
}

impl Forks {
    /// The verdict by which this history is to be given up, if there is one.
    #[must_use]
    pub fn loss(&self) -> Option<&Verdict> {
        let losses = self.verdicts.iter().filter(|verdict| verdict.kind == VerdictKind::Lost);
        losses.max_by_key(|verdict| verdict.winner.machines)
    }

    /// The claims of `state` that are left to other histories.
    #[must_use]
    pub fn closed_claims(&self, state: &State) -> Claims {
        if self.verdicts.iter().any(|verdict| verdict.position.is_none()) {
            return Claim::of_config(&state.config);
        }
        self.verdicts.iter().flat_map(|verdict| &verdict.claims).copied().collect()
    }
}

impl State {
    /// What is logged about other histories, in any format.
    #[must_use]
    pub fn known_forks(&self) -> Forks {
        let mut forks = self.forks.as_deref().cloned().unwrap_or_default();
        let yielded = self.yielded_to.clone();
        forks.verdicts.extend(yielded.map(|winner| Verdict { winner, ..Verdict::default() }));
        forks
    }

    /// The claims that the log leaves to other histories.
    #[must_use]
    pub fn closed_claims(&self) -> Claims {
        if self.yielded_to.is_some() {
            return Claim::of_config(&self.config);
        }
        self.forks.as_ref().map(|forks| forks.closed_claims(self)).unwrap_or_default()
    }

    /// Applies `command`. After a lost fork, an operator's change would be discarded with this history,
    /// so it is refused unless it removes all that is contested.
    pub(super) fn change_unless_lost(&mut self, index: u64, at: u64, command: &Command) -> Outcome {
        let inner = if let Command::Asked { command, .. } = command { command } else { command };
        let is_allowed = !command.needs_director()
            || matches!(inner, Command::Overrule { .. })
            || matches!(
                command,
                Command::Yield { .. }
                    | Command::Forks(_)
                    | Command::CaughtUp { .. }
                    | Command::OwnRealServers { .. }
                    | Command::SpareVote(_)
                    | Command::Discard
            );
        let loss = || self.known_forks().loss().map(|loss| loss.describe_loss().to_string());
        let Some(refusal) = (!is_allowed).then(loss).flatten() else {
            return self.change(index, at, command);
        };
        let mut next = self.clone();
        let outcome = next.change(index, at, command);
        if next.known_forks().loss().is_some() {
            return Outcome::Refused(refusal);
        }
        *self = next;
        outcome
    }

    pub(super) fn set_forks(&mut self, index: u64, forks: &Forks) -> Outcome {
        let changed_at = self.forks.as_ref().map_or(0, |known| known.changed_at);
        if forks.changed_at != changed_at || self.lineage.is_none() {
            return Outcome::Stale;
        }
        self.forks = Some(Arc::new(Forks { changed_at: index, ..forks.clone() }));
        self.yielded_to = None;
        self.drop_uncontested();
        Outcome::Done
    }

    pub(super) fn overrule(&mut self, index: u64, fork: ForkId) -> Outcome {
        let mut forks = self.known_forks();
        let Some(verdict) = forks.verdicts.iter_mut().find(|verdict| verdict.id() == Some(fork))
        else {
            return Outcome::Refused(ForkId::describe_unknown(&fork.to_string()));
        };
        if verdict.is_won() {
            return Outcome::Done;
        }
        if verdict.kind == VerdictKind::AddedLater {
            forks.foreign.retain(|claim| !verdict.claims.contains(claim));
        }
        (verdict.kind, verdict.overruled_at) = (VerdictKind::Overruled, index);
        verdict.overrules = verdict.overrules.saturating_add(1);
        verdict.claims.clear();
        self.set_forks(index, &forks)
    }

    /// An operator has chosen a side, and not the copies that are made of it later.
    pub(super) fn drop_inherited_overrules(&mut self) {
        let mut forks = self.known_forks();
        let is_inherited = |verdict: &mut Verdict| {
            verdict.is_won() && self.is_renumbered_since(verdict.overruled_at)
        };
        if forks.verdicts.extract_if(.., is_inherited).count() > 0 {
            self.set_forks(self.applied, &forks);
        }
    }

    /// Ends the verdicts whose claims have all left the configuration.
    pub(super) fn drop_uncontested(&mut self) {
        let Some(forks) = self.forks.as_mut().filter(|forks| !forks.verdicts.is_empty()) else {
            return;
        };
        let configured = Claim::of_config(&self.config);
        Arc::make_mut(forks).verdicts.retain_mut(|verdict| {
            verdict.claims.retain(|claim| configured.contains(claim));
            !verdict.claims.is_empty()
                || verdict.position.is_none()
                || verdict.kind == VerdictKind::Overruled
        });
    }
}
