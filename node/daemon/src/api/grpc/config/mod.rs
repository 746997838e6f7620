//! The calls that read and change the configuration. Start reading at [`apply`].

pub(super) mod apply;
pub mod checks;
mod commit;
pub(crate) mod confirm;
pub mod edit;
pub(crate) mod file;
mod history;
mod listed_members;
mod migration;
mod parse;
pub mod plan;
mod preflight;
mod rollback;
mod settings;
mod validate;
pub(crate) mod watch;
