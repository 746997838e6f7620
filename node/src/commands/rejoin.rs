//! `rejoin`: ends a fork on a member of the side that lost. The member's configuration is saved, and its
//! data directory is emptied, so that it can join the side that serves.

use std::fs::File;
use std::io::Write;
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};

use anyhow::{Context, bail};
use leasehold_daemon::support::out;
use leasehold_node_config::document::to_toml;
use leasehold_node_core::observability::status::Status;
use leasehold_raft::clock::unix_ms;
use leasehold_raft::identity::{Identity, Settings};
use leasehold_raft::state::State;
use leasehold_raft::store;

use super::close;
use super::leave;
use super::need_root;
use super::show;
use crate::support::client::Target;

pub(crate) fn rejoin(target: &Target) -> anyhow::Result<()> {
    if target.is_remote() {
        bail!("rejoin does not work with --connect; run it on the member that lost the fork");
    }
    need_root("rejoin needs root: it stops the daemon and deletes its data")?;
    let data_dir = target.data_dir();
    let (Settings { name, .. }, _) = Identity::read(data_dir)?;
    let status = show::fetch(target).context("only the daemon knows whether it has lost a fork")?;
    if !status.node.fork_lost {
        bail!(
            "{name} has not lost a fork, so nothing was changed; `leasehold status` names any \
             member that has"
        );
    }
    if is_about_to_have_quorum(&status) {
        bail!(
            "{name} is about to have a quorum, and its side may still win; try again in a moment"
        );
    }
    if leave::locking_pid(data_dir).as_deref().is_some_and(leave::runs_in_container) {
        bail!(
            "rejoin can't stop a container; save the output of `leasehold export --local`, stop the \
             container, empty {}, and start it again",
            data_dir.display()
        );
    }
    let directory = leave::stop(data_dir)?;
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    runtime.block_on(close::finish(&directory))?;
    let saved = save_config(data_dir, &runtime.block_on(store::last_state(&directory.store()))?)?;
    directory.wipe()?;
    out::data(&format!(
        "the data of {name} is wiped, and its configuration is saved for `leasehold apply` in {}; \
         with a cluster file, it joins at its next start; otherwise run `leasehold member \
         remove {name}` on the side that serves if it lists {name}, and then `leasehold join` here",
        saved.display()
    ))
}

/// Whether the member has a leader or reaches a majority of several voters, but does not renew yet.
fn is_about_to_have_quorum(status: &Status) -> bool {
    let lost = status.cluster.no_quorum.as_ref();
    let has_majority =
        lost.is_some_and(|lost| lost.voters > 1 && lost.silent.len() * 2 < lost.voters);
    !status.node.has_quorum && (has_majority || status.cluster.leader.is_some())
}

/// Writes the configuration to a new file beside the data directory. It may contain passwords.
fn save_config(data_dir: &Path, state: &State) -> anyhow::Result<PathBuf> {
    let data_dir = data_dir.canonicalize().with_context(|| data_dir.display().to_string())?;
    let path = data_dir.with_added_extension(format!("fork-{}.toml", unix_ms()));
    let write = || {
        let mut file = File::options().write(true).create_new(true).mode(0o600).open(&path)?;
        file.write_all(to_toml(&state.config).as_bytes())?;
        file.sync_all()?;
        File::open(data_dir.join(".."))?.sync_all()
    };
    write().with_context(|| format!("writing {}", path.display()))?;
    Ok(path)
}
