//! `close`: this node, or whatever node was on this machine, answers for nothing.
//!
//! For a service manager after the daemon's end, and for a package that is removed.

use std::path::Path;

use anyhow::bail;
use leasehold_dataplane::fence::Fence;
use leasehold_raft::identity::Directory;

use super::args::Close;
use crate::out;
use crate::paths::{JOURNALS, PINS, pin_dir, services_journal};
use crate::{guard, remainders};

pub(super) fn close(data_dir: &Path, args: &Close) -> anyhow::Result<()> {
    if !nix::unistd::geteuid().is_root() {
        bail!("close needs root: it unbinds addresses and closes the fence");
    }
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    if args.all {
        runtime.block_on(free_all())?;
        return out::data("no fence of a node is left here");
    }
    // With the locks of both, nobody is left who could open the fence again.
    let directory = Directory::open(data_dir)?;
    runtime.block_on(finish(&directory))?;
    out::data(&format!("{} answers for nothing", directory.settings().name))
}

/// What the guard would have done.
pub(super) async fn finish(directory: &Directory) -> anyhow::Result<()> {
    guard::wait_for_predecessor(directory.path()).await?;
    let pins = pin_dir(&directory.identity());
    remainders::outlast_leases(&pins).await;
    // The program may know VIPs that have left the log, and the log some that the program
    // never knew: both are tried, whatever becomes of the other.
    let stripped = remainders::strip_program(&pins, out::note).await;
    let unbound = remainders::unbind(directory).await;
    let cleared = leasehold_dataplane::clear(&services_journal(&directory.identity())?);
    stripped?;
    unbound?;
    Ok(cleared?)
}

/// Needs no data directory: what is left is found in the kernel, and in `/run`.
async fn free_all() -> anyhow::Result<()> {
    if let Some(pid) = guard::presence::any_here() {
        bail!("a daemon runs here, whose guard is process {pid}: stop that daemon first");
    }
    let mut outcome = Ok(());
    for pins in Fence::all_below(Path::new(PINS))? {
        outcome = outcome.and(remainders::abandon(&pins).await);
    }
    // Absent: no director has run since the machine came up.
    for journal in std::fs::read_dir(JOURNALS).into_iter().flatten().flatten() {
        outcome = outcome.and(leasehold_dataplane::clear(&journal.path()).map_err(Into::into));
    }
    outcome
}
