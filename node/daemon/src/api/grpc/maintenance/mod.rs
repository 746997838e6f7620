//! The maintenance calls. None of them changes the configuration.

mod attachment;
mod connections;
pub(super) mod overrides;
mod overrule;
mod pause;
mod placement;
mod silence;
mod vote;
