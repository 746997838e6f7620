//! Computes the requests that change the kernel's services into the desired services.

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::time::Duration;

use leasehold_model::BootNanos;

use super::drain::{Drains, Load};
use super::{Existing, ExistingServer, Key, Server, Service, Settings, Table};

/// Whether a request adds an entry or updates an existing entry.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Put {
    New,
    Changed,
}

/// One request to the kernel.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Op {
    Service(Put, Key, Settings),
    RemoveService(Key),
    Server(Put, Key, Server),
    RemoveServer(Key, SocketAddr),
}

impl Op {
    #[must_use]
    pub fn key(&self) -> Key {
        match self {
            Self::Service(_, key, _)
            | Self::RemoveService(key)
            | Self::Server(_, key, _)
            | Self::RemoveServer(key, _) => *key,
        }
    }
}

/// The requests that change `actual` into `desired`, for the services in `owned` or in `desired`.
/// Any other service belongs to another program, and is left alone.
///
/// A real server that was removed from the configuration gets weight 0, and is deleted once it has
/// drained. Removals of whole services come last.
#[must_use]
pub fn diff(
    desired: &Table,
    actual: &BTreeMap<Key, Existing>,
    owned: &BTreeSet<Key>,
    drains: &mut Drains,
    now: BootNanos,
    drain_for: Duration,
) -> Vec<Op> {
    let mut ops = Vec::new();
    for (key, service) in desired {
        match actual.get(key) {
            None => {
                ops.push(Op::Service(Put::New, *key, service.settings.clone()));
                let new = |server: &Server| Op::Server(Put::New, *key, *server);
                ops.extend(service.servers.iter().map(new));
            }
            Some(existing) => {
                if existing.settings != service.settings {
                    ops.push(Op::Service(Put::Changed, *key, service.settings.clone()));
                }
                let mut leaves = |server: &ExistingServer| {
                    service.failed.contains(&server.address)
                        || drains.is_over(*key, server.address, server.load, now, drain_for)
                };
                servers(*key, service, &existing.servers, &mut leaves, &mut ops);
            }
        }
    }
    drains.finish_pass();
    let gone = |key: &&Key| owned.contains(*key) && !desired.contains_key(*key);
    ops.extend(actual.keys().filter(gone).map(|key| Op::RemoveService(*key)));
    ops
}

/// The requests that update only real servers. The kernel is not read: it is assumed to contain
/// `programmed`. Returns `None` if a service is new, or differs in more than its real servers.
///
/// A real server that left the configuration only gets weight 0. The next [`diff`] drains it.
#[must_use]
pub fn amend(desired: &Table, programmed: &Table) -> Option<Vec<Op>> {
    let mut ops = Vec::new();
    for (key, service) in desired {
        let was = programmed.get(key);
        let was =
            was.filter(|was| (was.group, &was.settings) == (service.group, &service.settings))?;
        let existing = |&Server { address, forward, weight, upper, lower }| {
            let (forward, load) = (Some(forward), Load::default());
            ExistingServer { address, forward, weight, upper, lower, load }
        };
        let there: Vec<_> = was.servers.iter().map(existing).collect();
        servers(
            *key,
            service,
            &there,
            &mut |real| service.failed.contains(&real.address),
            &mut ops,
        );
    }
    Some(ops)
}

/// Additions precede removals, so that a service is never needlessly left without a real server.
fn servers(
    key: Key,
    service: &Service,
    existing: &[ExistingServer],
    leaves: &mut impl FnMut(&ExistingServer) -> bool,
    ops: &mut Vec<Op>,
) {
    let there: BTreeMap<SocketAddr, &ExistingServer> =
        existing.iter().map(|server| (server.address, server)).collect();
    let mut wanted = BTreeSet::new();
    for server in &service.servers {
        wanted.insert(server.address);
        match there.get(&server.address) {
            None => ops.push(Op::Server(Put::New, key, *server)),
            Some(is) if is.is(server) => {}
            Some(_) => ops.push(Op::Server(Put::Changed, key, *server)),
        }
    }
    for server in existing.iter().filter(|server| !wanted.contains(&server.address)) {
        if leaves(server) {
            ops.push(Op::RemoveServer(key, server.address));
        } else if server.weight != 0
            && let Some(forward) = server.forward
        {
            let ExistingServer { address, upper, lower, .. } = *server;
            let draining = Server { address, forward, weight: 0, upper, lower };
            ops.push(Op::Server(Put::Changed, key, draining));
        }
    }
}
