//! Parses and writes the configuration in its three forms: the TOML document, keepalived.conf, and
//! the arguments of the editing commands.
//!
//! This crate does no I/O: callers pass in text and get values back.

pub mod cluster_file;
mod diagnostic;
pub mod document;
pub mod edit;
pub mod keepalived;
pub mod redact;
pub mod servers;
pub mod shell;
pub mod text;
pub mod words;

pub use diagnostic::{Diagnostic, Place, Severity};
