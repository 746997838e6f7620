//! Orders an instance's routes to one destination. keepalived puts a later route in front of an
//! earlier route with the same metric. Leasehold has one route for each metric.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use super::{Lower, Router};

const MAIN_TABLE: u32 = 254;
/// The kernel gives this metric to an IPv6 route without a metric.
const DEFAULT_METRIC_V6: u32 = 1024;

impl Lower<'_> {
    /// Raises metrics just enough to make them distinct.
    pub(super) fn rank_routes(&mut self, router: &mut Router) {
        let mut rivals: BTreeMap<_, BTreeMap<_, _>> = BTreeMap::new();
        for (index, route) in router.settings.value.virtual_routes.iter_mut().enumerate() {
            let address = route.to.map(|to| to.address).or(route.via).or(route.src);
            let is_v6 = address.is_some_and(|address| address.is_ipv6());
            let default = if is_v6 { DEFAULT_METRIC_V6 } else { 0 };
            let metric = route.metric.filter(|metric| *metric != 0).unwrap_or(default);
            let to = route.to.filter(|to| to.prefix > 0);
            let same = rivals.entry((is_v6, to, route.table.unwrap_or(MAIN_TABLE))).or_default();
            same.insert((metric, Reverse(index)), route);
        }
        let places = router.settings.places.0.iter();
        let places: BTreeMap<_, _> = places.map(|(key, at)| (key, *at)).collect();
        for routes in rivals.into_values() {
            let mut free = 0;
            for ((metric, Reverse(index)), route) in routes {
                if metric < free {
                    route.metric = Some(free);
                    let message = format!(
                        "another route has the same destination, table and metric, and is \
                         preferred: this route gets metric {free}"
                    );
                    let at = places.get(&format!("virtual_routes.{index}")).unwrap_or(&router.at);
                    self.report.warn(*at, message, "to choose, give each route its own metric");
                }
                free = free.max(metric).saturating_add(1);
            }
        }
    }
}
