//! Adds, changes and removes members.

mod address;
pub(crate) mod admission;
mod membership;
mod token;
