//! Adds, changes and removes members.

mod address;
pub(crate) mod admission;
mod credentials;
mod enrolment;
mod membership;
mod quorum;
