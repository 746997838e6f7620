//! `leasehold edit`: changes the configuration in an editor.

use std::process::Command;

use anyhow::ensure;

use super::cluster_file;
use crate::args::EditFile;
use crate::support::client::Target;

pub(crate) fn edit(target: &Target, args: &EditFile) -> anyhow::Result<()> {
    let path = cluster_file::locate(target, None)?;
    let editor = std::env::var("EDITOR").unwrap_or_else(|_| "vi".to_owned());
    ensure!(Command::new(editor).arg(path).status()?.success(), "the editor failed");
    cluster_file::reload(target, &args.reload)
}
