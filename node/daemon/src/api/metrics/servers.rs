//! Metrics of virtual and real servers. Connections and traffic come from the services thread's
//! last reading of the kernel, so a scrape does not query it.

use leasehold_dataplane::checker::{Effective, RealServerState};
use leasehold_dataplane::service::{Key, Load};
use leasehold_raft::state::State;

use super::exposition::{Exposition, Labels};
use crate::api::status::view::View;
use crate::api::status::virtual_servers::load;

struct Real<'a> {
    virtual_server: &'a str,
    address: String,
    /// `None` if this node has no result, and the real server is not disabled.
    effective: Option<Effective>,
    /// `None` if the real server is not in this node's table.
    load: Option<Load>,
}

/// A metric's name, its help text, and the function that reads its value from a `Load`.
type Figure = (&'static str, &'static str, fn(&Load) -> u64);

const CONNECTIONS: [Figure; 2] = [
    ("active_connections", "Established connections.", |load| load.active.into()),
    ("inactive_connections", "TCP connections that are not established, and UDP flows.", |load| {
        load.inactive.into()
    }),
];

/// Only IPVS counts these.
const TRAFFIC: [Figure; 4] = [
    ("in_packets_total", "Packets from clients.", |load| load.traffic.in_packets),
    ("out_packets_total", "Packets to clients; only with NAT.", |load| load.traffic.out_packets),
    ("in_bytes_total", "Bytes from clients.", |load| load.traffic.in_bytes),
    ("out_bytes_total", "Bytes to clients; only with NAT.", |load| load.traffic.out_bytes),
];

pub(super) fn write(out: &mut Exposition, view: &View, state: &State) {
    if !view.is_director {
        return;
    }
    let checks = view.own_checks(state);
    let loads = view.loads.borrow().clone();
    let never_served = state.config.never_served_by(&view.name);
    let servers =
        state.config.virtual_servers.iter().filter(|server| !never_served.contains(&server.key()));
    let servers: Vec<_> = servers.map(|server| (server.name(), server)).collect();
    out.gauges(
        "leasehold_virtual_server_quorum",
        "Whether enough real servers pass this member's checks. Absent without results.",
        servers.iter().filter_map(|(name, server)| {
            Some(([("virtual_server", &**name)], checks.quorum(server)?))
        }),
    );
    let homes = state.config.vip_index();
    let mut reals = Vec::new();
    let groups = state.groups_at(view.node);
    let open = view.open.borrow().clone();
    let is_open = |name: &str| groups.get(name).is_some_and(|group| open.contains_key(group));
    out.gauges(
        "leasehold_virtual_server_held",
        "Whether this member serves the virtual server, so that its checks decide for clients.",
        servers.iter().map(|(name, server)| {
            let mut instances = homes.of_server(server).into_iter().filter_map(|(_, name)| name);
            ([("virtual_server", &**name)], instances.any(is_open))
        }),
    );
    for (virtual_server, server) in &servers {
        let entrances = homes.of_server(server).into_iter();
        let keys: Vec<Key> = entrances.map(|(at, _)| Key::new(at, server)).collect();
        reals.extend(server.real_servers.iter().map(|real| {
            let effective = checks.health.effective(server, real, &state.overrides);
            let is_known =
                effective.state == RealServerState::Disabled || checks.know_state(server, real);
            Real {
                virtual_server,
                address: real.address.to_string(),
                effective: is_known.then_some(effective),
                load: load(&keys, server.destination(real.address), &loads),
            }
        }));
    }
    real_servers(out, &reals, loads.has_traffic);
}

fn real_servers(out: &mut Exposition, reals: &[Real<'_>], has_traffic: bool) {
    out.gauges(
        "leasehold_real_server_up",
        "Whether the real server passes this member's checks and is not disabled. Absent without a \
         result.",
        reals.iter().filter_map(|real| Some((real.labels(), real.effective?.state.is_up()))),
    );
    out.gauges(
        "leasehold_real_server_weight",
        "The real server's effective weight; 0 if it is down or drained.",
        reals.iter().filter_map(|real| Some((real.labels(), u64::from(real.effective?.weight)))),
    );
    let samples = |of: fn(&Load) -> u64| {
        reals.iter().filter_map(move |real| Some((real.labels(), of(real.load.as_ref()?))))
    };
    for (name, help, of) in CONNECTIONS {
        out.gauges(&format!("leasehold_real_server_{name}"), help, samples(of));
    }
    out.counters(
        "leasehold_real_server_connections_total",
        "Connections that were scheduled.",
        samples(|load| load.traffic.connections),
    );
    if has_traffic {
        for (name, help, of) in TRAFFIC {
            out.counters(&format!("leasehold_real_server_{name}"), help, samples(of));
        }
    }
}

impl Real<'_> {
    fn labels(&self) -> Labels<'_, 2> {
        [("virtual_server", self.virtual_server), ("real_server", &self.address)]
    }
}
