//! Where `export` gets the configuration: from the daemon, or with `--local` also from the log on disk.

use std::path::Path;

use anyhow::{Context, ensure};
use leasehold_daemon::api::grpc::export;
use leasehold_daemon::support::out;
use leasehold_proto::control::ExportResponse;
use leasehold_raft::identity::Directory;
use leasehold_raft::store;

use super::config::fetch;
use crate::args::Export;
use crate::support::client::{CallError, Target};

pub(super) fn read(target: &Target, args: &Export) -> anyhow::Result<ExportResponse> {
    // Only the daemon can record that the cluster file matches.
    let may_read_disk = args.local
        && !args.to_cluster_file
        && !target.is_remote()
        && Directory::is_occupied(target.data_dir());
    match fetch(target, args.local, args.revision) {
        Err(error) if may_read_disk && !error.is::<CallError>() => {
            from_disk(target.data_dir(), args.revision)
        }
        answer => answer,
    }
}

fn from_disk(data_dir: &Path, revision: Option<u64>) -> anyhow::Result<ExportResponse> {
    let directory = Directory::open(data_dir)?;
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    let state = runtime.block_on(store::last_state(&directory.store()))?;
    ensure!(
        !state.members.is_empty(),
        "the log in {} is still empty; export on another member",
        data_dir.display()
    );
    let timing = serde_json::from_value(directory.settings().timing.clone())
        .with_context(|| format!("reading the timing in {}/node.json", data_dir.display()))?;
    let answer = export(&state, timing, revision).map_err(CallError)?;
    out::note(
        "no daemon runs, so this is from the log on disk, whose last change may never have taken effect",
    );
    Ok(answer)
}
