//! What follows from the checks of an arbiter: its approval, its condition, and the next check.

use std::time::Duration;

use leasehold_model::{Code, Condition};

use crate::placement::timers::{ARBITER_CHECK_INTERVAL, ARBITER_CHECK_RETRY};

/// Why a check did not pass.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Fault {
    /// A call got no answer, or was refused.
    Failing(String),
    /// The store gave a wrong answer.
    Unfit(String),
    /// The store would be lost together with a director.
    Dependent(String),
}

impl Fault {
    #[must_use]
    pub fn condition(&self) -> Condition {
        let unfit =
            |why: &str| Condition::new(Code::ArbiterUnfit, format!("the arbiter is unfit: {why}"));
        match self {
            Self::Failing(why) => {
                Condition::new(Code::ArbiterFailing, format!("the arbiter fails: {why}"))
            }
            Self::Unfit(why) => unfit(why),
            Self::Dependent(why) => {
                unfit(why).with_remedy("use an arbiter that is reached without a VIP or a director")
            }
        }
    }
}

#[derive(Debug)]
pub struct Approval {
    has_passed: bool,
    /// The number of checks in a row that ended with [`Fault::Failing`].
    failures: u32,
    fault: Option<Fault>,
}

impl Approval {
    #[must_use]
    pub fn new(has_passed: bool) -> Self {
        Self { has_passed, failures: 0, fault: None }
    }

    /// Returns the pause before the next check. A single failure changes nothing.
    pub fn handle_check(&mut self, result: Result<(), Fault>) -> Duration {
        if let Err(Fault::Failing(_)) = result {
            if self.failures > 0 {
                self.fault = result.err();
            }
            self.failures = self.failures.saturating_add(1);
            return ARBITER_CHECK_RETRY.delay(self.failures - 1);
        }
        *self = Self { has_passed: result.is_ok(), failures: 0, fault: result.err() };
        ARBITER_CHECK_INTERVAL
    }

    /// The test has got further, so its next failure is not the second in a row.
    pub fn handle_progress(&mut self) {
        self.failures = 0;
    }

    pub fn handle_reload(&mut self) {
        if self.is_unfit() {
            self.fault = None;
        }
    }

    /// An unfit store is not checked until a reload, since it would pass some day by luck.
    #[must_use]
    pub fn is_unfit(&self) -> bool {
        matches!(self.fault, Some(Fault::Unfit(_)))
    }

    /// Whether the store has passed the whole test, so that a short check is enough.
    #[must_use]
    pub fn has_passed(&self) -> bool {
        self.has_passed
    }

    /// `None` if the arbiter is approved.
    #[must_use]
    pub fn condition(&self) -> Option<Condition> {
        let untested = || Condition::new(Code::ArbiterUntested, "the arbiter is being tested");
        self.fault.as_ref().map(Fault::condition).or((!self.has_passed).then(untested))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn code(approval: &Approval) -> Option<Code> {
        approval.condition().map(|condition| condition.code)
    }

    #[test]
    fn two_failures_suspend_the_approval_and_need_no_new_test() {
        let (mut approval, failed) = (Approval::new(true), Err(Fault::Failing(String::new())));
        let first = approval.handle_check(failed.clone());
        assert_eq!(code(&approval), None);
        assert_eq!(approval.handle_check(failed), first * 2);
        assert_eq!((code(&approval), approval.has_passed()), (Some(Code::ArbiterFailing), true));
        assert_eq!(approval.handle_check(Ok(())), ARBITER_CHECK_INTERVAL);
        assert_eq!(code(&approval), None);
    }

    #[test]
    fn a_wrong_answer_needs_a_reload_and_a_new_test() {
        let mut approval = Approval::new(true);
        approval.handle_check(Err(Fault::Unfit(String::new())));
        assert_eq!((code(&approval), approval.is_unfit()), (Some(Code::ArbiterUnfit), true));
        approval.handle_reload();
        assert_eq!((code(&approval), approval.is_unfit()), (Some(Code::ArbiterUntested), false));
    }
}
