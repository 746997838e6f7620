//! The connections thread's work in the kernel: reads its events and its table, and writes entries
//! behind the hold.

use std::net::SocketAddr;
use std::time::Duration;

use leasehold_dataplane::balancer::records::{Event, Events, Writer};
use leasehold_dataplane::balancer::tables::HoldTable;
use leasehold_dataplane::connection::{Record, Scope, hold_table};
use leasehold_dataplane::connections::read_records;
use leasehold_dataplane::fence::boot_now;
use leasehold_model::{BootNanos, Problem};
use leasehold_node_core::host::copies::{Copies, Hold, Writes};
use tokio::sync::{mpsc, watch};

use crate::support::wake;

/// Events are read, and so sent, at most this often. That spares a busy holder most wake-ups and calls.
const BATCH_INTERVAL: Duration = Duration::from_millis(10);

/// The writer keeps what it has opened through a shorter pause.
const RESTS_FOR: Duration = Duration::from_millis(100);

/// The records that a scan passes on at a time.
const SCANNED: usize = 1024;

enum Scanned {
    Records(Vec<Record>),
    End { is_complete: bool },
}

pub(super) struct Kernel {
    events: Events,
    read_at: BootNanos,
    /// Events are waiting, or may be.
    has_events: bool,
    writer: Writer,
    scan: Option<mpsc::Receiver<Scanned>>,
    pub(super) hold: HoldTable,
    loaded_hold: watch::Receiver<u64>,
    /// The first hold that covers all groups which are being written.
    awaited_hold: u64,
    /// Of the running takeover: its start, and the records that were written and refused.
    takeover: Option<(BootNanos, usize, usize)>,
}

impl Kernel {
    pub(super) fn new() -> Self {
        let hold = HoldTable::default();
        Self {
            events: Events::default(),
            read_at: BootNanos::default(),
            has_events: false,
            writer: Writer::default(),
            scan: None,
            loaded_hold: hold.loaded(),
            hold,
            awaited_hold: 0,
            takeover: None,
        }
    }

    /// Begins to listen, before any entry is written and any VIP is bound.
    pub(super) fn listen(&mut self, scope: &Scope, master: Option<SocketAddr>) -> Option<Problem> {
        let error = self.events.listen(scope, master, || self.writer.port()).err()?;
        Some(Problem::new(
            format!("the kernel does not tell of connections: {error}"),
            "load the kernel module nf_conntrack_netlink",
        ))
    }

    /// Waits until there is something to do. Cancelling this loses nothing.
    pub(super) async fn wait(&mut self, copies: &mut Copies) {
        let next_read = self.read_at.after(BATCH_INTERVAL);
        let scanned = async { self.scan.as_mut()?.recv().await };
        tokio::select! {
            biased;
            () = self.events.arrived(), if !self.has_events => self.has_events = true,
            () = wake::at_boot(Some(next_read)), if self.has_events => {}
            Ok(()) = self.loaded_hold.changed() => {}
            Some(scanned) = scanned => match scanned {
                Scanned::Records(records) => copies.handle_scanned(&records, boot_now()),
                Scanned::End { is_complete } => copies.handle_scan_end(is_complete, boot_now()),
            }
        }
    }

    /// Writes a slice of records, or reads the events that are due.
    pub(super) fn work(&mut self, copies: &mut Copies) {
        if copies.is_restoring() {
            self.write(copies);
            self.read(copies);
        } else if self.has_events && boot_now() >= self.read_at.after(BATCH_INTERVAL) {
            self.read(copies);
        }
        self.update_hold(copies);
        if !copies.is_restoring() {
            self.log_takeover();
        }
    }

    /// Does a slice of the work for which no VIP waits.
    pub(super) fn tidy(&mut self, copies: &mut Copies) {
        if !copies.is_learning() {
            (self.events, self.has_events) = (Events::default(), false);
        }
        if !copies.is_restoring() {
            self.write_time_waits(copies);
            self.erase(copies);
        }
        if copies.is_scan_due(boot_now()) && self.read(copies) && copies.take_scan(boot_now()) {
            self.scan = Some(scan());
        }
    }

    /// Handles the waiting events. Returns whether that was all.
    pub(super) fn read(&mut self, copies: &mut Copies) -> bool {
        let now = boot_now();
        let mut count = 0;
        let is_all = self.events.read(|event| {
            count += 1;
            handle(event, copies, now);
        });
        // After an event, more are likely, and the socket is not watched for each of them.
        self.has_events = count > 0 || !is_all;
        if is_all && count > 0 {
            self.read_at = now;
        }
        is_all
    }

    /// Also handles the event that IPVS holds back.
    pub(super) fn read_newest(&mut self, copies: &mut Copies) {
        self.read(copies);
        let scope = copies.scope().clone();
        if let Err(error) =
            self.events.read_newest(&scope, |event| handle(event, copies, boot_now()))
        {
            tracing::warn!(%error, "IPVS has not told of its newest connection");
        }
    }

    fn write(&mut self, copies: &mut Copies) {
        let (_, written, refused) = self.takeover.get_or_insert((boot_now(), 0, 0));
        let Writes { records, are_late } = copies.take_writes(boot_now());
        if records.is_empty() {
            return;
        }
        let (unwritten, why) = match self.writer.write(&records, are_late, copies.scope()) {
            Ok(refusals) => {
                let unwritten = Vec::from_iter(refusals.iter().map(|(record, _)| *record));
                (unwritten, refusals.into_iter().next().map(|(_, why)| why))
            }
            Err(error) => (records.clone(), Some(error)),
        };
        if let (Some(error), 0) = (why, *refused) {
            tracing::warn!(%error, "the kernel refuses copied connections, so their clients are reset");
        }
        (*written, *refused) =
            (*written + records.len() - unwritten.len(), *refused + unwritten.len());
        copies.handle_unwritten(&unwritten, boot_now());
    }

    fn write_time_waits(&mut self, copies: &mut Copies) {
        if let Some((records, left)) = copies.take_time_waits(boot_now())
            && let Err(error) = self.writer.write_time_waits(&records, left, copies.scope())
        {
            tracing::debug!(%error, "cannot write the entries of closed connections");
        }
    }

    fn log_takeover(&mut self) {
        if let Some((begun, written @ 1.., refused)) = self.takeover.take() {
            let took = boot_now().since(begun);
            tracing::info!(written, refused, ?took, "the copied connections are in the kernel");
        }
    }

    fn erase(&mut self, copies: &mut Copies) {
        if copies.is_erasure_due(boot_now()) && self.read(copies) {
            let records = copies.take_erasures(boot_now());
            if !records.is_empty()
                && !copies.scope().is_obstructed
                && let Err(error) = self.writer.erase(&records, copies.scope())
            {
                tracing::debug!(%error, "cannot erase the entries of connections");
            }
        }
        if copies.poll_timeout(boot_now()).is_none_or(|due| due > boot_now().after(RESTS_FOR)) {
            self.writer.rest();
        }
    }

    fn update_hold(&mut self, copies: &mut Copies) {
        if let Some(Hold { targets, drops_more }) = copies.take_hold(boot_now()) {
            let number = self.hold.put(hold_table(&targets, copies.scope().is_ipvs()));
            if drops_more {
                self.awaited_hold = number;
            }
        }
    }

    /// Whether no packet of a copied connection would be refused now.
    pub(super) fn is_ready(&self, copies: &Copies) -> bool {
        !copies.is_restoring()
            || (copies.holds_all() && self.awaited_hold <= *self.loaded_hold.borrow())
    }
}

fn handle(event: Event, copies: &mut Copies, now: BootNanos) {
    match event {
        Event::Changed(record, source) => copies.handle_event(record, source, now),
        Event::Overflow => copies.handle_lost_events(),
    }
}

/// A large table takes a second to read, so each scan has a thread of its own.
fn scan() -> mpsc::Receiver<Scanned> {
    let (sender, receiver) = mpsc::channel(2);
    let results = sender.clone();
    let run = move || {
        let mut records = Vec::new();
        let send = |records| results.blocking_send(Scanned::Records(records)).is_ok();
        let read = read_records(|record| {
            records.push(record);
            records.len() < SCANNED || send(std::mem::take(&mut records))
        });
        send(records);
        let read =
            read.inspect_err(|error| tracing::debug!(%error, "cannot read conntrack's table"));
        let _ = results.blocking_send(Scanned::End { is_complete: read.is_ok() });
    };
    if std::thread::Builder::new().name("conntrack-scan".to_owned()).spawn(run).is_err() {
        let _ = sender.try_send(Scanned::End { is_complete: false });
    }
    receiver
}
