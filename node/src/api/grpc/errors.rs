//! The gRPC errors that several calls share.

use leasehold_model::NodeId;
use leasehold_raft::node::ProposeError;
use leasehold_raft::state::{Outcome, State};
use tonic::Status;

use super::config::apply::conflict;

/// Maps a proposal's result to a client's status: the refusal's message, or whether to retry.
pub(crate) fn heard(
    result: Result<leasehold_raft::node::Proposed, ProposeError>,
) -> Result<leasehold_raft::node::Proposed, Status> {
    match result {
        Ok(proposed) => match &proposed.outcome {
            Outcome::Refused(why) => Err(Status::failed_precondition(why.clone())),
            Outcome::Conflict { expected, in_force, origin } => {
                Err(conflict(*expected, *in_force, origin.as_ref()))
            }
            Outcome::Stale => Err(Status::aborted("it was about a lease that is over")),
            Outcome::Done
            | Outcome::Applied { .. }
            | Outcome::Admitted { .. }
            | Outcome::Each(_) => Ok(proposed),
        },
        Err(error) if error.is_definite() => Err(Status::unavailable(format!(
            "not done, nothing changed: {error}; is a majority of the members up? \
             `leasehold status` tells"
        ))),
        Err(error) => Err(Status::deadline_exceeded(format!(
            "it is not known whether it was done: {error}; look with `leasehold status` before \
             you try again"
        ))),
    }
}

/// A refusal with a line for each fault, as far as they fit: the message travels in an HTTP header,
/// and gRPC clients accept only 8 KiB of those.
pub(super) fn invalid(faults: &[String]) -> Status {
    let mut bytes = 0;
    let fitting = faults.iter().take_while(|fault| {
        bytes += fault.len();
        bytes < 4000
    });
    let (told, rest) = faults.split_at(fitting.count().max(1).min(faults.len()));
    let more =
        if rest.is_empty() { String::new() } else { format!("\nand {} more faults", rest.len()) };
    Status::invalid_argument(told.join("\n") + &more)
}

pub(super) fn named(state: &State, name: &str) -> Result<NodeId, Status> {
    state.node_named(name).map(|(node, _)| node).ok_or_else(|| {
        let known: Vec<_> = state.members.values().map(|one| one.name.as_str()).collect();
        Status::not_found(format!("no node is called {name}; there are {}", known.join(", ")))
    })
}

pub(crate) fn no_instance(state: &State, name: &str) -> Status {
    let known: Vec<_> = state.config.instances.keys().map(String::as_str).collect();
    let known = if known.is_empty() { "none".to_owned() } else { known.join(", ") };
    Status::not_found(format!("no instance is called {name}; configured: {known}"))
}
