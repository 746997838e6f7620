//! The balanced-lists thread, for the connections that the holder forwards to real servers.
//!
//! A large table takes seconds to read, so the scans run on a further thread, and delay no tickle.

use std::collections::BTreeSet;
use std::net::IpAddr;
use std::thread;
use std::time::Duration;

use leasehold_dataplane::connections::tables::{ConnectionTable, ListError};
use leasehold_dataplane::connections::tickle::ClientConnection;
use leasehold_dataplane::connections::usage::cpu_time;
use leasehold_dataplane::fence::boot_now;
use leasehold_model::Dataplane;
use leasehold_node_core::host::tickles::{ByVip, CONNECTIONS_MAX, ConnectionKind, Scans, by_vip};
use tokio::sync::{mpsc, oneshot, watch};
use tokio::time::timeout;

use super::{Handled, Inputs, Tickler};

/// A scan that takes longer is given up, and the earlier lists stay.
const SCAN_WITHIN: Duration = Duration::from_secs(5);

/// How long a daemon that stops, or its guard, waits for its last scan.
pub(crate) const LAST_SCAN_WITHIN: Duration = Duration::from_secs(2);

/// What the services thread tells this thread.
pub(crate) struct FromServices {
    /// The last serial of `desired` whose services are in the kernel.
    pub(crate) ready: watch::Receiver<u64>,
    /// The connections that it has ended.
    pub(crate) ended: mpsc::Receiver<Vec<ClientConnection>>,
}

/// Runs until the services thread ends.
pub(crate) async fn run(inputs: Inputs, mut services: FromServices) {
    let mut tickler = Tickler::start(ConnectionKind::Balanced, inputs);
    let mut scanner = Scanner::default();
    // Until the services of this serial are programmed, this host would reset a tickled client.
    let mut awaited = 0;
    loop {
        let is_programmed = *services.ready.borrow_and_update() >= awaited;
        let mut is_tick = false;
        tokio::select! {
            biased;
            ended = services.ended.recv() => {
                let Some(ended) = ended else { break };
                tickler.tickles.handle_ended(ended, boot_now());
            }
            Some(scan) = scanner.result() => scanner.handle_scan(scan, &mut tickler),
            Ok(()) = services.ready.changed(), if !is_programmed => {}
            handled = tickler.handle_next(is_programmed) => match handled {
                Handled::Leases => awaited = tickler.inputs.desired.borrow().serial,
                Handled::Tick => {
                    is_tick = true;
                    tickler.send_changes();
                }
                Handled::Other => {}
            }
        }
        if scanner.running.is_none() {
            let departed = tickler.tickles.take_departed();
            let is_due = is_tick && scanner.scans.is_due(None, boot_now());
            scanner.start(&tickler, departed, is_due);
        }
    }
    tickler.update_leases();
    // The lists of the last scan remain if this takes too long.
    let _ = timeout(LAST_SCAN_WITHIN, scanner.finish(&mut tickler)).await;
    tickler.stop(ByVip::new()).await;
}

struct Scan {
    departed: BTreeSet<IpAddr>,
    found: Result<ByVip, ListError>,
    cost: Duration,
}

/// Makes one scan at a time. Each has a thread of its own, for which a daemon that stops need not wait.
#[derive(Default)]
struct Scanner {
    running: Option<oneshot::Receiver<Scan>>,
    /// The departed VIPs of a scan whose thread could not start.
    unscanned: BTreeSet<IpAddr>,
    scans: Scans,
    /// Why the last scan failed.
    failure: Option<ListError>,
}

impl Scanner {
    /// Starts a scan if VIPs have `departed`, or if the scan of the served VIPs `is_due`.
    fn start(&mut self, tickler: &Tickler, mut departed: BTreeSet<IpAddr>, is_due: bool) {
        if !self.unscanned.is_empty() {
            departed.extend(self.unscanned.difference(&tickler.tickles.served_vips()));
            self.unscanned.clear();
        }
        // Without their services, the kernel no longer counts the entries of these VIPs.
        if matches!(self.failure, Some(ListError::TooLarge)) {
            departed.clear();
        }
        if !departed.is_empty() || (is_due && tickler.tickles.is_serving()) {
            let dataplane = tickler.state.borrow().config.global.dataplane;
            let served = tickler.tickles.served_vips();
            let (sender, result) = oneshot::channel();
            let unscanned = departed.clone();
            // The thread inherits this one's lowered priority.
            let thread = thread::Builder::new().name("balanced-scan".to_owned());
            match thread.spawn(move || sender.send(scan(dataplane, &served, departed)).is_ok()) {
                Ok(_) => self.running = Some(result),
                Err(error) => {
                    tracing::warn!(%error, "can't start a scan of balanced connections");
                    self.unscanned = unscanned;
                }
            }
        }
    }

    /// The result of the running scan, or `None` at once if none runs. Cancelling this loses nothing.
    async fn result(&mut self) -> Option<Scan> {
        let scan = self.running.as_mut()?.await;
        self.running = None;
        scan.ok()
    }

    fn handle_scan(&mut self, Scan { departed, found, cost }: Scan, tickler: &mut Tickler) {
        let is_empty = found.as_ref().is_ok_and(ByVip::is_empty);
        self.scans.handle_scan(None, is_empty, cost, boot_now());
        match found {
            Ok(mut found) => {
                self.failure = None;
                let stranded = found.extract_if(.., |vip, _| departed.contains(vip)).collect();
                tickler.tickles.handle_stranded(stranded, boot_now());
                tickler.tickles.handle_scan(found);
                tickler.send_changes();
            }
            Err(error) => {
                if self.failure.is_none() {
                    tracing::warn!(
                        "new balanced connections are not listed, so their waiting clients won't \
                         learn of a failover: {error}"
                    );
                }
                self.failure = Some(error);
            }
        }
    }

    /// Waits for the running scan, and then makes a last scan.
    async fn finish(&mut self, tickler: &mut Tickler) {
        self.wait(tickler).await;
        self.start(tickler, tickler.tickles.departed().clone(), true);
        self.wait(tickler).await;
    }

    async fn wait(&mut self, tickler: &mut Tickler) {
        if let Some(scan) = self.result().await {
            self.handle_scan(scan, tickler);
        }
    }
}

fn scan(dataplane: Dataplane, served: &BTreeSet<IpAddr>, departed: BTreeSet<IpAddr>) -> Scan {
    let begun = cpu_time();
    let table = ConnectionTable::of(dataplane);
    let found = table.clients(&(served | &departed), CONNECTIONS_MAX, SCAN_WITHIN).map(by_vip);
    Scan { departed, found, cost: cpu_time().saturating_sub(begun) }
}
