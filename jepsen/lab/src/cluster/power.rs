//! Simulates a power failure of one member: its kernel state and unsynced writes are lost.

use super::Cluster;
use crate::disk::Unsynced;
use crate::files::remove_directory;
use crate::{End, LabError, Result, Signal};

impl Cluster {
    /// Kills all of a member's processes at once, and drops or tears the member's unsynced writes.
    /// First waits briefly for a sync to start, so that the crash interrupts that sync. The
    /// member's addresses and fence remain, as if the kernel kept running. Returns the number of
    /// unsynced bytes.
    pub fn crash_disk(&self, index: usize, unsynced: Unsynced) -> Result<usize> {
        let node = &self.nodes[index];
        let none = || LabError::Argument("the member has no disk; set `Plan::disk`".to_owned());
        let disk = node.disk().ok_or_else(none)?;
        // If no sync starts in time, cut the power anyway.
        let caught = disk.catch_a_sync();
        let daemon = self.daemon(index)?;
        daemon.signal_tree(Signal::SIGKILL);
        let unsynced_bytes = disk.cut(unsynced)?;
        drop(caught);
        daemon.kill_tree()?;
        Ok(unsynced_bytes)
    }

    /// Like `crash_disk`, followed by `switch_off`.
    pub fn power_off(&mut self, index: usize, unsynced: Unsynced) -> Result<usize> {
        let unsynced_bytes = self.crash_disk(index, unsynced)?;
        self.switch_off(index).map(|()| unsynced_bytes)
    }

    /// Kills what is left of a member's processes, takes its link down, and removes its VIPs, open
    /// flows, fence and files in `/run`. Its disk loses nothing.
    pub fn switch_off(&mut self, index: usize) -> Result<()> {
        if let Ok(daemon) = self.daemon(index) {
            daemon.kill_tree()?;
        }
        let host = &self.nodes[index].host;
        remove_directory(&host.file("/run/leasehold"))?;
        self.lan.link_down(host, End::Host)?;
        // Remove the VIPs. Only VIPs have a lifetime, so the addresses that the lab assigned stay.
        host.ip("addr flush dynamic")?;
        if let Some(pair) = &self.pair {
            pair.switch_off(&self.nodes[index])?;
        }
        self.forget_flows(index)?;
        // Removing the fence is safe here: no VIP is bound, no flow is open, and the link is down.
        // An empty host has no fence.
        self.pin_dir(index).map_or(Ok(()), |pins| remove_directory(&pins))
    }

    /// Brings the member's link up again; does not start its daemon.
    pub fn power_on(&self, index: usize) -> Result<()> {
        self.lan.link_up(&self.nodes[index].host, End::Host)
    }
}
