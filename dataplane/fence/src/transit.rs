//! What the fence does for VIPs that are not bound on this machine.
//!
//! The programs cannot ask the kernel whether an address is local, so a map lists the VIPs that are
//! not bound here: the transit VIPs. A packet to a transit VIP can only be forwarded, so the fence
//! lets the packet in.
//!
//! After the daemon has stopped, this machine claims a transit VIP on a link only if another
//! program has bound the VIP. The VIP is then removed from the fence at once.

use std::collections::BTreeMap;
use std::fmt;
use std::path::Path;

use aya::maps::{Array, HashMap, MapData};

use crate::FenceError;
use crate::layout::{self, DEADLINES, Key, SETTINGS, Settings, TRANSIT, TransitValue, Vip};
use crate::maps::{self, reading, writing};

/// How many different tags fences can have: see `bpf/rules.h`.
const TAGS: u32 = 62;

/// Marks a cache entry whose value in the map is unknown. It differs from every real value.
const UNKNOWN: TransitValue = [u32::MAX; 2];

/// The interface that a VIP belongs on.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct VipInterface {
    /// The interface's index, or 0 if it does not exist.
    pub interface: u32,
    /// Drop packets to the closed VIP that arrive on this interface, instead of forwarding them.
    pub drops_packets: bool,
}

/// A handle on the VIPs that are not bound here. Only one handle on a fence may write at a time.
pub struct Transit {
    vips: HashMap<MapData, Key, TransitValue>,
    /// A cached copy of `vips`.
    known: BTreeMap<Key, TransitValue>,
    settings: Array<MapData, Settings>,
    tag: u32,
}

impl fmt::Debug for Transit {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Transit").field("tag", &self.tag).finish_non_exhaustive()
    }
}

impl Transit {
    /// Opens the maps of the fence pinned in `pin_dir`.
    ///
    /// # Errors
    /// If there is no fence, or the fence is from an earlier release.
    pub fn adopt(pin_dir: &Path) -> Result<Self, FenceError> {
        let directory = pin_dir.join(layout::DIRECTORY);
        let vips: HashMap<_, Key, TransitValue> = maps::adopt(&directory, TRANSIT)?;
        Ok(Self {
            known: vips.iter().collect::<Result<_, _>>().map_err(reading(TRANSIT))?,
            vips,
            settings: maps::adopt(&directory, SETTINGS)?,
            tag: maps::id(&directory.join(DEADLINES))? % TAGS + 1,
        })
    }

    /// Sets the transit VIPs to exactly `vips`. Packets to a transit VIP may be forwarded even
    /// while the VIP is closed. These VIPs must not be bound.
    ///
    /// # Errors
    /// If the kernel refuses a write.
    pub fn set(
        &mut self,
        vips: impl IntoIterator<Item = (Vip, VipInterface)>,
    ) -> Result<(), FenceError> {
        let wanted: BTreeMap<Key, TransitValue> = vips.into_iter().map(entry).collect();
        let written = maps::reconcile(&mut self.vips, TRANSIT, &self.known, &wanted);
        match written {
            Ok(()) => self.known = wanted,
            // The write may have added any of the wanted VIPs, so cache them all for `end` to
            // remove.
            Err(_) => self.known.extend(wanted.into_keys().map(|key| (key, UNKNOWN))),
        }
        written
    }

    /// Like [`set`](Self::set), but the other transit VIPs stay.
    ///
    /// # Errors
    /// If the kernel refuses a write.
    pub fn add(
        &mut self,
        vips: impl IntoIterator<Item = (Vip, VipInterface)>,
    ) -> Result<(), FenceError> {
        for (key, value) in vips.into_iter().map(entry) {
            self.vips.insert(key, value, 0).map_err(writing(TRANSIT))?;
            self.known.insert(key, value);
        }
        Ok(())
    }

    /// Ends transit for these VIPs: if closed, they get no packets. Call it before binding them.
    ///
    /// # Errors
    /// If the kernel refuses a write.
    pub fn end(&mut self, vips: impl IntoIterator<Item = Vip>) -> Result<(), FenceError> {
        for key in vips.into_iter().map(layout::key) {
            if self.known.contains_key(&key) {
                maps::remove(&mut self.vips, TRANSIT, &key)?;
                self.known.remove(&key);
            }
        }
        Ok(())
    }

    /// Records whether the fence's owner has stopped. While the owner is stopped, a [transit
    /// VIP](Self::set) is removed from the fence when this machine announces the VIP, or replies
    /// for the VIP on the VIP's interface.
    ///
    /// # Errors
    /// If the kernel refuses the write.
    pub fn set_stopped(&mut self, is_stopped: bool) -> Result<(), FenceError> {
        self.settings.set(0, [self.tag, is_stopped.into()], 0).map_err(writing(SETTINGS))
    }
}

fn entry((vip, target): (Vip, VipInterface)) -> (Key, TransitValue) {
    (layout::key(vip), [target.interface, target.drops_packets.into()])
}

/// Whether the owner of the fence in `pin_dir` has stopped cleanly. False if that can't be read.
pub(crate) fn is_stopped(pin_dir: &Path) -> bool {
    let settings = maps::adopt::<Array<_, Settings>>(&pin_dir.join(layout::DIRECTORY), SETTINGS);
    settings.is_ok_and(|settings| settings.get(&0, 0).is_ok_and(|[_, is_stopped]| is_stopped != 0))
}
