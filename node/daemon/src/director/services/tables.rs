//! This director's nftables tables beside the balancer, and the repair of all of them after another
//! program has removed them, as a reload of the firewall does.

use leasehold_dataplane::balancer::clear_tables;
use leasehold_dataplane::balancer::tables::{SideRules, SideTables};
use leasehold_dataplane::capacity::needs_conntrack;
use leasehold_dataplane::host::kernel_changes::KernelChanges;
use leasehold_dataplane::service::{Table, closed_ports};
use leasehold_dataplane::{Balancer, IpvsSysctl, Owned, ServiceRecord};
use leasehold_node_core::lease::member::synced_groups;
use leasehold_raft::state::{EventKind, State};

use super::connections::Connections;
use super::packet_rules::Rules;
use crate::member::events::Reporter;

pub(super) struct Tables {
    pub(super) rules: Rules,
    side: SideTables,
    /// `None` without virtual servers, since subscribing loads the kernel's module.
    changes: Option<KernelChanges>,
    /// The balancer's table or that of the rules is gone. This outlasts a balancer that fails.
    needs_repair: bool,
    reporter: Reporter,
}

impl Tables {
    pub(super) fn new(reporter: Reporter) -> Self {
        Self {
            rules: Rules::new(),
            side: SideTables::default(),
            changes: None,
            needs_repair: false,
            reporter,
        }
    }

    /// Call this before any table is written for `state`.
    pub(super) fn prepare(&mut self, state: &State, record: &mut ServiceRecord) {
        if !state.config.virtual_servers.is_empty() && !record.has(Owned::Tables) {
            record.note_or_warn(Owned::Tables, true);
            self.changes = KernelChanges::of_nftables()
                .inspect_err(|error| tracing::debug!(%error, "can't follow the nftables ruleset"))
                .ok();
            self.side.wake();
        }
    }

    /// Waits until any program has changed the ruleset. Cancelling this loses nothing.
    pub(super) async fn changed(&self) {
        match &self.changes {
            Some(changes) if changes.changed().await.is_ok() => {}
            Some(_) | None => std::future::pending().await,
        }
    }

    /// Returns whether a table is gone that takes a full reconcile to repair.
    pub(super) fn handle_change(&mut self, balancer: Option<&mut Balancer>) -> bool {
        let is_gone =
            balancer.is_some_and(Balancer::handle_ruleset_change) | self.rules.table.is_disturbed();
        self.needs_repair |= is_gone;
        // Otherwise the side tables wait for their turn.
        if !is_gone {
            self.side.wake();
        }
        is_gone
    }

    /// Call this after the `balancer` has got the `services`.
    pub(super) fn put_side_tables(
        &mut self,
        state: &State,
        services: &Table,
        balancer: Option<&Balancer>,
        has_firewalld: bool,
    ) {
        let mut wanted = SideRules {
            hidden: services.values().filter_map(|service| service.hides_refusals_at).collect(),
            ..SideRules::default()
        };
        match balancer {
            Some(Balancer::Nftables(nftables)) => wanted.balanced = nftables.ports(),
            Some(Balancer::Ipvs(_)) => {
                (wanted.closed, wanted.has_backup) =
                    (closed_ports(services), Connections::are_kept(state));
            }
            // After an error the balancer's table may still be there, or may need its stand-in.
            None if !services.is_empty() => {
                let SideRules { balanced, tracked, has_backup, .. } = self.side.wanted();
                return self.side.put(SideRules { balanced, tracked, has_backup, ..wanted });
            }
            None => {}
        }
        let is_ipvs = matches!(balancer, Some(Balancer::Ipvs(_)));
        let ipvs_tracks = || IpvsSysctl::tracks_nat(|| has_firewalld);
        // A migration changes nothing before its first takeover.
        let is_tracked = !synced_groups(state).is_empty()
            && (is_ipvs || !wanted.balanced.is_empty())
            && needs_conntrack(&state.config, is_ipvs, ipvs_tracks);
        wanted.tracked = is_tracked.then(|| state.config.clone());
        self.side.put(wanted);
    }

    /// Leaves an event if a table has been repaired since the last call.
    pub(super) fn report_repairs(
        &mut self,
        connections: &Connections,
        balancer: Option<&mut Balancer>,
    ) {
        let has_balancer_table = matches!(balancer, Some(Balancer::Nftables(_)));
        let is_repaired = (balancer.is_some() && std::mem::take(&mut self.needs_repair))
            | self.rules.table.take_repair()
            | balancer.is_some_and(Balancer::take_repair);
        // The side tables are repaired a little later, which is no further event.
        let is_alone = !has_balancer_table && self.rules.is_empty();
        if !(is_repaired | (self.side.take_repair() && is_alone)) {
            return;
        }
        self.side.wake();
        let mut repair = "another program removed or changed the balancer's nftables rules, as a \
                          reload of the firewall does, and they have been written again"
            .to_owned();
        // Without NAT's hooks, this host has reset the real servers that sent something.
        let may_have_broken =
            is_repaired && (self.rules.table.lacks_copy() || self.side.lacks_copy());
        if may_have_broken {
            repair += "; open connections may have broken meanwhile";
        }
        connections.handle_repair(may_have_broken);
        tracing::warn!("{repair}");
        self.reporter.report(|node| EventKind::Repaired { node, repair });
    }

    /// Removes all tables, also those that an earlier run or a saved ruleset has left.
    pub(super) fn clear(&mut self, record: &mut ServiceRecord) {
        std::mem::take(&mut self.side).stop();
        (self.rules, self.changes) = (Rules::new(), None);
        clear_tables(record);
    }
}
