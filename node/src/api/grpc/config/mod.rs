//! The calls that read and change the configuration. Start reading at [`apply`].

pub(super) mod apply;
pub(crate) mod checks;
pub(super) mod commit;
pub(crate) mod edit;
mod history;
pub(super) mod parse;
pub(crate) mod watch;
