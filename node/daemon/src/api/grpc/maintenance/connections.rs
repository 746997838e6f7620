//! Handles `CountConnections`, by which `--wait` sees a real server's connections end, or its service
//! begin.

use std::collections::BTreeSet;
use std::ops::ControlFlow;
use std::time::Duration;

use futures::future::try_join_all;
use leasehold_dataplane::checker::RealServerState;
use leasehold_dataplane::connections::tables::ConnectionTable;
use leasehold_dataplane::fence::boot_now;
use leasehold_dataplane::service::{Flow, Key};
use leasehold_model::{NodeId, Protocol, RealName, RealServer, VirtualServer};
use leasehold_node_config::servers;
use leasehold_node_core::host::copies::Copies;
use leasehold_proto::control::{CountConnectionsRequest, CountConnectionsResponse};
use leasehold_raft::state::State;
use tonic::Status;

use crate::api::errors::internal;
use crate::api::grpc::control::ControlService;
use crate::api::status::virtual_servers::load;

type Count = Result<CountConnectionsResponse, Status>;

/// Without records, the table is read. That is slow, so it is left until IPVS's own count has fallen
/// to this number, and given up after this time.
const READ_UP_TO: u32 = 1000;
const READ_WITHIN: Duration = Duration::from_secs(10);

impl ControlService {
    pub(crate) async fn count_open_connections(&self, request: CountConnectionsRequest) -> Count {
        let state = self.state();
        let name = servers::find(&state.config, &request.virtual_server, &request.real_server)
            .map_err(|why| Status::not_found(why.to_string()))?;
        let Some((server, real)) = state.config.real_server(&name) else {
            return Err(Status::not_found(format!("{name} is not configured")));
        };
        if request.only_here {
            return self.count_here(&state, server, real, request.skip_count).await;
        }
        let holders = holders(&state, server).ok_or_else(|| {
            let why = format!("{} has no holder; see `leasehold status`", server.name());
            Status::unavailable(why)
        })?;
        let request = CountConnectionsRequest { only_here: true, ..request };
        let counts = holders.into_iter().map(async |node| match node == self.view.node {
            true => self.count_here(&state, server, real, request.skip_count).await,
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

    async fn count_here(
        &self,
        state: &State,
        server: &VirtualServer,
        real: &RealServer,
        skip_count: bool,
    ) -> Count {
        let overridden = state.overrides.get(&RealName::new(server, real.address));
        Ok(CountConnectionsResponse {
            open: if skip_count { 0 } else { self.count_open(state, server, real).await? },
            is_in_service: !real.is_out_of_service(overridden),
            why_unused: Some(self.why_unused(state, server, real)),
        })
    }

    fn why_unused(&self, state: &State, server: &VirtualServer, real: &RealServer) -> String {
        let health = self.view.health.borrow().clone();
        let effective = health.effective(server, real, &state.overrides);
        let why = match effective.state {
            RealServerState::Up if effective.weight == 0 => "its weight is 0",
            RealServerState::Up if health.has_quorum(server) => "",
            RealServerState::Up => "its virtual server has too few real servers",
            RealServerState::Failed => "it fails its check",
            RealServerState::Held => "it is held down because it has flapped",
            RealServerState::Drained | RealServerState::Disabled | RealServerState::Unproven => {
                "no check has passed yet"
            }
        };
        why.to_owned()
    }

    async fn count_open(
        &self,
        state: &State,
        server: &VirtualServer,
        real: &RealServer,
    ) -> Result<u64, Status> {
        let address = server.destination(real.address);
        let matches = state.config.service_matches(server);
        let keys = Vec::from_iter(matches.into_iter().map(|found| Key::new(found, server)));
        let loads = self.view.loads.borrow().clone();
        let load = load(&keys, address, &loads).unwrap_or_default();
        if keys.iter().all(|key| matches!(key, Key::Address { protocol: Protocol::Udp, .. })) {
            return Ok(load.active.into());
        }
        let (services, port_set, is_persistent) =
            (keys.clone(), server.port_set(), server.persistence.is_some());
        let is_open = move |flow: &Flow| {
            let is_of = |key: &Key| flow.is_of(*key, port_set.as_ref(), is_persistent, address);
            flow.is_open_connection() && keys.iter().any(is_of)
        };
        let is_counted = is_open.clone();
        let count = move |copies: &Copies| {
            Some(copies.flows(&services, boot_now())?.filter(is_counted).count())
        };
        match self.view.connections.read(false, count).await {
            // IPVS tells of its newest connection late, and never of a real server's reset. Its own
            // count takes the half-closed connections for inactive.
            Some(open) if loads.has_traffic => Ok((open as u64)
                .clamp(load.active.into(), u64::from(load.active) + u64::from(load.inactive))),
            Some(open) => Ok(open as u64),
            None if loads.has_traffic && load.active > READ_UP_TO => Ok(load.active.into()),
            None => {
                count_in_table(ConnectionTable::of(state.config.global.dataplane), is_open).await
            }
        }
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

/// The directors that serve `server`. `None` if one of its instances has no holder: its connections
/// may then be on their way to the next holder.
fn holders(state: &State, server: &VirtualServer) -> Option<BTreeSet<NodeId>> {
    let index = state.config.vip_index();
    let mut holders = BTreeSet::new();
    for home in index.of_server(server).into_iter().filter_map(|(_, instance)| instance) {
        let found = Vec::from_iter(state.holders_of(home));
        if found.is_empty() {
            return None;
        }
        holders.extend(found);
    }
    Some(holders)
}
