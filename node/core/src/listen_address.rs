//! Reconciles the address that a member listens on with the address that the cluster has recorded.
//!
//! An operator can change either address: the listen address on the machine itself, and the
//! recorded address with a command on any other member. The address that changed since both were
//! last equal wins. If both changed, the recorded address wins.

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

/// `listens` is this member's address and `recorded` the cluster's record of it. `agreed` is the
/// record when the two were last equal, or as this member knew it at startup.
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
        // Moved between its join and its first start.
        assert_eq!(next(NEW, None, OLD), Step::Record);
    }

    #[test]
    fn a_changed_record_moves_the_listener() {
        assert_eq!(next(OLD, Some(OLD), NEW), Step::Listen(NEW.to_owned()));
    }
}
