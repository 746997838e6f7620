//! Detects VIPs that another program on this machine serves. This applies to instances that yield
//! to a foreign master: during a migration, keepalived and Leasehold run on the same machines.
//!
//! The other program's adverts are not looped back, so we detect the program by the addresses that
//! it binds. The program does receive our adverts. It takes a VIP only if its priority is higher or
//! no master is advertising.

use std::collections::BTreeSet;
use std::net::IpAddr;
use std::sync::Arc;

use leasehold_dataplane::Kernel;
use leasehold_dataplane::plan::Bound;
use leasehold_model::{Config, Instance, Zoned};
use leasehold_node_core::member::yields;
use leasehold_node_core::serving::Pass;
use tokio::sync::watch;

use crate::support::wake;

pub(super) struct Claims {
    /// The VIPs that the other program has bound, published to the vrrp thread.
    published: watch::Sender<BTreeSet<IpAddr>>,
    /// The VIPs that the other program has bound and that the fence does not block.
    free: BTreeSet<IpAddr>,
}

impl Claims {
    pub(super) fn new(published: watch::Sender<BTreeSet<IpAddr>>) -> Self {
        Self { published, free: BTreeSet::new() }
    }

    /// Finds the VIPs that another program has bound, removes them from the `audit`, and publishes
    /// them. Returns the newly unfenced ones, whose announcements the fence has dropped.
    pub(super) async fn exclude_claimed(
        &mut self,
        audit: &mut Pass,
        config: &Config,
        kernel: &Kernel,
    ) -> Vec<Bound> {
        let instances = config.instances.values().filter(|instance| yields(instance));
        let vips: BTreeSet<IpAddr> =
            instances.flat_map(Instance::vips).map(|vip| vip.address).collect();
        let mut bound = Vec::new();
        if !vips.is_empty() {
            match kernel.addresses.read().await {
                Ok(all) => bound = all,
                Err(error) => {
                    tracing::warn!(
                        %error,
                        "could not check whether another program has bound a VIP"
                    )
                }
            }
        }
        bound.retain(|entry| entry.own && vips.contains(&entry.address));
        let free = bound.iter().filter(|entry| !audit.vips.contains(&entry.vip()));
        let unfenced = free.clone().filter(|entry| !self.free.contains(&entry.address));
        let unfenced = unfenced.cloned().collect();
        self.free = free.map(|entry| entry.address).collect();
        let theirs: BTreeSet<Zoned> = bound.iter().map(Bound::vip).collect();
        audit.bindings.retain(|binding| !theirs.contains(&binding.vip()));
        for vip in &theirs {
            Arc::make_mut(&mut audit.vips).remove(vip);
        }
        let claimed = bound.iter().map(|entry| entry.address).collect();
        wake::if_changed(&self.published, claimed);
        unfenced
    }

    /// Whether the other program has bound the VIP, and the fence does not block it.
    pub(super) fn is_free(&self, address: IpAddr) -> bool {
        self.free.contains(&address)
    }
}
