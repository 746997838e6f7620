//! Converts the result of a forwarded call for the client. The leader's own errors pass through
//! unchanged, and connection failures get a gRPC code that shows whether a retry is safe.

use std::error::Error;

use tonic::{Code, Status};

use crate::api::errors::no_leader;

/// Converts the result of a forwarded change. After a connection failure the change may have been
/// made, and a blind retry could undo another operator's change. `check_with` is the subcommand
/// that shows whether the change was made.
pub(crate) fn change<T>(answer: Result<T, Status>, check_with: &str) -> Result<T, Status> {
    answer.map_err(|status| match status.source() {
        None => status,
        Some(why) => Status::deadline_exceeded(format!(
            "the connection failed ({why}) and the change may have been made; check `leasehold \
             {check_with}` before you try again"
        )),
    })
}

/// Converts the result of a forwarded read-only call, which is safe to retry.
pub(crate) fn read_only<T>(answer: Result<T, Status>) -> Result<T, Status> {
    answer.map_err(|status| match status.source() {
        None => status,
        // Do not invite a retry after a timeout: the client would wait just as long again.
        Some(why) if matches!(status.code(), Code::Cancelled | Code::DeadlineExceeded) => {
            Status::deadline_exceeded(format!("the leader did not reply in time ({why})"))
        }
        Some(why) => no_leader(format!("the connection to the leader failed ({why})")),
    })
}

/// Converts the result of a forwarded revision. A dry run is treated as a read-only call.
pub(crate) fn change_or_dry_run<T>(dry_run: bool, answer: Result<T, Status>) -> Result<T, Status> {
    if dry_run { read_only(answer) } else { change(answer, "history") }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn broken() -> Result<(), Status> {
        let why = std::io::Error::from(std::io::ErrorKind::ConnectionReset);
        Err(Status::from_error(Box::new(why)))
    }

    #[test]
    fn a_connection_failure_is_not_mistaken_for_the_leaders_reply() {
        let unknown = change(broken(), "history").unwrap_err();
        assert_eq!(unknown.code(), Code::DeadlineExceeded);
        assert_eq!(
            unknown.message(),
            "the connection failed (connection reset) and the change may have been made; check \
             `leasehold history` before you try again"
        );
        let unanswered = read_only(broken()).unwrap_err();
        assert_eq!(unanswered.code(), Code::Unavailable);
        assert!(unanswered.message().contains("(connection reset)"), "{}", unanswered.message());
        assert_eq!(change_or_dry_run(true, broken()).unwrap_err().code(), Code::Unavailable);
        assert_eq!(change_or_dry_run(false, broken()).unwrap_err().code(), Code::DeadlineExceeded);
    }

    #[test]
    fn the_leaders_errors_pass_through() {
        let conflict = || Err::<(), _>(Status::aborted("a conflict"));
        for refused in [change(conflict(), "history"), read_only(conflict())] {
            let refused = refused.unwrap_err();
            assert_eq!((refused.code(), refused.message()), (Code::Aborted, "a conflict"));
        }
    }
}
