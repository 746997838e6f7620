//! What an operator should know before the switch, although it rules nothing out.

use leasehold_model::{Config, Notify};
use leasehold_raft_core::state::{FAULT_TOLERANT, State};

use super::Inspections;

pub(super) fn differences(state: &State, inspections: &Inspections) -> Vec<String> {
    let mut lines = Vec::new();
    if state.members.len() < FAULT_TOLERANT && !state.is_armed() {
        lines.push(
            "without a third member, the VIPs go down if their holder loses power or its cable; \
             add a witness or an arbiter"
                .to_owned(),
        );
    }
    let mut with_stop_scripts = Vec::new();
    for (node, inspection) in inspections {
        let name = state.name_of(*node);
        if is_spare(&state.config, &name) {
            lines.push(format!(
                "{name} has no priority, so it holds a VIP if no other director can"
            ));
        } else if inspection.keepalived.runs && has_stop_script(&state.config, &name) {
            with_stop_scripts.push(name);
        }
    }
    if !with_stop_scripts.is_empty() {
        lines.push(format!(
            "keepalived runs notify_stop, or notify with STOP, when it stops on {}. A service that \
             this stops is down until Leasehold runs notify_master, about a second later",
            with_stop_scripts.join(" and ")
        ));
    }
    lines
}

/// Whether the import had no file of `director`.
pub(super) fn is_spare(config: &Config, director: &str) -> bool {
    let mut instances = config.instances.values();
    instances.all(|instance| instance.priority_of(director) == 0 && !instance.excludes(director))
}

fn has_stop_script(config: &Config, director: &str) -> bool {
    let of_groups = config.sync_groups.values().map(|group| group.notify_at(director));
    let of_instances = config.instances_at(director).map(|(_, own)| own.notify_at(director));
    let runs_at_stop = |own: Notify| own.notify_stop.is_some() || own.notify.is_some();
    of_groups.chain(of_instances).any(runs_at_stop)
}
