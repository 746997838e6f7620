//! Handles `CountConnections`, by which `--wait` sees a real server's connections end, or its service
//! begin.

use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::ops::ControlFlow;
use std::sync::Arc;
use std::time::Duration;

use futures::future::try_join_all;
use leasehold_dataplane::checker::RealServerState;
use leasehold_dataplane::connections::tables::ConnectionTable;
use leasehold_dataplane::fence::boot_now;
use leasehold_dataplane::service::{Flow, Key, Load};
use leasehold_model::{Config, NodeId, PortSet, Protocol, RealName, RealServer, VirtualServer};
use leasehold_node_core::host::copies::Copies;
use leasehold_proto::control::{CountConnectionsRequest, CountConnectionsResponse};
use leasehold_raft::state::State;
use tonic::Status;

use super::overrides::find_named;
use crate::api::errors::internal;
use crate::api::grpc::control::ControlService;
use crate::api::status::virtual_servers::load;

type Count = Result<CountConnectionsResponse, Status>;

/// Without records, the table is read. That is slow, so it is left until IPVS's own count has fallen
/// to this number, and given up after this time.
const READ_UP_TO: u32 = 1000;
const READ_WITHIN: Duration = Duration::from_secs(10);

/// A real server with its virtual server.
type Named<'a> = (&'a VirtualServer, &'a RealServer);

/// What tells the connections of one real server of one virtual server from the others.
struct Selector {
    keys: Vec<Key>,
    port_set: Option<PortSet>,
    is_persistent: bool,
    address: SocketAddr,
}

impl Selector {
    fn of(config: &Config, (server, real): Named<'_>) -> Self {
        let matches = config.service_matches(server);
        Self {
            keys: matches.into_iter().map(|found| Key::new(found, server)).collect(),
            port_set: server.port_set(),
            is_persistent: server.persistence.is_some(),
            address: server.destination(real.address),
        }
    }

    fn is_only_udp(&self) -> bool {
        self.keys.iter().all(|key| matches!(key, Key::Address { protocol: Protocol::Udp, .. }))
    }

    fn selects(&self, flow: &Flow) -> bool {
        let Self { keys, port_set, is_persistent, address } = self;
        keys.iter().any(|key| flow.is_of(*key, port_set.as_ref(), *is_persistent, *address))
    }
}

impl ControlService {
    pub(crate) async fn count_open_connections(&self, request: CountConnectionsRequest) -> Count {
        let state = self.state();
        let named = (&*request.virtual_server, &*request.real_server);
        let names = find_named(&state.config, &request.hosts, named)?;
        let all = Vec::from_iter(names.iter().filter_map(|name| state.config.real_server(name)));
        if request.only_here {
            return self.count_here(&state, &all, request.skip_count).await;
        }
        let holders = holders(&state, &all)?;
        let request = CountConnectionsRequest { only_here: true, ..request };
        let counts = holders.into_iter().map(async |node| match node == self.view.node {
            true => self.count_here(&state, &all, request.skip_count).await,
            false => self.count_on(&state, node, request.clone()).await,
        });
        let counts = try_join_all(counts).await?;
        Ok(CountConnectionsResponse {
            open: counts.iter().map(|count| count.open).sum(),
            is_in_service: counts.iter().any(|count| count.is_in_service),
            why_unused: counts
                .into_iter()
                .try_fold(String::new(), |why, count| Some(why.max(count.why_unused?))),
        })
    }

    async fn count_here(&self, state: &State, all: &[Named<'_>], skip_count: bool) -> Count {
        // This holder may not even check the virtual servers that other holders serve.
        let is_held = |named: &Named<'_>| {
            holders(state, &[*named]).is_ok_and(|holders| holders.contains(&self.view.node))
        };
        let held = Vec::from_iter(all.iter().copied().filter(is_held));
        let all = if held.is_empty() { all } else { &held };
        let is_in_service = |(server, real): &Named<'_>| {
            !real.is_out_of_service(state.overrides.get(&RealName::new(server, real.address)))
        };
        let why_unused = all.iter().find_map(|(server, real)| {
            let why = self.why_unused(state, server, real)?;
            Some(if all.len() == 1 {
                why.to_owned()
            } else {
                format!("in {}, {why}", server.name())
            })
        });
        Ok(CountConnectionsResponse {
            open: if skip_count { 0 } else { self.count_open(&state.config, all).await? },
            is_in_service: all.iter().any(is_in_service),
            why_unused: Some(why_unused.unwrap_or_default()),
        })
    }

    fn why_unused(
        &self,
        state: &State,
        server: &VirtualServer,
        real: &RealServer,
    ) -> Option<&'static str> {
        let health = self.view.health.borrow().clone();
        let effective = health.effective(server, real, &state.overrides);
        Some(match effective.state {
            RealServerState::Up if effective.weight == 0 => "its weight is 0",
            RealServerState::Up if health.has_quorum(server) => return None,
            RealServerState::Up => "its virtual server has too few real servers",
            RealServerState::Failed => "it fails its check",
            RealServerState::Held => "it is held down because it has flapped",
            RealServerState::Drained | RealServerState::Disabled | RealServerState::Unproven => {
                "no check has passed yet"
            }
        })
    }

    async fn count_open(&self, config: &Config, all: &[Named<'_>]) -> Result<u64, Status> {
        let selectors = all.iter().map(|named| Selector::of(config, *named));
        let (udp, tcp): (Vec<_>, Vec<_>) = selectors.partition(Selector::is_only_udp);
        let loads = self.view.loads.borrow().clone();
        let load_of = |selectors: &[Selector]| {
            let all = selectors.iter().filter_map(|it| load(&it.keys, it.address, &loads));
            all.reduce(Load::plus).unwrap_or_default()
        };
        let of_udp = u64::from(load_of(&udp).active);
        if tcp.is_empty() {
            return Ok(of_udp);
        }
        let load = load_of(&tcp);
        let services = Vec::from_iter(tcp.iter().flat_map(|selector| selector.keys.clone()));
        let hosts = BTreeSet::from_iter(tcp.iter().map(|selector| selector.address.ip()));
        let is_open = Arc::new(move |flow: &Flow| {
            flow.is_open_connection()
                && hosts.contains(&flow.translated.ip())
                && tcp.iter().any(|selector| selector.selects(flow))
        });
        let is_counted = is_open.clone();
        let count = move |copies: &Copies| {
            Some(copies.flows(&services, boot_now())?.filter(|flow| is_counted(flow)).count())
        };
        let of_tcp = match self.view.connections.read(false, count).await {
            // IPVS tells of its newest connection late, and never of a real server's reset. Its own
            // count takes the half-closed connections for inactive.
            Some(open) if loads.has_traffic => (open as u64)
                .clamp(load.active.into(), u64::from(load.active) + u64::from(load.inactive)),
            Some(open) => open as u64,
            None if loads.has_traffic && load.active > READ_UP_TO => load.active.into(),
            None => {
                let table = ConnectionTable::of(config.global.dataplane);
                count_in_table(table, move |flow| is_open(flow)).await?
            }
        };
        Ok(of_udp + of_tcp)
    }

    async fn count_on(
        &self,
        state: &State,
        node: NodeId,
        request: CountConnectionsRequest,
    ) -> Count {
        let name = state.name_of(node);
        let unreachable = || Status::unavailable(format!("the holder {name} is unreachable"));
        let member = state.members.get(&node).ok_or_else(unreachable)?;
        let mut holder =
            self.peers.connect(node, &member.address).await.map_err(|_| unreachable())?;
        match holder.count_connections(request).await {
            Ok(count) => Ok(count.into_inner()),
            Err(status) => {
                Err(Status::unavailable(format!("the holder {name}: {}", status.message())))
            }
        }
    }
}

async fn count_in_table(
    table: ConnectionTable,
    is_open: impl Fn(&Flow) -> bool + Send + 'static,
) -> Result<u64, Status> {
    let read = move || {
        let mut open = 0;
        let read = table.read(READ_WITHIN, |flow| {
            open += u64::from(is_open(&flow));
            ControlFlow::Continue(())
        });
        read.map(|()| open)
    };
    let read = tokio::task::spawn_blocking(read).await.map_err(internal)?;
    read.map_err(|error| {
        Status::unavailable(format!("the connection table can't be read: {error}"))
    })
}

/// The directors that serve these virtual servers. Fails if one of their instances has no holder: its
/// connections may then be on their way to the next holder.
fn holders(state: &State, all: &[Named<'_>]) -> Result<BTreeSet<NodeId>, Status> {
    let index = state.config.vip_index();
    let mut holders = BTreeSet::new();
    for (server, _) in all {
        for home in index.of_server(server).into_iter().filter_map(|(_, instance)| instance) {
            let found = Vec::from_iter(state.holders_of(home));
            if found.is_empty() {
                let why = format!("{} has no holder; see `leasehold status`", server.name());
                return Err(Status::unavailable(why));
            }
            holders.extend(found);
        }
    }
    Ok(holders)
}
