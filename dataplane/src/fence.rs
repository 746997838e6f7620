//! Wraps the fence crate in the daemon's types: groups and instants instead of slots and numbers.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::time::Duration;

use leasehold_fence as raw;
pub use leasehold_fence::{Attached, Displaced, Drops, DropsOf, FenceError, Hook, VipInterface};
use leasehold_model::{BootNanos, GroupId, Zoned, zone_of};

/// The current `CLOCK_BOOTTIME`, the clock of all deadlines.
#[must_use]
pub fn boot_now() -> BootNanos {
    BootNanos(raw::boot_now_ns())
}

/// A handle on a fence's maps, to open and close groups and read counters. See [`raw::Gate`].
#[derive(Debug)]
pub struct Gate(raw::Gate);

/// A fence that this process manages. See [`raw::Fence`].
#[derive(Debug)]
pub struct Fence(raw::Fence);

impl Gate {
    /// Opens the maps of the fence pinned in `pin_dir`; loads and attaches nothing.
    ///
    /// # Errors
    /// If there is no fence, or the pinned maps do not belong to a fence.
    pub fn adopt(pin_dir: &Path) -> Result<Self, FenceError> {
        raw::Gate::adopt(pin_dir).map(Self)
    }

    /// Lets each group's traffic pass before its deadline, and not after. Takes one system call.
    ///
    /// # Errors
    /// If the kernel refuses a write. That group's previous deadline then stays.
    pub fn open_each(
        &mut self,
        deadlines: impl IntoIterator<Item = (GroupId, BootNanos)>,
    ) -> Result<(), FenceError> {
        let deadlines = deadlines.into_iter().map(|(group, until)| (group.0, until.0));
        self.0.open_each(&Vec::from_iter(deadlines))
    }

    /// Stops the group's traffic now.
    ///
    /// # Errors
    /// If the kernel refuses the write.
    pub fn close(&mut self, group: GroupId) -> Result<(), FenceError> {
        self.0.close(group.0)
    }

    /// Stops all traffic of all VIPs now.
    ///
    /// # Errors
    /// If the kernel refuses a write. The other groups are still closed.
    pub fn close_all(&mut self) -> Result<(), FenceError> {
        self.0.close_all()
    }

    /// The group's deadline. `None` if the group has no deadline, and so is closed.
    ///
    /// # Errors
    /// If the kernel refuses the read.
    pub fn deadline(&self, group: GroupId) -> Result<Option<BootNanos>, FenceError> {
        Ok(self.0.deadline(group.0)?.map(BootNanos))
    }

    /// Replaces the set of fenced VIPs with `wanted`.
    ///
    /// # Errors
    /// If there are too many VIPs, or the kernel refuses a write.
    pub fn set_vips(&mut self, wanted: &BTreeMap<Zoned, GroupId>) -> Result<(), FenceError> {
        self.0.set_vips(&wanted.iter().map(|(vip, group)| (raw_vip(*vip), group.0)).collect())
    }

    /// The fenced VIPs, each with its group.
    ///
    /// # Errors
    /// If the kernel refuses the read.
    pub fn vips(&self) -> Result<BTreeMap<Zoned, GroupId>, FenceError> {
        let vips = self.0.vips()?.into_iter();
        Ok(vips.map(|((address, zone), slot)| (Zoned { address, zone }, GroupId(slot))).collect())
    }

    /// The group of `vip`, or `None` if the VIP is not fenced.
    ///
    /// # Errors
    /// If the kernel refuses the read.
    pub fn group_of(&self, vip: Zoned) -> Result<Option<GroupId>, FenceError> {
        Ok(self.0.slot_of(raw_vip(vip))?.map(GroupId))
    }

    /// Packets dropped since the fence was loaded.
    ///
    /// # Errors
    /// If the kernel refuses the read.
    pub fn drops(&self) -> Result<Drops, FenceError> {
        self.0.drops()
    }
}

impl Fence {
    /// Adopts the fence pinned in `pin_dir`, or loads one and pins it there. See
    /// [`raw::Fence::open`].
    ///
    /// # Errors
    /// If BPF is unavailable, or the pinned maps do not belong to a fence.
    pub fn open(pin_dir: &Path) -> Result<Self, FenceError> {
        raw::Fence::open(pin_dir, zone_of).map(Self)
    }

    /// See [`raw::Fence::try_loading`].
    ///
    /// # Errors
    /// If BPF is unavailable.
    pub fn try_loading(parent: &Path) -> Result<(), FenceError> {
        raw::Fence::try_loading(parent)
    }

    /// A handle on this fence's maps, for the thread that owns the leases.
    ///
    /// # Errors
    /// If the fence's pins have been removed.
    pub fn gate(&self) -> Result<Gate, FenceError> {
        self.0.gate().map(Gate)
    }

    /// Makes the fence the first program on every interface but the loopback.
    ///
    /// # Errors
    /// If the kernel refuses. The other interfaces are still tried.
    pub fn attach_all(&mut self) -> Result<Attached, FenceError> {
        self.0.attach_all()
    }

    /// See [`raw::Fence::attach_within`].
    pub(crate) fn attach_within(
        &mut self,
        budget: Duration,
        covers_all: bool,
    ) -> Result<Attached, FenceError> {
        self.0.attach_within(budget, covers_all)
    }

    /// Queries the kernel for the interfaces that the fence does not cover in both directions.
    ///
    /// # Errors
    /// If the kernel cannot be queried.
    pub fn unguarded(&self) -> Result<Vec<String>, FenceError> {
        self.0.unguarded()
    }

    /// See [`raw::Fence::mark_erased_within`].
    #[must_use]
    pub fn mark_erased_within(&self, period: Duration) -> Option<u32> {
        self.0.mark_erased_within(period)
    }

    /// See [`raw::Transit::set`].
    pub(crate) fn set_transit(
        &mut self,
        vips: impl Iterator<Item = (Zoned, VipInterface)>,
    ) -> Result<(), FenceError> {
        self.0.transit.set(vips.map(|(vip, interface)| (raw_vip(vip), interface)))
    }

    /// See [`raw::Transit::add`].
    pub(crate) fn add_transit(
        &mut self,
        vips: impl Iterator<Item = (Zoned, VipInterface)>,
    ) -> Result<(), FenceError> {
        self.0.transit.add(vips.map(|(vip, interface)| (raw_vip(vip), interface)))
    }

    /// See [`raw::Transit::end`].
    pub(crate) fn end_transit(
        &mut self,
        vips: impl Iterator<Item = Zoned>,
    ) -> Result<(), FenceError> {
        self.0.transit.end(vips.map(raw_vip))
    }

    /// Marks the fence as belonging to a stopped daemon. The fence stays attached and closed. If
    /// another program on this machine then binds and announces a transit VIP (see
    /// [`raw::Transit`]), the fence releases that VIP.
    ///
    /// # Errors
    /// If there is no fence, or the kernel refuses the write.
    pub fn mark_stopped(pin_dir: &Path) -> Result<(), FenceError> {
        raw::Transit::adopt(pin_dir)?.set_stopped(true)
    }

    /// Stopped nodes may have left fences in this network namespace. Removes from those fences
    /// every VIP that the fence in `pin_dir` also has. A stopped fence with no VIPs left is
    /// removed.
    ///
    /// # Errors
    /// If the kernel refuses.
    pub fn replace_stopped(pin_dir: &Path) -> Result<(), FenceError> {
        for other in raw::Fence::stopped_beside(pin_dir)? {
            let own = raw::Gate::adopt(pin_dir)?.vips()?;
            let mut gate = raw::Gate::adopt(&other)?;
            let mut left = gate.vips()?;
            let before = left.len();
            left.retain(|vip, _| !own.contains_key(vip));
            if left.is_empty() {
                raw::Fence::remove(&other)?;
            } else if left.len() < before {
                gate.set_vips(&left)?;
            }
        }
        Ok(())
    }

    /// The fences of other nodes that could block our VIPs, since a packet must pass every fence. A
    /// fence is listed if it is attached in this network namespace and contains a VIP for which
    /// `ours` is true. Fences of stopped nodes are left out: see
    /// [`replace_stopped`](Self::replace_stopped).
    ///
    /// # Errors
    /// If the kernel cannot be queried.
    pub fn obstructing(
        pin_dir: &Path,
        ours: impl Fn(&Zoned) -> bool,
    ) -> Result<Vec<(PathBuf, Vec<Zoned>)>, FenceError> {
        let mut found = Vec::new();
        for other in raw::Fence::others_beside(pin_dir)? {
            // Skip a fence of another layout, whose VIPs cannot be read.
            let Ok(gate) = raw::Gate::adopt(&other) else { continue };
            let theirs = gate.vips()?.into_keys().map(|(address, zone)| Zoned { address, zone });
            let guarded: Vec<_> = theirs.filter(&ours).collect();
            if !guarded.is_empty() {
                found.push((other, guarded));
            }
        }
        Ok(found)
    }

    /// The fences that are pinned below `parent` and attached in this network namespace. `parent`
    /// has one directory per node.
    ///
    /// # Errors
    /// If the kernel cannot be queried.
    pub fn all_below(parent: &Path) -> Result<Vec<PathBuf>, FenceError> {
        raw::Fence::all_below(parent)
    }

    /// Detaches the fence pinned in `pin_dir` from this network namespace, and unpins it.
    ///
    /// # Errors
    /// If the kernel refuses. An absent fence is not an error.
    pub fn remove(pin_dir: &Path) -> Result<(), FenceError> {
        raw::Fence::remove(pin_dir)
    }
}

fn raw_vip(vip: Zoned) -> raw::Vip {
    (vip.address, vip.zone)
}
