//! Adds, changes and removes members.

mod address;
pub(crate) mod admission;
mod enrolment;
mod membership;
mod quorum;
mod token;
