//! The configuration as people write it: the TOML document, keepalived.conf, and the words of the
//! commands that change one setting.
//!
//! Nothing here opens a file: texts are arguments, and every answer is a value.

mod diagnostic;
pub mod document;
pub mod edit;
pub mod keepalived;
pub mod servers;
pub mod text;
pub mod words;

pub use diagnostic::{Diagnostic, Place, Severity};
