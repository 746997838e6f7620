//! The result of a forwarded call: the leader's reply, or a connection failure before the reply.

use std::error::Error;

use tonic::{Code, Status};

/// The reply to a change. The leader's own errors pass through unchanged. After a connection
/// failure the change may have been made, and a blind retry could undo another operator's change.
/// `look` names the command that shows whether it was made.
pub(crate) fn change<T>(answer: Result<T, Status>, look: &str) -> Result<T, Status> {
    answer.map_err(|status| match status.source() {
        None => status,
        Some(why) => Status::deadline_exceeded(format!(
            "it is not known whether it was done ({why}): look with `leasehold {look}` before you \
             try again"
        )),
    })
}

/// The reply to a read-only request, which is safe to retry.
pub(crate) fn question<T>(answer: Result<T, Status>) -> Result<T, Status> {
    answer.map_err(|status| match status.source() {
        None => status,
        // Report a timeout as such: a client that retried would wait as long again.
        Some(why) if matches!(status.code(), Code::Cancelled | Code::DeadlineExceeded) => {
            Status::deadline_exceeded(format!("the leader did not answer in time ({why})"))
        }
        Some(why) => Status::unavailable(format!("the way to the leader broke ({why}): try again")),
    })
}

/// Treats a change as a read-only request if `looks` is set, as for a dry run.
pub(crate) fn either<T>(looks: bool, answer: Result<T, Status>, look: &str) -> Result<T, Status> {
    if looks { question(answer) } else { change(answer, look) }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn broken() -> Result<(), Status> {
        let why = std::io::Error::from(std::io::ErrorKind::ConnectionReset);
        Err(Status::from_error(Box::new(why)))
    }

    #[test]
    fn what_the_way_to_the_leader_says_is_not_taken_for_its_answer() {
        let unknown = change(broken(), "history").unwrap_err();
        assert_eq!(unknown.code(), Code::DeadlineExceeded);
        assert_eq!(
            unknown.message(),
            "it is not known whether it was done (connection reset): look with `leasehold history` \
             before you try again"
        );
        let unanswered = question(broken()).unwrap_err();
        assert_eq!(unanswered.code(), Code::Unavailable);
        assert!(unanswered.message().contains("(connection reset)"), "{}", unanswered.message());
        assert_eq!(either(true, broken(), "history").unwrap_err().code(), Code::Unavailable);
        assert_eq!(either(false, broken(), "history").unwrap_err().code(), Code::DeadlineExceeded);
    }

    #[test]
    fn the_leaders_words_stay() {
        let conflict = || Err::<(), _>(Status::aborted("a conflict"));
        for refused in [change(conflict(), "history"), question(conflict())] {
            let refused = refused.unwrap_err();
            assert_eq!((refused.code(), refused.message()), (Code::Aborted, "a conflict"));
        }
    }
}
