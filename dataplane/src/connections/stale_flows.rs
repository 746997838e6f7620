//! Deletes the conntrack entries of [stale flows](leasehold_dataplane_core::service::Flow::is_stale)
//! that have no record: unanswered SYNs, and the connections of services that do not keep them.
//!
//! The table is read once after a change that calls for it. A thread of its own does that, because a
//! large table takes a second to read, and a takeover must not wait for it.

use std::io;
use std::ops::ControlFlow;
use std::sync::Arc;
use std::sync::mpsc::{self, RecvTimeoutError};
use std::time::Duration;

use leasehold_dataplane_core::service::{Key, Table};
use leasehold_dataplane_core::tickle::ClientConnection;
use leasehold_model::Protocol;
use netlink_sys::Socket;
use netlink_sys::protocols::NETLINK_NETFILTER;
use tokio::sync::{Notify, watch};

use crate::connections::conntrack::{self, Filter};

const RETRY_AFTER: Duration = Duration::from_secs(2);

/// The thread ends when this is dropped.
#[derive(Debug)]
pub(crate) struct StaleFlows {
    table: watch::Sender<Table>,
    search_now: mpsc::SyncSender<()>,
    ended: mpsc::Receiver<Vec<ClientConnection>>,
    /// Signalled when there is something to [take](Self::take_ended).
    pub(crate) has_ended: Arc<Notify>,
}

impl StaleFlows {
    pub(crate) fn spawn() -> io::Result<Self> {
        let (table, tables) = watch::channel(Table::new());
        let (search_now, requests) = mpsc::sync_channel(1);
        let (sender, ended) = mpsc::sync_channel(1);
        let has_ended = Arc::new(Notify::new());
        let signal = has_ended.clone();
        let report = move |connections| {
            if sender.send(connections).is_ok() {
                signal.notify_one();
            }
        };
        std::thread::Builder::new()
            .name("stale-flows".to_owned())
            .spawn(move || run(&tables, &requests, report))?;
        Ok(Self { table, search_now, ended, has_ended })
    }

    /// Call this after the kernel has got `table`.
    pub(crate) fn handle_table(&self, table: Table) {
        let before = self.table.send_replace(table);
        let table = self.table.borrow();
        let has_changed_quiescent = table.iter().any(|(key, service)| {
            !service.quiescent.is_empty()
                && before.get(key).is_none_or(|was| was.quiescent != service.quiescent)
        });
        if has_changed_quiescent || before.keys().chain(table.keys()).any(may_have_udp) {
            // If the channel is full, a search is due anyway.
            let _ = self.search_now.try_send(());
        }
    }

    /// The TCP connections whose entries were deleted since the last call.
    pub(crate) fn take_ended(&self) -> Vec<ClientConnection> {
        self.ended.try_iter().flatten().collect()
    }
}

fn may_have_udp(key: &Key) -> bool {
    !matches!(key, Key::Address { protocol: Protocol::Tcp, .. })
}

fn run(
    table: &watch::Receiver<Table>,
    requests: &mpsc::Receiver<()>,
    report_ended: impl Fn(Vec<ClientConnection>),
) {
    // The services without records, at the last search.
    let mut before = Table::new();
    let mut pause = Duration::MAX;
    while requests.recv_timeout(pause) != Err(RecvTimeoutError::Disconnected) {
        let mut current = table.borrow().clone();
        current.retain(|key, it| !it.keeps_connections || key.has_sctp(it.port_set.as_ref()));
        let filter =
            if current.is_empty() && before.is_empty() { Filter::Unanswered } else { Filter::All };
        let mut ended = Vec::new();
        let result = search(filter, table, &before, &mut ended);
        if !ended.is_empty() {
            report_ended(ended);
        }
        match result {
            Ok(()) => (before, pause) = (current, Duration::MAX),
            Err(_) if pause == RETRY_AFTER => {}
            Err(error) => {
                tracing::warn!(%error, "cannot search the conntrack table, so clients may stay with a dead real server");
                pause = RETRY_AFTER;
            }
        }
    }
}

/// Judges each flow by the newest table, because a real server may come up meanwhile.
fn search(
    filter: Filter,
    table: &watch::Receiver<Table>,
    before: &Table,
    ended: &mut Vec<ClientConnection>,
) -> io::Result<()> {
    if table.borrow().is_empty() && before.is_empty() {
        return Ok(());
    }
    let writer = Socket::new(NETLINK_NETFILTER)?;
    let read = conntrack::read(filter, |entry, bytes| {
        let flow = entry.flow();
        if flow.is_stale(&table.borrow(), before) {
            ended.extend(flow.waiting_client());
            conntrack::delete(&writer, bytes)?;
        }
        Ok(ControlFlow::Continue(()))
    });
    read.map(drop)
}
