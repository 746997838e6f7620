//! Validates shared instances and their virtual servers.

use leasehold_model::{Config, ForeignMaster, Forward, Instance, Scheduler, VirtualServer};

use super::Check;
use crate::document::tracks::Tracked;

impl Check {
    pub(super) fn shared(&mut self, config: &Config) {
        let mut all = config.instances.iter().filter(|(_, instance)| instance.shared).peekable();
        if all.peek().is_none() {
            return;
        }
        for (name, instance) in all {
            self.at_path(&["instance", name, "shared"], |check| {
                check.shared_instance(config, name, instance);
            });
        }
        let vip_index = config.vip_index();
        for (index, server) in config.virtual_servers.iter().enumerate() {
            let mut names = vip_index.of_server(server).into_iter().filter_map(|(_, name)| name);
            if let Some(name) = names.find(|name| config.instances[*name].shared) {
                self.at_path(&["virtual_server", &index.to_string()], |check| {
                    check.shared_server(name, server);
                });
            }
        }
    }

    fn shared_instance(&mut self, config: &Config, name: &str, instance: &Instance) {
        let is_grouped = config
            .sync_groups
            .values()
            .flat_map(|group| &group.members)
            .any(|member| member == name);
        let refused = [
            (
                is_grouped,
                "be in a sync group",
                "remove it from the sync group; a shared instance never moves between directors",
            ),
            (
                instance.client_check.is_some(),
                "have client_check",
                "remove client_check; a director can't reach a shared VIP on another director",
            ),
            (
                instance.use_vmac.is_some(),
                "have use_vmac",
                "remove use_vmac; routers reach a shared VIP by a route, not by a MAC address",
            ),
            (
                instance.adverts.foreign_master == ForeignMaster::Yield,
                "yield to a foreign master",
                "remove foreign_master; a shared instance does not use VRRP",
            ),
        ];
        for (_, what, why) in refused.into_iter().filter(|(applies, ..)| *applies) {
            self.error(format!("{name} is shared, so it can't {what}"), why);
        }
        if instance.directors.values().any(|director| director.priority.is_some())
            || is_weighted(config, instance)
        {
            self.warn(
                format!("{name} is shared, so priorities and tracking weights have no effect"),
                "every eligible director serves a shared instance; with weight 0, a director \
                 stops serving when the tracked item fails",
            );
        }
    }

    fn shared_server(&mut self, name: &str, server: &VirtualServer) {
        let real = server.real_servers.iter().map(|real| real.lb_kind);
        let mut kinds = real.chain(server.sorry_server.iter().map(|sorry| sorry.lb_kind));
        if kinds.any(|kind| kind.unwrap_or(server.lb_kind) == Forward::Nat) {
            self.error_at(
                "lb_kind",
                format!(
                    "{name} is shared, so it can't use NAT: replies could reach a different \
                     director than the request did"
                ),
                "set lb_kind = \"DR\" or \"TUN\"",
            );
        }
        if server.ha_suspend {
            self.error_at(
                "ha_suspend",
                format!(
                    "{name} is shared, so health checks can't be paused: a director must \
                     check the real servers before it serves"
                ),
                "remove ha_suspend",
            );
        }
        // Flag 1 is `mh-fallback`.
        if server.lb_algo != Scheduler::Mh {
            let scheduler = server.lb_algo.name();
            self.warn_at(
                "lb_algo",
                format!(
                    "{name} is shared, so lb_algo {scheduler} would break connections \
                     whenever a director starts or stops serving"
                ),
                "set lb_algo = \"mh\", which picks the same real server on every director",
            );
        } else if !server.flags.flag_1 {
            self.warn_at(
                "lb_algo",
                "lb_algo mh drops the clients of a drained real server",
                "set flags = [\"mh-fallback\"] to send them to another real server",
            );
        }
    }
}

/// Whether a tracked item other than a file has a non-zero weight, and so changes the
/// priority.
fn is_weighted(config: &Config, instance: &Instance) -> bool {
    let kinds = Tracked::ALL.into_iter().filter(|kind| *kind != Tracked::File);
    let mut weights = kinds
        .flat_map(|kind| instance.all_tracking().flat_map(move |list| kind.weights(config, list)));
    weights.any(|(weight, _)| weight != 0)
}
