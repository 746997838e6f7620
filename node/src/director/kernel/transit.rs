//! Selects the VIPs whose traffic this director forwards to their holder.
//!
//! Forwarding is needed because a VIP's clients may be behind a director: containers, virtual
//! machines and routed networks.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

use leasehold_dataplane::DataplaneError;
use leasehold_dataplane::fence::VipInterface;
use leasehold_dataplane::plan::Binding;
use leasehold_model::{Config, Dataplane, ServiceMatch, Zoned};
use leasehold_node_core::member::{ANNOUNCED_WITHIN, Desired};
use tokio::time::Instant;

use super::KernelThread;

/// The VIPs that were just unbound. Each entry expires [`ANNOUNCED_WITHIN`] after the unbinding.
#[derive(Default)]
pub(super) struct JustUnbound(BTreeMap<Zoned, Instant>);

impl JustUnbound {
    pub(super) fn poll_timeout(&self) -> Option<Instant> {
        self.0.values().min().copied()
    }

    pub(super) fn handle_pass<'a>(&mut self, unbound: impl Iterator<Item = &'a Zoned>) {
        let now = Instant::now();
        self.0.retain(|_, until| now < *until);
        self.0.extend(unbound.map(|vip| (*vip, now + ANNOUNCED_WITHIN)));
    }
}

impl KernelThread {
    /// Updates the set of VIPs whose traffic is forwarded. Call it after a successful reconcile.
    pub(super) fn reconcile_transit(&mut self, desired: &Desired) {
        let wanted: BTreeSet<Zoned> = desired.bindings.iter().map(Binding::vip).collect();
        let is_forwarded = !balances_unbound_vips(&desired.state.config);
        let is_elsewhere = |vip: &&Zoned| {
            is_forwarded && !wanted.contains(vip) && !self.just_unbound.0.contains_key(vip)
        };
        let elsewhere: Vec<Zoned> = desired.owned.iter().filter(is_elsewhere).copied().collect();
        self.set_transit(elsewhere, &desired.state.config);
    }

    /// Allows forwarding for every VIP that is not bound. Called when the daemon stops. A stopping
    /// daemon also removes its virtual servers.
    pub(super) async fn leave_in_transit(&mut self) -> Result<(), DataplaneError> {
        self.kernel.read().await?;
        let desired = self.desired.borrow().clone();
        self.set_transit(desired.owned.iter().copied().collect(), &desired.state.config);
        Ok(())
    }

    fn set_transit(&mut self, vips: Vec<Zoned>, config: &Config) {
        let drops_packets = self.may_translate_to_itself(config);
        let mut homes = BTreeMap::new();
        for instance in config.instances.values().filter(|_| !vips.is_empty()) {
            for vip in instance.vips() {
                let link = self.links.get(instance.interface_of(vip, &self.name));
                let home = link.map(|link| VipInterface { interface: link.index, drops_packets });
                homes.extend(home.map(|home| (instance.zoned_at(vip, &self.name), home)));
            }
        }
        let with_home = |vip| (vip, homes.get(&vip).copied().unwrap_or_default());
        if let Err(error) = self.kernel.set_transit(vips.into_iter().map(with_home)) {
            tracing::warn!(
                %error,
                "could not update the fence, so clients routed through this director may be \
                 unable to reach the VIPs"
            );
        }
    }

    /// Whether nftables may have translated (DNAT) connections to a real server on this machine.
    ///
    /// Such conntrack entries outlive the lease, and their packets never reach the fence's egress
    /// hook. So packets from clients that still send to this director must be dropped at ingress.
    fn may_translate_to_itself(&self, config: &Config) -> bool {
        let uses_nftables = match config.global.dataplane {
            Dataplane::Ipvs => false,
            Dataplane::Nftables => true,
            Dataplane::Auto => self.report.borrow().ipvs != Some(true),
        };
        let mut targets = config.virtual_servers.iter().flat_map(|server| {
            let real_servers = server.real_servers.iter().map(|real_server| real_server.address);
            real_servers.chain(server.sorry_server.iter().map(|sorry_server| sorry_server.address))
        });
        let is_local =
            |address: IpAddr| address.is_loopback() || self.kernel.own().contains(&address);
        uses_nftables && targets.any(|target| is_local(target.ip()))
    }
}

/// Whether this director could balance traffic for a VIP that it has not bound.
///
/// With connection sync, a standby has the services too, and a firewall-mark service needs no bound
/// address. With direct routing, the fence can't distinguish such a service's packets from
/// forwarded packets.
fn balances_unbound_vips(config: &Config) -> bool {
    let mut entrances =
        config.virtual_servers.iter().flat_map(|server| config.service_matches(server));
    config.global.lvs_sync_daemon.is_some()
        && entrances.any(|entrance| matches!(entrance, ServiceMatch::Fwmark { .. }))
}
