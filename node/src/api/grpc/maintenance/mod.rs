//! The calls for maintenance, which leave the configuration unchanged.

pub(super) mod overrides;
mod placement;
mod silence;
