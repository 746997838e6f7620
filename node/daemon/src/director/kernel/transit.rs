//! Selects the VIPs whose traffic this director forwards to their holder.
//!
//! Forwarding is needed because a VIP's clients may be behind a director: containers, virtual
//! machines and routed networks.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

use leasehold_dataplane::DataplaneError;
use leasehold_dataplane::fence::VipInterface;
use leasehold_model::{Config, Dataplane, Zoned};
use leasehold_node_core::host::serving::Pass;
use leasehold_node_core::lease::report::Fact;
use leasehold_node_core::placement::timers::ERASED_MARK_LASTS;

use super::KernelThread;

/// What the last audit has derived from the configuration and the links.
#[derive(Default)]
pub(super) struct Transit {
    homes: BTreeMap<Zoned, VipInterface>,
}

impl Transit {
    fn with_home(&self, vip: &Zoned) -> (Zoned, VipInterface) {
        (*vip, self.homes.get(vip).copied().unwrap_or_default())
    }
}

impl KernelThread {
    /// Of the VIPs of an applied `pass`, lets the traffic of `forward` be forwarded.
    pub(super) fn update_transit(
        &mut self,
        pass: &Pass,
        forward: &BTreeSet<Zoned>,
        config: &Config,
    ) {
        if pass.is_audit {
            self.transit = Transit { homes: self.homes(config) };
        }
        let vips = forward.iter().map(|vip| self.transit.with_home(vip));
        let written = if pass.is_audit {
            self.kernel.set_transit(vips)
        } else {
            self.kernel.change_transit(&pass.vips, vips)
        };
        if let Err(error) = written {
            tracing::warn!(
                %error,
                "could not update the fence, so clients routed through this director may be \
                 unable to reach the VIPs"
            );
        }
    }

    /// Reports whether the fence has dropped packets that it should have forwarded.
    pub(super) fn report_erased_marks(&self) {
        let Some(fence) = &self.kernel.fence else { return };
        let index = fence.mark_erased_within(ERASED_MARK_LASTS);
        let why = self.links.iter().find(|(_, link)| Some(link.index) == index).map(|(name, _)| {
            format!(
                "a BPF program or tc filter erases the fence's mark on packets from {name}, so \
                 clients behind this director get no replies from VIPs that others hold"
            )
        });
        self.inputs.report.send(Fact::FenceMarkErased(why));
    }

    /// Allows forwarding for every VIP that is not bound. Called when the daemon stops. A stopping
    /// daemon also removes its virtual servers.
    pub(super) async fn leave_in_transit(&mut self) -> Result<(), DataplaneError> {
        self.kernel.read().await?;
        let desired = self.inputs.desired.borrow().clone();
        self.transit.homes = self.homes(&desired.state.config);
        self.kernel.set_transit(desired.owned.iter().map(|vip| self.transit.with_home(vip)))
    }

    fn homes(&self, config: &Config) -> BTreeMap<Zoned, VipInterface> {
        let drops_packets = self.may_translate_to_itself(config);
        let name = &self.inputs.name;
        let mut homes = BTreeMap::new();
        for instance in config.instances.values() {
            for vip in instance.vips() {
                let link = self.links.get(instance.interface_of(vip, name));
                let home = link.map(|link| VipInterface { interface: link.index, drops_packets });
                homes.extend(home.map(|home| (instance.zoned_at(vip, name), home)));
            }
        }
        homes
    }

    /// Whether nftables may have translated (DNAT) connections to a real server on this machine.
    ///
    /// Such conntrack entries outlive the lease, and their packets never reach the fence's egress
    /// hook. So packets from clients that still send to this director must be dropped at ingress.
    fn may_translate_to_itself(&self, config: &Config) -> bool {
        let uses_nftables = match config.global.dataplane {
            Dataplane::Ipvs => false,
            Dataplane::Nftables => true,
            Dataplane::Auto => self.inputs.report.borrow().ipvs != Some(true),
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
