//! A director's next step in the switch. It follows from the log and from what the host has, so the
//! switch goes on if the operator's terminal or a daemon dies.

use std::collections::BTreeSet;
use std::net::IpAddr;
use std::time::Duration;

use leasehold_model::NodeId;
use leasehold_raft_core::state::{MigrationChange, MigrationPhase, State, Switch, SwitchStage};
use serde::{Deserialize, Serialize};

use super::report::names;
use crate::placement::timers::{
    KEEPALIVED_EXITS_WITHIN, SWITCH_BY_HAND_WITHIN, SWITCH_WITHIN, SYSTEMCTL_WITHIN,
};

/// What a director sees of keepalived on its host.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Keepalived {
    /// False too if it runs in another container.
    pub runs: bool,
    /// The configured VIPs that are bound, each with its instance.
    pub vips: BTreeSet<(String, IpAddr)>,
    /// IPVS has a configured virtual server.
    pub has_services: bool,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Step {
    Wait,
    /// Disable keepalived's unit, and propose the change.
    Disable(MigrationChange),
    /// Begin to stop keepalived, unless that has begun.
    Stop,
    /// Delete keepalived's macvlans, which outlast its VIPs by a second, and propose the change.
    Release(MigrationChange),
    /// Enable and start keepalived, and propose the change.
    Start(MigrationChange),
    Propose(MigrationChange),
}

/// `elapsed` counts from when this daemon saw the phase begin, or the [disabling](is_disabling) end.
/// `serves` is whether it has bound the VIPs of all its leases.
#[must_use]
pub fn next_step(
    state: &State,
    node: NodeId,
    keepalived: &Keepalived,
    serves: bool,
    elapsed: Duration,
) -> Step {
    match state.migration_phase() {
        Some(MigrationPhase::Switch(switch)) => in_switch(state, switch, node, keepalived, elapsed),
        Some(MigrationPhase::Restore(waiting)) if waiting.contains(&node) => {
            Step::Start(MigrationChange::Restored(node))
        }
        Some(MigrationPhase::Takeover(waiting)) if elapsed >= KEEPALIVED_EXITS_WITHIN => {
            Step::Propose(MigrationChange::TookOver(waiting.clone()))
        }
        Some(MigrationPhase::Takeover(waiting))
            if waiting.contains(&node) && serves && !keepalived.runs =>
        {
            Step::Propose(MigrationChange::TookOver([node].into()))
        }
        // A master whose keepalived fell into FAULT has let go before it was told to stop.
        Some(MigrationPhase::Takeover(waiting))
            if waiting.contains(&node)
                && keepalived.runs
                && state.verification_of(node).is_some_and(|own| own.masks) =>
        {
            Step::Stop
        }
        Some(_) | None => Step::Wait,
    }
}

/// Whether a director has yet to disable keepalived. Until then, none stops it.
#[must_use]
pub fn is_disabling(switch: &Switch) -> bool {
    switch.stages.values().any(|stage| *stage == SwitchStage::Enabled)
}

fn time_limit(switch: &Switch) -> Duration {
    match (switch.plan.by_hand, is_disabling(switch)) {
        (true, _) => SWITCH_BY_HAND_WITHIN,
        (false, true) => SYSTEMCTL_WITHIN,
        (false, false) => SWITCH_WITHIN,
    }
}

fn in_switch(
    state: &State,
    switch: &Switch,
    node: NodeId,
    keepalived: &Keepalived,
    elapsed: Duration,
) -> Step {
    let give_up = |why| Step::Propose(MigrationChange::GiveUp { switch: switch.index, why });
    let reach = |stage| MigrationChange::Progress { switch: switch.index, node, stage };
    let plan = &switch.plan;
    let due = switch.due();
    let is_master = switch.is_master(node);
    let limit = time_limit(switch);
    // keepalived removes its VIPs and services a second before it exits, or else not at all.
    let has_exited = plan.running.contains(&node) && !keepalived.runs;
    let is_idle = if is_master { !keepalived.has_services } else { !keepalived.runs };
    if elapsed >= limit {
        let late = names(state, &due).join(", ");
        let seconds = limit.as_secs();
        give_up(format!("keepalived on {late} was not stopped within {seconds} s"))
    } else if !is_master && !plan.by_hand && !keepalived.vips.is_empty() {
        give_up(format!("keepalived failed over to {} meanwhile", state.name_of(node)))
    } else if !due.contains(&node) {
        Step::Wait
    } else if switch.stages[&node] == SwitchStage::Enabled {
        Step::Disable(reach(SwitchStage::Disabled))
    } else if has_exited || (is_idle && keepalived.vips.is_empty()) {
        Step::Release(reach(SwitchStage::Released))
    } else if plan.by_hand {
        Step::Wait
    } else {
        Step::Stop
    }
}
