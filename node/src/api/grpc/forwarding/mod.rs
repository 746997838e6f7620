//! Forwards calls to the leader, or to another member.

mod leader;
pub(crate) mod peers;
pub(super) mod reply;
pub(super) mod upload;
