//! Follows a director's [first takeover](leasehold_node_core::lease::first_takeover), and keeps its
//! progress in the data directory.

use std::collections::BTreeSet;
use std::net::IpAddr;
use std::path::{Path, PathBuf};
use std::time::Duration;

use leasehold_dataplane::fence::{Gate, boot_now};
use leasehold_model::Role;
use leasehold_node_core::lease::first_takeover::{FirstTakeover, Served};
use leasehold_node_core::lease::report::Fact;
use leasehold_raft::identity::{Directory, SavedFile};
use leasehold_raft::store;

use super::stop::Running;
use crate::director::keepalived_runs;
use crate::support::wake;

/// How often a holder in the log is checked for a sign of life.
const POLL_INTERVAL: Duration = Duration::from_millis(50);

const LOSS: &str = "this director may leave its VIPs to keepalived";

/// The file counts too, since the master of a stopped backup may serve.
pub(super) fn has_keepalived() -> bool {
    Path::new("/etc/keepalived/keepalived.conf").exists() || keepalived_runs()
}

/// Call this before the store is opened.
pub(super) async fn read(directory: &Directory) -> anyhow::Result<Served> {
    let own = directory.settings();
    let saved = SavedFile::SERVED.read::<Option<Served>>(directory.path());
    if saved.is_some()
        || own.role == Role::Witness
        || !store::exists(&directory.store())?
        || own.incarnation == 0
    {
        return Ok(saved.unwrap_or_default());
    }
    let state = store::last_state(&directory.store()).await?;
    let served = Served::without_record(&state, own.node);
    if let Err(error) = SavedFile::SERVED.save(directory.path(), &served) {
        tracing::warn!("{error}; after a restart, {LOSS}");
    }
    Ok(served)
}

/// The VIPs that the cluster is known to have taken, or `None` if it has taken all. What an earlier
/// run has left in the fence stays there.
pub(super) fn taken(
    served: &Served,
    gate: Option<&Gate>,
) -> anyhow::Result<Option<BTreeSet<IpAddr>>> {
    let Some(mut vips) = served.vips() else { return Ok(None) };
    let fenced = gate.map(Gate::vips).transpose()?.unwrap_or_default();
    vips.extend(fenced.keys().map(|vip| vip.address));
    Ok(Some(vips))
}

/// Runs until the cluster has taken every VIP.
pub(super) fn follow(
    running: &Running,
    data_dir: PathBuf,
    taken: BTreeSet<IpAddr>,
) -> impl Future<Output = ()> + use<> {
    let raft = running.raft.clone();
    let report = running.report.clone();
    let outages = running.outages.outages.clone();
    let mut first = FirstTakeover::new((running.node, running.incarnation), taken);
    let has_keepalived = report.borrow().taken_from_keepalived.is_some();
    async move {
        let saved = SavedFile::SERVED.keep_saved::<Served>(data_dir, LOSS);
        let mut states = raft.state();
        loop {
            let state = states.borrow_and_update().clone();
            let now = boot_now();
            let ttl = state.timing(raft.timing()).for_control().ttl;
            first.handle_leader(raft.has_working_leader(), now);
            let served = first.handle_state(&state, |holder| outages.has_heard(holder), ttl, now);
            report.send(Fact::TakenFromKeepalived(served.vips().filter(|_| has_keepalived)));
            wake::if_changed(&saved, served.clone());
            if served == Served::All {
                return;
            }
            tokio::select! {
                changed = states.changed() => if changed.is_err() { return },
                () = tokio::time::sleep(POLL_INTERVAL), if first.doubts_holder(&state) => {}
            }
        }
    }
}
