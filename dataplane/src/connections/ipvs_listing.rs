//! Lists the IPVS connections of real servers that are about to be removed: from their records, or else
//! from the table. A thread of its own does that, because a large table takes seconds to read, and a
//! takeover must not wait for it.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, SocketAddr};
use std::ops::ControlFlow;
use std::sync::{Arc, mpsc};
use std::time::{Duration, Instant};

use leasehold_dataplane_core::service::{Ending, Flow, FlowState, Key};
use leasehold_model::Protocol;
use tokio::sync::Notify;

use crate::connections::tables::ConnectionTable;

/// After this time, a server whose connections must end is removed with the clients found so far.
const READ_WITHIN: Duration = Duration::from_secs(5);

/// Repeated listings use at most `1 / LISTING_SHARE` of a processor.
const LISTING_SHARE: u32 = 100;

/// Knows connections without reading the kernel's table.
pub trait FlowSource: std::fmt::Debug + Send + Sync {
    /// The flows of these services that go to these hosts, and maybe more. `None` if some may be
    /// missing. It may block.
    fn flows(&self, services: BTreeSet<Key>, hosts: BTreeSet<IpAddr>) -> Option<Vec<Flow>>;
}

/// The result of a listing.
#[derive(Debug)]
pub(crate) struct Listed {
    /// The servers that can be decided about.
    pub(crate) servers: BTreeSet<(Key, SocketAddr)>,
    /// By real server's host.
    pub(crate) flows: BTreeMap<IpAddr, Vec<Flow>>,
    took: Duration,
}

#[derive(Debug, Default)]
pub(crate) struct Listing {
    running: Option<mpsc::Receiver<Listed>>,
    repeat_at: Option<Instant>,
    /// Signalled when a result is ready.
    pub(crate) finished: Arc<Notify>,
}

impl Listing {
    /// Starts a listing for these servers, unless one is running. A server that only has UDP flows to
    /// move is asked for again and again while it has TCP connections, so those listings are paced.
    pub(crate) fn start(
        &mut self,
        mut servers: BTreeMap<(Key, SocketAddr), Ending>,
        source: Option<&Arc<dyn FlowSource>>,
    ) {
        let is_urgent = servers.values().any(|ending| *ending == Ending::Everything);
        let is_due = is_urgent || self.repeat_at.is_none_or(|at| Instant::now() >= at);
        if servers.is_empty() || self.running.is_some() || !is_due {
            return;
        }
        let (sender, receiver) = mpsc::sync_channel(1);
        let finished = self.finished.clone();
        let source = source.cloned();
        let list = move || {
            let begun = Instant::now();
            let mut flows =
                BTreeMap::from_iter(servers.keys().map(|(_, real)| (real.ip(), Vec::new())));
            let services = servers.keys().map(|(key, _)| *key).collect();
            let known =
                source.and_then(|source| source.flows(services, flows.keys().copied().collect()));
            let mut add = |flow: Flow| {
                _ = flows.entry(flow.translated.ip()).and_modify(|list| list.push(flow))
            };
            let read = match known {
                Some(mut known) => {
                    // IPVS does not tell of a server's reset. Its count shows that none is established.
                    known.retain(|flow| {
                        is_urgent
                            || flow.protocol != Protocol::Tcp
                            || flow.state != FlowState::Established
                    });
                    known.into_iter().for_each(add);
                    Ok(())
                }
                None => ConnectionTable::Ipvs.read(READ_WITHIN, |flow| {
                    add(flow);
                    ControlFlow::Continue(())
                }),
            };
            if let Err(error) = read {
                tracing::warn!(%error, "cannot list all IPVS connections, so some clients of a failed real server may hang");
                // A missed TCP connection must not be taken for none.
                servers.retain(|_, ending| *ending == Ending::Everything);
            }
            let servers = servers.into_keys().collect();
            // The balancer may have been closed meanwhile.
            let _ = sender.send(Listed { servers, flows, took: begun.elapsed() });
            finished.notify_one();
        };
        match std::thread::Builder::new().name("ipvs-listing".to_owned()).spawn(list) {
            Ok(_) => self.running = Some(receiver),
            Err(error) => tracing::warn!(%error, "cannot start to list the IPVS connections"),
        }
    }

    pub(crate) fn take_result(&mut self) -> Option<Listed> {
        let listed = self.running.as_ref()?.try_recv().ok()?;
        self.running = None;
        self.repeat_at =
            Some(Instant::now() + Duration::from_secs(1).max(listed.took * LISTING_SHARE));
        Some(listed)
    }
}
