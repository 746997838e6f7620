//! Reconciles a member's listen address with the address that the cluster has recorded for it.
//!
//! An operator can change the listen address on the member's own machine, or change the recorded
//! address with a command on any other member. If only one address has changed since the two were
//! last equal, that address wins. If both have changed, the recorded address wins.

/// What to do next.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Step {
    /// The addresses are equal.
    Nothing,
    /// Have the cluster record where this member listens.
    Record,
    /// Listen on the recorded address.
    Listen(String),
}

/// Chooses the next step. `listens` is this member's listen address, and `recorded` is the address
/// that the cluster has recorded. `agreed` is the value of `recorded` when the two were last equal.
/// Initially, `agreed` is the recorded address that this member knew at startup.
#[must_use]
pub fn next(listens: &str, agreed: Option<&str>, recorded: &str) -> Step {
    if listens == recorded {
        Step::Nothing
    } else if agreed.is_none_or(|agreed| agreed == recorded) {
        Step::Record
    } else {
        Step::Listen(recorded.to_owned())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const OLD: &str = "192.0.2.3:7400";
    const NEW: &str = "192.0.2.33:7400";

    #[test]
    fn equal_addresses_need_no_action() {
        assert_eq!(next(OLD, Some(OLD), OLD), Step::Nothing);
        assert_eq!(next(NEW, Some(OLD), NEW), Step::Nothing);
        assert_eq!(next(OLD, None, OLD), Step::Nothing);
    }

    #[test]
    fn a_changed_listen_address_is_recorded() {
        assert_eq!(next(NEW, Some(OLD), OLD), Step::Record);
        // The member's address changed between its join and its first start.
        assert_eq!(next(NEW, None, OLD), Step::Record);
    }

    #[test]
    fn a_changed_record_moves_the_listener() {
        assert_eq!(next(OLD, Some(OLD), NEW), Step::Listen(NEW.to_owned()));
    }
}
