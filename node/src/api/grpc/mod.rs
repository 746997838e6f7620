//! The services this node offers: to its peers, to strangers with a token, and to clients.

mod addresses;
pub(crate) mod admission;
mod aside;
pub(crate) mod author;
pub(crate) mod backends;
mod change_member;
mod commit;
pub(crate) mod control;
mod disk_space;
pub(crate) mod edit;
mod events;
mod forwarded;
mod handshakes;
mod interfaces;
mod kernel_table;
mod limiter;
mod member_address;
mod other_clusters;
mod outlook;
mod overrides;
pub(crate) mod peers;
pub(crate) mod presence;
mod relay;
mod revise;
mod revisions;
mod rights;
pub(crate) mod serve;
mod silence;
pub(crate) mod standard;
pub(crate) mod status;
mod survey;
pub(crate) mod timing;
pub(crate) mod virtual_servers;
pub(crate) mod watch;
mod written;

use leasehold_raft::node::ProposeError;
use leasehold_raft::state::Outcome;
use tonic::Status;

/// Maps a proposal's result to a client's status: the refusal's message, or whether to retry.
pub(crate) fn heard(
    result: Result<leasehold_raft::node::Proposed, ProposeError>,
) -> Result<leasehold_raft::node::Proposed, Status> {
    match result {
        Ok(proposed) => match &proposed.outcome {
            Outcome::Refused(why) => Err(Status::failed_precondition(why.clone())),
            Outcome::Conflict { expected, in_force, origin } => {
                Err(revise::conflict(*expected, *in_force, origin.as_ref()))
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
fn invalid(faults: &[String]) -> Status {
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
