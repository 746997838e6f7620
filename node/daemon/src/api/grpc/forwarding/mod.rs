//! Forwards calls to the leader, or to another member.

pub(super) mod leader;
pub(super) mod reply;
pub(super) mod upload;
