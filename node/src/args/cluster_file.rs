//! The arguments of the commands that apply this host's cluster file.

use clap::Args;

use super::Output;

#[derive(Debug, Args)]
pub(crate) struct Reload {
    /// Try the file and show what would happen, but change nothing.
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
    pub(crate) reload: Reload,
}
