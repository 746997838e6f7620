//! The arguments of the commands that apply this host's cluster file.

use clap::Args;

use super::Output;

#[derive(Debug, Args)]
pub(crate) struct Reload {
    #[command(flatten)]
    pub(crate) options: FileOptions,
    /// Do not let the directors validate the file, and ask nothing. Also accept a value that a
    /// command has set and taken back.
    #[arg(long)]
    pub(crate) force: bool,
}

#[derive(Debug, Args)]
pub(crate) struct FileOptions {
    /// The reason for the change, which `history` shows; at most 1024 bytes.
    #[arg(short, long, value_name = "TEXT")]
    pub(crate) message: Option<String>,
    /// Validate the file and show what would happen, but change nothing.
    #[arg(long)]
    pub(crate) dry_run: bool,
    /// Roll the change back unless `leasehold confirm` follows within this time, from 1s to 24h.
    #[arg(long, value_name = "DURATION", value_parser = super::duration)]
    pub(crate) confirm_within: Option<std::time::Duration>,
    #[command(flatten)]
    pub(crate) output: Output,
}

#[derive(Debug, Args)]
pub(crate) struct EditFile {
    #[command(flatten)]
    pub(crate) options: FileOptions,
    /// Apply the edit although a VIP would go down, or no instance would be left.
    #[arg(long, conflicts_with = "discard")]
    pub(crate) force: bool,
    /// Delete the draft of an unfinished edit, and open no editor.
    #[arg(long, conflicts_with_all = ["message", "dry_run", "confirm_within"])]
    pub(crate) discard: bool,
}
