//! Keeps a copy of the cluster's timing in `node.json`, because the daemon needs the timing before
//! reading the log.

use std::sync::Arc;

use anyhow::{Context, bail};
use leasehold_model::NodeId;
use leasehold_raft::identity::Directory;
use leasehold_raft::lease::{Profile, Timing};
use leasehold_raft::state::State;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use super::data_dir::DataDir;
use crate::support::paced::Paced;

#[derive(Serialize, Deserialize)]
struct Stored {
    #[serde(flatten)]
    timing: Timing,
    /// Whether the timing has been changed since the cluster was founded.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    changed: bool,
    /// The cluster renews with the voters, so it has no member of version 0.1.0.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    patient: bool,
}

/// The timing of a new cluster, in the format of `node.json`.
pub fn initial(timing: Timing) -> Value {
    json!(Stored { timing, changed: false, patient: true })
}

/// Whether the cluster is known to [renew with the voters](State::renews_with_voters).
pub(super) fn renews_with_voters(directory: &Directory) -> bool {
    directory.settings().timing["patient"] == true
}

/// The timing of `state`, in the format of `node.json`.
pub(crate) fn stored(state: &State, first: Timing) -> Value {
    let changed = state.retimed.is_some();
    let patient = state.renews_with_voters();
    json!(Stored { timing: state.timing(first), changed, patient })
}

/// Reads the timing to start with, and checks it against `expected` from `run --profile`. The check
/// is skipped once the cluster's timing has been changed. Otherwise every systemd unit with that
/// flag would fail at its next start.
pub(crate) fn read(directory: &Directory, expected: Option<Profile>) -> anyhow::Result<Timing> {
    let Stored { timing, changed, .. } =
        serde_json::from_value(directory.settings().timing.clone()).with_context(|| {
            format!("reading the timing in {}/node.json", directory.path().display())
        })?;
    if let Some(profile) = expected.filter(|_| !changed)
        && ![profile, profile.in_first_release()].map(Timing::profile).contains(&timing)
    {
        bail!(
            "--profile {profile} differs from the cluster's timing, {timing}, and all members \
             must use the same timing; start without --profile, then run `leasehold timing \
             {profile}`"
        );
    }
    if let Err(unsafe_settings) = timing.check() {
        let list: Vec<_> = unsafe_settings.iter().map(ToString::to_string).collect();
        bail!("the timing settings are unsafe: {}", list.join("; "));
    }
    Ok(timing)
}

/// Writes each change of the timing to `node.json`.
pub(crate) async fn save_changes(
    directory: DataDir,
    mut state: Paced<Arc<State>>,
    first: Timing,
    (node, incarnation): (NodeId, u64),
) {
    let mut written = None;
    loop {
        let timing = {
            let state = state.borrow_and_update();
            // An earlier state, as during the replay at a start, must not undo what is stored.
            let is_started = state.has_start(node, incarnation);
            let is_changed = state.retimed.is_some() || state.renews_with_voters();
            (is_started && is_changed).then(|| stored(&state, first))
        };
        if let Some(timing) = timing.filter(|timing| written.as_ref() != Some(timing)) {
            written = Some(timing.clone());
            let save = |dir: &mut Directory| dir.update(|settings| settings.timing = timing);
            if let Err(error) = directory.write(save).await {
                tracing::warn!("{error:#}");
            }
        }
        if state.changed().await.is_err() {
            return;
        }
    }
}
