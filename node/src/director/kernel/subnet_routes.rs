//! Restores the route to a bound VIP's network if another program removes the route.

use std::collections::BTreeSet;
use std::time::Duration;

use leasehold_dataplane::DataplaneError;
use leasehold_dataplane::address::Addresses;
use leasehold_dataplane::plan::{Binding, KernelRoute, local_networks};
use leasehold_dataplane::route_lookup::look_up;
use leasehold_model::Zoned;
use tokio::time::Instant;

/// How often to check, since a route may be removed at any time. Slightly less than the one second
/// between the kernel thread's periodic passes.
const CHECK_INTERVAL: Duration = Duration::from_millis(900);

pub(super) struct SubnetRoutes {
    addresses: Addresses,
    /// The routes that the last check found missing.
    routes: Vec<KernelRoute>,
    /// The VIPs that the last check covered, and when it ran.
    last_check: Option<(BTreeSet<Zoned>, Instant)>,
}

impl SubnetRoutes {
    pub(super) fn new(addresses: &Addresses) -> Self {
        Self { addresses: addresses.clone(), routes: Vec::new(), last_check: None }
    }

    /// The routes that are missing.
    pub(super) fn routes(&self) -> &[KernelRoute] {
        &self.routes
    }

    /// Checks for missing routes, if the `bound` VIPs have changed or the last check is old.
    pub(super) async fn check(&mut self, bindings: &[Binding], bound: &BTreeSet<Zoned>) {
        let fresh = |(of, at): &(_, Instant)| of == bound && at.elapsed() < CHECK_INTERVAL;
        if self.last_check.as_ref().is_some_and(fresh) {
            return;
        }
        match self.missing(bindings, bound).await {
            Ok(routes) => self.routes = routes,
            // Keep the previous result.
            Err(error) => tracing::debug!(%error, "could not check for missing routes"),
        }
        self.last_check = Some((bound.clone(), Instant::now()));
    }

    async fn missing(
        &self,
        bindings: &[Binding],
        bound: &BTreeSet<Zoned>,
    ) -> Result<Vec<KernelRoute>, DataplaneError> {
        if bound.is_empty() {
            return Ok(Vec::new());
        }
        let here = bindings.iter().filter(|binding| bound.contains(&binding.vip()));
        let here: Vec<Binding> = here.cloned().collect();
        let mut missing = Vec::new();
        for home in local_networks(&here, &self.addresses.read().await?) {
            // A failed route lookup may be caused by a deliberate blackhole route, so change
            // nothing.
            let way = look_up(self.addresses.handle(), home.neighbour).await;
            if !way.is_ok_and(|way| home.is_route_missing(way)) {
                continue;
            }
            let route = home.route();
            if !self.routes.contains(&route) {
                tracing::warn!(
                    "{} has address {} but no route to {}/{}, so VIP {} can't reply to clients \
                     in that network; Leasehold restores the route while the VIP is bound here; \
                     find out which program removes the route",
                    home.interface,
                    home.own,
                    home.network.address,
                    home.network.prefix,
                    home.vip,
                );
            }
            missing.push(route);
        }
        Ok(missing)
    }
}
