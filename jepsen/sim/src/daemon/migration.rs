//! Takes the product's [steps](next_step) of the switch on a simulated keepalived.

use std::mem::discriminant;
use std::time::Duration;

use leasehold_node_core::changes::migration::{Keepalived, Step, is_disabling, next_step};
use leasehold_raft::clock::boot_now;
use leasehold_raft::state::{Command, MigrationChange, MigrationPhase, State, SwitchPlan};
use serde_json::json;
use tokio::time::sleep;

use super::{Parts, RaftNode};
use crate::keepalived::{INSTANCES, Routers};
use crate::plant::Plant;

const POLL_INTERVAL: Duration = Duration::from_millis(20);

pub(super) async fn run(parts: Parts, raft: RaftNode) -> Option<()> {
    let (host, mut states) = (parts.host(), raft.state());
    with_routers(&parts, |routers, now| routers.units[host].boot(now));
    states.wait_for(|state| state.has_start(parts.node, parts.life.1)).await.ok()?;
    let (mut known, mut began) = (None, boot_now());
    loop {
        let state = states.borrow().clone();
        let phase = state.migration_phase().map(|phase| {
            let switch =
                if let MigrationPhase::Switch(switch) = phase { Some(switch) } else { None };
            (discriminant(phase), switch.map(|switch| (switch.index, is_disabling(switch))))
        });
        if std::mem::replace(&mut known, phase) != phase {
            began = boot_now();
        }
        let (seen, elapsed) = (observe(&parts), boot_now().since(began));
        let step = next_step(&state, parts.node, &seen, serves(&parts, &state), elapsed);
        if let Some(change) = carry_out(&parts, step).await {
            parts.world.lock().note(host, "migration", &json!(change));
            if let Ok(done) = raft.propose(Command::Migration(change)).await {
                states.wait_for(|state| state.applied >= done.index).await.ok()?;
            }
        }
        sleep(POLL_INTERVAL).await;
    }
}

fn serves(parts: &Parts, state: &State) -> bool {
    let mut vips = state.held_by(parts.node).into_iter().flat_map(|held| held.vips);
    vips.all(|vip| parts.world.lock().answers(parts.host(), vip.address))
}

fn observe(parts: &Parts) -> Keepalived {
    with_routers(parts, |routers, _| {
        let unit = routers.units[parts.host()];
        if unit.is_stopping() && parts.plant == Some(Plant::StopNotAwaited) {
            return Keepalived::default();
        }
        let own =
            INSTANCES.iter().filter(|(_, vip)| routers.masters.get(vip) == Some(&parts.host()));
        let vips = own.map(|(name, vip)| ((*name).to_owned(), *vip)).collect();
        Keepalived { runs: unit.runs(), vips, has_services: false }
    })
}

/// Returns the change to propose.
async fn carry_out(parts: &Parts, step: Step) -> Option<MigrationChange> {
    let (host, reload) = (parts.host(), || sleep(with_routers(parts, |all, _| all.reload_time())));
    match step {
        Step::Wait => None,
        Step::Stop => {
            with_routers(parts, |routers, now| routers.stop(host, now));
            None
        }
        Step::Disable(change) => {
            with_routers(parts, |routers, _| routers.units[host].is_enabled = false);
            reload().await;
            Some(change)
        }
        Step::Start(change) if parts.plant == Some(Plant::RestoreSkipped) => Some(change),
        Step::Start(change) => {
            reload().await;
            // systemd queues a start behind a stop.
            while with_routers(parts, |routers, _| routers.units[host].is_stopping()) {
                sleep(POLL_INTERVAL).await;
            }
            with_routers(parts, |routers, now| routers.units[host].enable_and_start(now));
            Some(change)
        }
        Step::Release(change) | Step::Propose(change) => Some(change),
    }
}

/// The entry of `migrate switch`, after a rehearsal that has found keepalived on every director.
pub(super) fn arm(parts: &Parts, state: &State) -> Command {
    let (hosts, ledger) =
        (with_routers(parts, |routers, _| routers.masters.clone()), parts.ledger());
    let master = |(name, vip): (&str, _)| Some((name.to_owned(), ledger.node(*hosts.get(&vip)?)?));
    let plan = SwitchPlan {
        masters: INSTANCES.into_iter().filter_map(master).collect(),
        running: (0..parts.shape.directors).filter_map(|host| ledger.node(host)).collect(),
        ..SwitchPlan::default()
    };
    Command::Migration(MigrationChange::Arm { revision: state.revision, plan })
}

fn with_routers<T>(parts: &Parts, act: impl FnOnce(&mut Routers, u64) -> T) -> T {
    let mut world = parts.world.lock();
    let now = world.now;
    act(world.routers(), now)
}
