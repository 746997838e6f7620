//! Writes records into the kernel's tables, and erases their entries. All calls block for a moment.

use std::io;
use std::time::Duration;

use leasehold_dataplane_core::connection::{Backend, Record, Scope};
use leasehold_ipvs::Synced;

use super::conntrack::Entries;
use super::ipvs::{self, Backup};
use super::persistence;
use crate::netlink::nftables::NftSocket;

/// Opens what it needs at its first use.
#[derive(Debug, Default)]
pub struct Writer {
    conntrack: Option<Entries>,
    nftables: Option<NftSocket>,
    backup: Option<Backup>,
}

impl Writer {
    /// Writes a slice of records, after their services. Returns those that conntrack has refused.
    /// Unless they `are_late`, they displace the entries that have their source ports.
    ///
    /// # Errors
    /// If the kernel can't be reached. Any of the records may be missing then.
    pub fn write(
        &mut self,
        records: &[Record],
        are_late: bool,
        scope: &Scope,
    ) -> io::Result<Vec<(Record, io::Error)>> {
        // Conntrack's entry comes first. Without it, a packet that IPVS knows would get a new source.
        let is_tracked =
            |record: &&Record| scope.place(record).is_some_and(|it| scope.is_tracked(record, it));
        let tracked = Vec::from_iter(records.iter().filter(is_tracked).copied());
        let refused = match tracked.is_empty() {
            true => Vec::new(),
            false => opened(&mut self.conntrack, Entries::open)?.write(
                &tracked,
                are_late,
                scope.is_ipvs(),
            )?,
        };
        match &scope.backend {
            Backend::Nftables(tags) => {
                let templates =
                    Vec::from_iter(records.iter().filter(|it| it.kind.is_template()).copied());
                let socket = opened(&mut self.nftables, NftSocket::open)?;
                // The connections do not depend on them.
                if let Err(error) = persistence::write(socket, &templates, scope, tags) {
                    tracing::warn!(%error, "persistent clients may get another real server");
                }
            }
            Backend::Ipvs { timeouts, .. } => {
                let wanted =
                    records.iter().filter(|record| refused.iter().all(|(it, _)| it != *record));
                let entries = wanted.filter_map(|record| ipvs::entry(record, scope, timeouts));
                self.write_to_ipvs(entries)?;
            }
        }
        Ok(refused)
    }

    /// Writes the conntrack entries of closed connections, which last for the time that is `left`.
    ///
    /// # Errors
    /// If the kernel can't be reached.
    pub fn write_time_waits(
        &mut self,
        records: &[Record],
        left: Duration,
        scope: &Scope,
    ) -> io::Result<()> {
        let entries = opened(&mut self.conntrack, Entries::open)?;
        entries.write_time_waits(records, left, scope.is_ipvs())
    }

    /// Erases the entries of a slice of records.
    ///
    /// # Errors
    /// If the kernel refuses.
    pub fn erase(&mut self, records: &[Record], scope: &Scope) -> io::Result<()> {
        // IPVS deletes conntrack's entry with its own. That of a closed connection can stay in IPVS.
        let (in_ipvs, mut in_conntrack): (Vec<Record>, Vec<Record>) =
            records.iter().partition(|it| scope.is_ipvs() && !it.state.is_closed());
        if !in_ipvs.is_empty() {
            self.write_to_ipvs(in_ipvs.iter().map(ipvs::expiring))?;
        }
        in_conntrack.retain(|it| !it.kind.is_template());
        if !in_conntrack.is_empty() {
            opened(&mut self.conntrack, Entries::open)?.erase(&in_conntrack)?;
        }
        Ok(())
    }

    /// After an error the daemon starts anew, since unread messages would fail every later call.
    fn write_to_ipvs(&mut self, entries: impl Iterator<Item = Synced>) -> io::Result<()> {
        opened(&mut self.backup, Backup::start)?.write(entries).inspect_err(|_| self.rest())
    }

    /// Call this when nothing more is to be written or erased for now.
    pub fn rest(&mut self) {
        self.backup = None;
    }

    /// The netlink port that conntrack's events name if this writer has caused them.
    ///
    /// # Errors
    /// If the socket can't be opened.
    pub fn port(&mut self) -> io::Result<u32> {
        opened(&mut self.conntrack, Entries::open).map(|entries| entries.port)
    }
}

fn opened<T>(kept: &mut Option<T>, open: impl FnOnce() -> io::Result<T>) -> io::Result<&mut T> {
    let value = kept.take().map_or_else(open, Ok)?;
    Ok(kept.insert(value))
}
