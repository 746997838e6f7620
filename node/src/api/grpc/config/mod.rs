//! The calls that read and change the configuration. Start reading at [`apply`].

pub(super) mod apply;
pub(crate) mod checks;
mod commit;
pub(crate) mod edit;
pub(crate) mod first;
mod history;
mod parse;
mod plan;
mod rollback;
mod validate;
pub(crate) mod watch;
