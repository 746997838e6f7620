//! Keeps the [hold](leasehold_dataplane_core::connection::hold_table) in the kernel. A thread of its own
//! runs `nft`, so that entries are written meanwhile.

use std::io;
use std::sync::mpsc;
use std::thread::JoinHandle;

use leasehold_dataplane_core::service::Contents;
use tokio::sync::watch;

use super::own_table::{delete, delete_all_with};
use super::whole_table::WholeTable;
use crate::netlink::nftables::NftSocket;

pub(super) const NAME: &str = "leasehold-hold";

/// The table is removed when this is dropped.
#[derive(Debug, Default)]
pub struct HoldTable {
    /// With a number that grows with each change.
    wanted: watch::Sender<(u64, Contents)>,
    /// The last number whose contents were in the kernel.
    loaded: watch::Sender<u64>,
    thread: Option<(mpsc::SyncSender<()>, JoinHandle<()>)>,
    socket: Option<NftSocket>,
}

impl HoldTable {
    /// Does not wait for `nft`. Returns the number that [`loaded`](Self::loaded) will reach.
    pub fn put(&mut self, contents: Contents) -> u64 {
        let is_changed = self.wanted.send_if_modified(|(number, wanted)| {
            let differs = *wanted != contents;
            (*number, *wanted) = (*number + u64::from(differs), contents);
            differs
        });
        if is_changed {
            // This table drops packets, so it must not outlast its reason while `nft` hangs.
            if self.wanted.borrow().1.is_empty() {
                self.socket = self.socket.take().or_else(|| NftSocket::open().ok());
                self.socket.iter().for_each(|socket| delete_all_with(socket, &[NAME]));
            }
            self.wake();
        }
        self.wanted.borrow().0
    }

    /// Call this after a change of the ruleset. A saved ruleset may have brought the table back.
    pub fn wake(&mut self) {
        if self.thread.is_none() {
            let spawned = self.spawn();
            self.thread = spawned
                .inspect_err(
                    |error| tracing::debug!(%error, "cannot start the thread for the hold"),
                )
                .ok();
        }
        if let Some((sender, _)) = &self.thread {
            // If the channel is full, the thread will wake anyway.
            let _ = sender.try_send(());
        }
    }

    #[must_use]
    pub fn loaded(&self) -> watch::Receiver<u64> {
        self.loaded.subscribe()
    }

    fn spawn(&self) -> io::Result<(mpsc::SyncSender<()>, JoinHandle<()>)> {
        let (sender, requests) = mpsc::sync_channel(1);
        let wanted = self.wanted.subscribe();
        let loaded = self.loaded.clone();
        let run = move || {
            let mut table = WholeTable::new(NAME);
            let mut has_warned = false;
            for () in requests {
                let (number, contents) = wanted.borrow().clone();
                match table.put(&contents) {
                    Ok(()) => drop(loaded.send_replace(number)),
                    Err(_) if has_warned => {}
                    Err(error) => {
                        tracing::warn!(
                            "a takeover waits up to a second for its connections: {error}"
                        );
                        has_warned = true;
                    }
                }
            }
            delete(&[NAME]);
        };
        Ok((sender, std::thread::Builder::new().name("hold".to_owned()).spawn(run)?))
    }
}

impl Drop for HoldTable {
    fn drop(&mut self) {
        if let Some((sender, thread)) = self.thread.take() {
            drop(sender);
            drop(thread.join());
        }
    }
}
