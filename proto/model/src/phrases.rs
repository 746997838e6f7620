//! The phrases that versions up to 0.5.0 send or store in place of a code. No other module may decide
//! by the words of a message.
//!
//! Those versions also match these phrases in what newer members say. So the code that makes each
//! message has a test that pins its words.

use crate::{Code, Condition, ConditionCause, DownReason, RefusalCode, Tag};

/// How a report encodes [`DownReason::Unproven`].
pub(crate) const UNPROVEN: &str = "no health check has passed yet";

/// The message of a revision that has keepalived's files as they are. The log has no other mark.
pub const IMPORT_MESSAGE: &str = "rehearsal of keepalived's files";

/// The code of a refusal that has none in its metadata.
#[must_use]
pub fn refusal_code(message: &str) -> Option<RefusalCode> {
    use RefusalCode::{NeedsIpvs, OlderMember, Outage, UnknownCall, Unsigned};
    // Each with its start, and a later part.
    let phrases = [
        (Outage, "virtual server ", " would go down ("),
        (NeedsIpvs, "the kernel of ", " has no IPVS, which these settings need:"),
        (UnknownCall, "unknown editing command", ""),
        // A daemon lets only administrators make a call that it does not know.
        (UnknownCall, "the certificate of client ", "OverrideKeepingService needs administer"),
        (OlderMember, "cannot parse the configuration: unknown field", ""),
        (OlderMember, "", " runs an earlier version, which does not support this change"),
        (Unsigned, "the ", " comes from a witness, and no director has signed it"),
    ];
    let mut phrases = phrases.into_iter();
    let found =
        phrases.find(|(_, start, part)| message.starts_with(start) && message.contains(part));
    found.map(|(code, ..)| code)
}

/// Whether a revision with this message is a rollback. The log has no other mark.
#[must_use]
pub fn is_rollback(message: &str) -> bool {
    message.split([' ', ':']).next().is_some_and(|word| word.eq_ignore_ascii_case("rollback"))
}

/// Whether an instance has no successor only because the quorum needs its holder. A leader before
/// 0.4.0 says so only in `no_next`.
#[must_use]
pub fn lacks_only_vote(no_next: &str) -> bool {
    no_next.starts_with("the quorum needs")
}

impl From<String> for DownReason {
    fn from(text: String) -> Self {
        if text == UNPROVEN { Self::Unproven } else { Self::Failed(text) }
    }
}

/// Finds the remedy or the cause in the reason that a member before 0.4.0 reports. The reasons of
/// tracking are lists, and may quote a script.
pub(crate) fn read_old_reason(condition: &mut Condition) {
    let Condition { code, subject, reason, remedy, cause, .. } = condition;
    if !code.has(Tag::Tracking) {
        *remedy = reason.split_once("; ").map(|(_, remedy)| remedy.to_owned());
    } else if *code == Code::ScriptCannotStart {
        let why = reason.strip_prefix(&format!("script {subject} ")).unwrap_or(reason);
        *cause = Some(ConditionCause::ScriptError(why.to_owned()));
    } else if let Some(rest) = reason.strip_prefix("tracked interface ") {
        let interface = rest.strip_suffix(" is down or missing").map(str::to_owned);
        *cause = interface.map(ConditionCause::Interface);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// No daemon of this version says the first two.
    #[test]
    fn an_older_daemons_refusal_gets_its_code_and_a_real_lack_of_rights_gets_none() {
        let role = "the certificate of client ops has the role";
        let unknown = format!("{role} operate, and OverrideKeepingService needs administer; issue");
        assert_eq!(refusal_code(&unknown), Some(RefusalCode::UnknownCall));
        let field = "cannot parse the configuration: unknown field `check`, expected one of";
        assert_eq!(refusal_code(field), Some(RefusalCode::OlderMember));
        assert_eq!(refusal_code(&format!("{role} operate, and Apply needs administer")), None);
        let quoted =
            "the configuration is at revision 9, not 7: \"virtual server a would go down (\"";
        assert_eq!(refusal_code(quoted), None);
    }

    #[test]
    fn stored_messages_keep_their_meaning() {
        assert_eq!(IMPORT_MESSAGE, "rehearsal of keepalived's files");
        assert!(is_rollback("rollback to revision 5"));
        assert!(is_rollback("rollback: revision 9 was not confirmed within 1m"));
        assert!(!is_rollback("reload on ds1"));
    }
}
