//! Commands that change a virtual server, a real server, an instance, a tracked script or
//! endpoint, or `[global]`.
//!
//! The change is made in TOML, and then read and validated like a file. A command therefore accepts
//! nothing that a file would not. Each error names the argument that caused it.

mod alias;
mod blame;
mod change;
mod flags;
mod list;
mod name;
mod put;
mod render;
mod schema;
mod section;
#[cfg(test)]
mod tests;
mod tree;
mod value;
mod words;

use leasehold_model::Config;

pub use alias::keywords;
pub use flags::{Flag, flags};
pub use list::{Listed, list};
pub use words::Argument;

use put::Assignment;
use section::Section;

/// The kind of object that a command edits.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Noun {
    VirtualServer,
    RealServer,
    Instance,
    Script,
    Endpoint,
    Global,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Verb {
    Add,
    Set,
    Rm,
}

/// A parsed editing command, which can be applied to any configuration.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Edit {
    verb: Verb,
    names: Names,
    assignments: Vec<Assignment>,
    /// The command's arguments as typed, for messages.
    arguments: Vec<String>,
}

/// The object to change, and the index of the argument that names it.
#[derive(Clone, Debug, PartialEq, Eq)]
enum Names {
    Server { server: String, argument_index: usize },
    Real { server: String, real: String, argument_index: usize },
    Section { section: Section, name: String, argument_index: usize },
    Global,
}

/// The arguments are not a valid command.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub struct Usage(String);

/// The edit does not apply to this configuration. Each line is one error.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{}", .0.join("\n"))]
pub struct Refused(pub Vec<String>);

/// The result of a successful edit.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Edited {
    pub config: Config,
    /// The warnings that the edit introduces, a line each.
    pub warnings: Vec<String>,
    /// A summary for the operator, such as "VI_1 is added".
    pub done: String,
}

impl Edit {
    /// # Errors
    /// If the arguments are not a valid command, whatever the configuration.
    pub fn of(noun: Noun, verb: Verb, words: &[Argument]) -> Result<Self, Usage> {
        words::edit(noun, verb, words)
    }

    /// # Errors
    /// If the named object is missing, if `add` names an existing object, or if the result is
    /// invalid.
    pub fn apply(&self, config: &Config) -> Result<Edited, Refused> {
        change::change(self, config)
    }
}
