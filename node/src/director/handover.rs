//! The handover thread: when this director gives up a group, sends the group's IPVS connections to
//! the other directors.
//!
//! The VIPs are down during a handover, so this work must not queue behind the services thread.

use std::collections::BTreeMap;

use leasehold_dataplane::fence::boot_now;
use leasehold_dataplane::handover::{self, Leaving};
use leasehold_dataplane::service::Key;
use leasehold_model::{BootNanos, GroupId};
use leasehold_node_core::member::Handover;
use leasehold_raft::state::State;
use tokio::sync::watch;

/// Runs until the lease thread ends.
pub(crate) async fn run(
    director: String,
    mut asked: watch::Receiver<Handover>,
    done: watch::Sender<u64>,
) {
    while asked.changed().await.is_ok() {
        let (request, begun) = (asked.borrow_and_update().clone(), boot_now());
        let groups = request.remaining(*done.borrow(), begun);
        let leaving = leaving(&request.state, &groups);
        if let Some(daemon) = &request.state.config.global.lvs_sync_daemon
            && let Some(until) = groups.into_values().min()
            && !leaving.services.is_empty()
        {
            match handover::send(&daemon.at(&director), &leaving, until) {
                Ok(count) => {
                    let took = boot_now().since(begun);
                    tracing::info!(count, ?took, "connections were sent to the other directors");
                }
                Err(error) => tracing::warn!(
                    "could not send connections to the other directors, so recent connections may \
                     be reset: {error}"
                ),
            }
        }
        done.send_replace(request.serial);
    }
}

fn leaving(state: &State, groups: &BTreeMap<GroupId, BootNanos>) -> Leaving {
    let leaves =
        |name: &str| state.groups.get(name).is_some_and(|group| groups.contains_key(group));
    let (config, mut leaving) = (&state.config, Leaving::default());
    for (_, instance) in config.instances.iter().filter(|(name, _)| leaves(name)) {
        leaving.vips.extend(instance.vips().map(|vip| vip.address));
    }
    let homes = config.vip_index();
    for server in config.virtual_servers.iter() {
        let own = homes.of_server(server).into_iter().filter(|(_, name)| name.is_some_and(leaves));
        leaving.services.extend(own.map(|(entrance, _)| Key::new(entrance, server)));
        leaving.port_sets.extend(server.port_set_mark().zip(server.port_set()));
    }
    leaving
}
