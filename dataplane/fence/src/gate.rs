//! Access to the maps of a loaded fence: opening and closing slots, and reading drop counters.
//!
//! A gate loads and attaches nothing. So the guard can close a fence whose owner is dead, and one
//! thread can write the leases' deadlines while another thread manages interfaces. Each user opens
//! its own gate; gates share only the kernel's maps.

use std::collections::BTreeMap;
use std::fmt;
use std::os::fd::AsFd;
use std::path::Path;

use aya::maps::{HashMap, IterableMap, Map, MapData, MapError, PerCpuArray};

use crate::index::Index;
use crate::layout::{self, DEADLINES, DROPS, Key, VIPS, Vip};
use crate::maps::{self, reading, writing};
use crate::{FenceError, sys};

/// A lease's number in the fence. A slot is never reused for another lease.
pub type FenceSlot = u32;

/// A handle on the maps of one fence.
pub struct Gate {
    vips: HashMap<MapData, Key, u32>,
    deadlines: HashMap<MapData, u32, u64>,
    drops: PerCpuArray<MapData, u64>,
    /// `None` in the fence of an earlier release, which has no index.
    index: Option<Index>,
}

/// How many packets the fence has dropped since it was loaded, by direction and protocol.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Drops {
    pub ingress: DropsOf,
    pub egress: DropsOf,
}

/// One direction of [`Drops`].
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct DropsOf {
    pub arp: u64,
    pub ipv4: u64,
    pub ipv6: u64,
    pub neighbour_discovery: u64,
}

impl fmt::Debug for Gate {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Gate").field("vips", &self.vips).finish_non_exhaustive()
    }
}

impl Gate {
    /// Opens the maps of the fence pinned in `pin_dir`.
    ///
    /// # Errors
    /// If there is no fence, or the pinned maps do not belong to a fence.
    pub fn adopt(pin_dir: &Path) -> Result<Self, FenceError> {
        let directory = pin_dir.join(layout::DIRECTORY);
        Ok(Self {
            vips: maps::adopt(&directory, VIPS)?,
            deadlines: maps::adopt(&directory, DEADLINES)?,
            drops: maps::adopt(&directory, DROPS)?,
            index: maps::optional(Index::adopt(&directory))?,
        })
    }

    /// Lets the slot's traffic pass before `deadline_ns` of `CLOCK_BOOTTIME`, and not after.
    ///
    /// # Errors
    /// If the kernel refuses the write. The slot then keeps its previous deadline.
    pub fn open_until(&mut self, slot: FenceSlot, deadline_ns: u64) -> Result<(), FenceError> {
        self.deadlines.insert(slot, deadline_ns, 0).map_err(writing(DEADLINES))
    }

    /// [`open_until`](Self::open_until) for many slots, in one system call.
    ///
    /// # Errors
    /// If the kernel refuses a write. The later slots then keep their previous deadlines.
    pub fn open_each(&mut self, deadlines_ns: &[(FenceSlot, u64)]) -> Result<(), FenceError> {
        // A vendor's kernel may lack batches. Single writes also give the error of a failed batch.
        sys::update_batch(self.deadlines.map().fd().as_fd(), deadlines_ns).or_else(|_| {
            deadlines_ns.iter().try_for_each(|(slot, deadline)| self.open_until(*slot, *deadline))
        })
    }

    /// Stops the slot's traffic now.
    ///
    /// # Errors
    /// If the kernel refuses the write.
    pub fn close(&mut self, slot: FenceSlot) -> Result<(), FenceError> {
        maps::remove(&mut self.deadlines, DEADLINES, &slot)
    }

    /// Stops the traffic of every VIP in the fence now.
    ///
    /// # Errors
    /// If the kernel refuses a write. The other slots are still closed.
    pub fn close_all(&mut self) -> Result<(), FenceError> {
        close_every_slot(&mut self.deadlines)
    }

    /// The slot's deadline. `None` if the slot has no deadline, which means that it is closed.
    ///
    /// # Errors
    /// If the kernel refuses the read.
    pub fn deadline(&self, slot: FenceSlot) -> Result<Option<u64>, FenceError> {
        match self.deadlines.get(&slot, 0) {
            Ok(deadline) => Ok(Some(deadline)),
            Err(MapError::KeyNotFound) => Ok(None),
            Err(source) => Err(reading(DEADLINES)(source)),
        }
    }

    /// The VIPs in the fence, and the slot of each.
    ///
    /// # Errors
    /// If the kernel refuses the read.
    pub fn vips(&self) -> Result<BTreeMap<Vip, FenceSlot>, FenceError> {
        self.vips
            .iter()
            .map(|entry| entry.map(|(key, slot)| (layout::vip(key), slot)))
            .collect::<Result<_, _>>()
            .map_err(reading(VIPS))
    }

    /// The slot of one VIP, if it is in the fence.
    ///
    /// # Errors
    /// If the kernel refuses the read.
    pub fn slot_of(&self, vip: Vip) -> Result<Option<FenceSlot>, FenceError> {
        match self.vips.get(&layout::key(vip), 0) {
            Err(MapError::KeyNotFound) => Ok(None),
            found => found.map(Some).map_err(reading(VIPS)),
        }
    }

    /// Makes the fence's VIPs exactly `wanted`, touching only what differs.
    ///
    /// A newly added VIP is blocked unless its slot is open. A removed VIP is no longer fenced:
    /// unbind it first.
    ///
    /// # Errors
    /// If there are more than [`MAX_VIPS`](crate::MAX_VIPS) VIPs, or the kernel refuses a write.
    pub fn set_vips(&mut self, wanted: &BTreeMap<Vip, FenceSlot>) -> Result<(), FenceError> {
        if wanted.len() > layout::MAX_VIPS {
            return Err(FenceError::TooManyVips { wanted: wanted.len() });
        }
        let actual = self.vips()?;
        let keyed = |vips: &BTreeMap<Vip, FenceSlot>| {
            vips.iter().map(|(vip, slot)| (layout::key(*vip), *slot)).collect()
        };
        maps::reconcile(&mut self.vips, VIPS, &keyed(&actual), &keyed(wanted))?;
        self.index.iter_mut().try_for_each(|index| index.update(&actual, wanted))
    }

    pub(crate) fn has_vips(&self) -> bool {
        self.vips.keys().next().is_some_and(|key| key.is_ok())
    }

    pub(crate) fn rebuild_index(&mut self) -> Result<(), FenceError> {
        let vips = self.vips()?;
        self.index.iter_mut().try_for_each(|index| index.rebuild(&vips))
    }

    /// The number of packets that the fence has dropped so far.
    ///
    /// # Errors
    /// If the kernel refuses the read.
    pub fn drops(&self) -> Result<Drops, FenceError> {
        let count = |index: u32| {
            let per_cpu = self.drops.get(&index, 0).map_err(reading(DROPS))?;
            Ok::<u64, FenceError>(per_cpu.iter().sum())
        };
        let of = |first: u32| {
            Ok::<DropsOf, FenceError>(DropsOf {
                arp: count(first)?,
                ipv4: count(first + 1)?,
                ipv6: count(first + 2)?,
                neighbour_discovery: count(first + 3)?,
            })
        };
        Ok(Drops { ingress: of(0)?, egress: of(4)? })
    }
}

/// Closes the fence of another layout. The `deadlines` map is of the same type in all layouts.
pub(crate) fn close_other_layout(directory: &Path) -> Result<(), FenceError> {
    let path = directory.join(DEADLINES);
    let mut deadlines = Map::from_map_data(maps::from_pin(&path)?)
        .and_then(HashMap::try_from)
        .map_err(|error| FenceError::Foreign { path, reason: error.to_string() })?;
    close_every_slot(&mut deadlines)
}

fn close_every_slot(deadlines: &mut HashMap<MapData, u32, u64>) -> Result<(), FenceError> {
    // Collect the keys first: iterating a BPF hash restarts when the current key is deleted.
    let slots: Vec<u32> = deadlines.keys().collect::<Result<_, _>>().map_err(reading(DEADLINES))?;
    let mut outcome = Ok(());
    for slot in slots {
        outcome = maps::remove(deadlines, DEADLINES, &slot).and(outcome);
    }
    outcome
}
