//! The phrases that releases send or store in place of a code. No other module may decide by the words
//! of a message.

use crate::DownReason;

/// How a report encodes [`DownReason::Unproven`].
pub(crate) const UNPROVEN: &str = "no health check has passed yet";

/// The message of a revision that has keepalived's files as they are. The log has no other mark.
pub const IMPORT_MESSAGE: &str = "rehearsal of keepalived's files";

/// Whether a revision with this message is a rollback. The log has no other mark.
#[must_use]
pub fn is_rollback(message: &str) -> bool {
    message.split([' ', ':']).next().is_some_and(|word| word.eq_ignore_ascii_case("rollback"))
}

/// How the author of a change begins if a client certificate has made it.
pub const CLIENT_AUTHOR: &str = "client ";

impl From<String> for DownReason {
    fn from(text: String) -> Self {
        if text == UNPROVEN { Self::Unproven } else { Self::Failed(text) }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn stored_messages_keep_their_meaning() {
        assert_eq!(IMPORT_MESSAGE, "rehearsal of keepalived's files");
        assert!(is_rollback("rollback to revision 5"));
        assert!(is_rollback("rollback: revision 9 was not confirmed within 1m"));
        assert!(!is_rollback("reload on ds1"));
    }
}
