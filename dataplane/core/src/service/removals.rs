//! Decides which quiescent servers are removed from IPVS.
//!
//! Weight 0 is the rule, because it breaks no connection and keeps a server's place in a hash. But
//! IPVS ends connections and moves UDP flows only when their server is removed, and then all of them.
//! A removal may also erase the entries that name the clients, so they are listed first.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, SocketAddr};

use leasehold_model::Protocol;

use super::{Ending, Flow, FlowState, Key, Loads, Quiescent, Service, Table, Transport};
use crate::tickle::ClientConnection;

/// A real server of one service.
type ServerId = (Key, SocketAddr);

/// Which of IPVS's [sysctls](super::sysctl_change) are on.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Expiry {
    pub nodest_conn: bool,
    pub quiescent_template: bool,
}

#[derive(Clone, Debug, Default)]
pub struct Removals {
    pub expiry: Expiry,
    /// The servers whose connections were listed, and whether that called for their removal.
    is_removed: BTreeMap<ServerId, bool>,
}

impl Removals {
    /// Whether the configured server at `address` must be absent from IPVS.
    #[must_use]
    pub fn includes(&self, key: Key, service: &Service, address: SocketAddr) -> bool {
        let Some(server) = service.quiescent.get(&address) else { return false };
        let attracts_clients = service.settings.scheduler == "dh"
            || (service.settings.persistence.is_some() && !self.expiry.quiescent_template);
        let ends_connections = match server.ending {
            Ending::Nothing => false,
            _ if has_tcp(key, service) => self.is_removed.get(&(key, address)) == Some(&true),
            // Without the sysctl, a removal silences the flows until their entries expire.
            Ending::UdpFlows | Ending::Everything => self.expiry.nodest_conn || server.is_removable,
        };
        ends_connections || (attracts_clients && server.is_removable)
    }

    /// Forgets the decisions about servers that have returned or left.
    pub fn handle_table(&mut self, table: &Table) {
        self.is_removed.retain(|(key, address), is_removed| {
            let server = table.get(key).and_then(|service| service.quiescent.get(address));
            server.is_some_and(|server| match server.ending {
                Ending::Nothing => false,
                Ending::UdpFlows => *is_removed,
                Ending::Everything => true,
            })
        });
    }

    /// The servers whose connections must be listed before they can be removed, with what must end.
    pub fn undecided<'a>(
        &'a self,
        table: &'a Table,
        loads: &'a Loads,
    ) -> impl Iterator<Item = (ServerId, Ending)> {
        let services = table.iter().filter(|(key, service)| has_tcp(**key, service));
        let servers = services.flat_map(|(key, service)| {
            service.quiescent.iter().map(|(address, server)| ((*key, *address), server))
        });
        servers.filter_map(|(id, &Quiescent { ending, .. })| {
            let load = loads.by_server.get(&id).copied().unwrap_or_default();
            let is_due = match ending {
                Ending::Nothing => false,
                // IPVS counts UDP flows and half-closed connections as inactive.
                Ending::UdpFlows => load.active == 0 && load.inactive > 0,
                Ending::Everything => true,
            };
            (is_due && !self.is_removed.contains_key(&id)).then_some((id, ending))
        })
    }

    /// Decides about the servers that were `asked` for, given the `flows` of their hosts. Returns the
    /// connections that end, so that their clients can be told.
    pub fn handle_flows(
        &mut self,
        table: &Table,
        asked: &BTreeSet<ServerId>,
        flows: &BTreeMap<IpAddr, Vec<Flow>>,
    ) -> Vec<ClientConnection> {
        let mut ended = Vec::new();
        for &(key, address) in asked {
            let Some(service) = table.get(&key) else { continue };
            let Some(server) = service.quiescent.get(&address) else { continue };
            let of_host = flows.get(&address.ip()).into_iter().flatten();
            let own = Vec::from_iter(of_host.filter(|flow| flow.is_of(key, service, address)));
            let clients = Vec::from_iter(own.iter().filter_map(|flow| flow.waiting_client()));
            let is_removed = match server.ending {
                Ending::Nothing => continue,
                Ending::UdpFlows => {
                    if !clients.is_empty() || own.iter().all(|flow| flow.protocol != Protocol::Udp)
                    {
                        continue;
                    }
                    true
                }
                // `sh` depends on the order of the servers, which a removal changes for good.
                Ending::Everything if service.settings.scheduler == "sh" => {
                    own.iter().any(|flow| flow.state == FlowState::Established)
                }
                Ending::Everything => true,
            };
            self.is_removed.insert((key, address), is_removed);
            ended.extend(clients.into_iter().filter(|_| is_removed));
        }
        ended
    }
}

fn has_tcp(key: Key, service: &Service) -> bool {
    match key {
        Key::Address { protocol, .. } => protocol == Protocol::Tcp,
        Key::Fwmark { .. } => Transport::of(key, service.port_set.as_ref()) != Transport::OnlyUdp,
    }
}
