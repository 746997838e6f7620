//! What all checks of one real server say together.

use std::collections::BTreeMap;
use std::net::SocketAddr;

use super::{Adjustment, Checker, Effect, Name, Verdict};

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Finding {
    /// `None`: the checks have no verdict yet.
    pub verdict: Option<Verdict>,
    pub adjustment: Adjustment,
    /// Every check has run at least once.
    pub complete: bool,
}

/// By virtual server and real server. What is missing was not checked yet.
pub type Findings = BTreeMap<(Name, SocketAddr), Finding>;

/// What one check says.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Said {
    /// Absent: nothing yet.
    pub verdict: Option<Verdict>,
    pub effect: Effect,
    /// The real server is not up before it has passed.
    pub alpha: bool,
    /// See [`Checker::has_asked`].
    pub asked: bool,
}

impl Finding {
    /// The server is down if any check says so. Otherwise there is no verdict while any `alpha`
    /// check lacks one.
    #[must_use]
    pub fn of(checks: impl IntoIterator<Item = Said>) -> Self {
        let (mut up, mut down, mut unproven) = (false, false, false);
        let mut adjustment = Adjustment::default();
        let mut complete = true;
        for Said { verdict, effect, alpha, asked } in checks {
            complete &= asked;
            match verdict {
                Some(Verdict::Up) => up = true,
                Some(Verdict::Down) => down = true,
                None => unproven |= alpha,
            }
            adjustment = adjustment.and(effect);
        }
        let verdict = match (down, unproven, up) {
            (true, _, _) => Some(Verdict::Down),
            (false, true, _) | (false, false, false) => None,
            (false, false, true) => Some(Verdict::Up),
        };
        Self { verdict, adjustment, complete }
    }
}

impl From<Verdict> for Finding {
    fn from(verdict: Verdict) -> Self {
        Self { verdict: Some(verdict), complete: true, ..Self::default() }
    }
}

impl From<&Checker> for Said {
    fn from(checker: &Checker) -> Self {
        Self {
            verdict: checker.verdict(),
            effect: checker.effect(),
            alpha: checker.is_alpha(),
            asked: checker.has_asked(),
        }
    }
}
