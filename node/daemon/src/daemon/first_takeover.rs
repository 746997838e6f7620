//! Follows a director's [first takeover](leasehold_node_core::lease::first_takeover), and keeps its
//! progress in the data directory.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::time::Duration;

use leasehold_dataplane::fence::{Gate, boot_now};
use leasehold_model::GroupId;
use leasehold_node_core::lease::first_takeover::{FirstTakeover, Served};
use leasehold_node_core::lease::report::Fact;
use leasehold_raft::identity::SavedFile;

use super::stop::Running;
use crate::director::processes_named;
use crate::support::wake;

/// How often a holder in the log is checked for a sign of life.
const POLL_INTERVAL: Duration = Duration::from_millis(50);

/// The file counts too: at a boot keepalived may start later, and a stopped backup's master may serve.
pub(super) fn has_keepalived() -> bool {
    Path::new("/etc/keepalived/keepalived.conf").exists()
        || processes_named("keepalived").next().is_some()
}

/// The groups that the cluster is known to have taken, or `None` if it has taken all. What an earlier
/// run has left in the fence stays there.
pub(super) fn taken(
    data_dir: &Path,
    gate: Option<&Gate>,
) -> anyhow::Result<Option<BTreeSet<GroupId>>> {
    let Served::Groups(mut groups) = SavedFile::SERVED.read(data_dir) else { return Ok(None) };
    groups.extend(gate.map(Gate::vips).transpose()?.unwrap_or_default().into_values());
    Ok(Some(groups))
}

/// Runs until the cluster has taken every group.
pub(super) fn follow(
    running: &Running,
    data_dir: PathBuf,
    taken: BTreeSet<GroupId>,
) -> impl Future<Output = ()> + use<> {
    let (raft, report, outages) =
        (running.raft.clone(), running.report.clone(), running.outages.outages.clone());
    let mut first = FirstTakeover::new((running.node, running.incarnation), taken);
    let has_keepalived = report.borrow().taken_from_keepalived.is_some();
    async move {
        let saved = SavedFile::SERVED
            .keep_saved::<Served>(data_dir, "this director may leave its VIPs to keepalived");
        let mut states = raft.state();
        loop {
            let (state, now) = (states.borrow_and_update().clone(), boot_now());
            let ttl = state.timing(raft.timing()).for_control().ttl;
            first.handle_leader(raft.has_working_leader(), now);
            let served = first.handle_state(&state, |holder| outages.has_heard(holder), ttl, now);
            report.send(Fact::TakenFromKeepalived(served.groups().filter(|_| has_keepalived)));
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
