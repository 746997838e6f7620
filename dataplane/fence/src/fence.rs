//! The life cycle of a fence: load or adopt it, attach it to the interfaces, keep it attached.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use aya::EbpfLoader;

use crate::attach::{Hook, Programs};
use crate::gate::{self, Gate, Slot};
use crate::layout::{self, SHAPES, Vip};
use crate::zones::{ZoneOf, Zones};
use crate::{FenceError, attach, clock, interfaces, pins};

/// A fence that this process looks after.
///
/// Dropping it detaches nothing: the fence must outlive the process.
#[derive(Debug)]
pub struct Fence {
    /// The maps: VIPs, deadlines, drop counters.
    pub gate: Gate,
    pin_dir: PathBuf,
    programs: Programs,
    zones: Zones,
    /// Fences of other layouts. They are closed, and stay attached until this one has its VIPs.
    predecessors: Vec<PathBuf>,
}

impl Fence {
    /// Adopts the fence pinned in `pin_dir`, or loads one and pins it there.
    ///
    /// Deadlines that an earlier process wrote are kept. Another version's fence with different
    /// maps is closed now, and removed by the first [`set_vips`](Self::set_vips).
    ///
    /// A link-local address such as `fe80::1` may exist on several links. `zone_of` maps an
    /// interface name to the zone number of such a [`Vip`] on that interface.
    ///
    /// # Errors
    /// If BPF is unavailable, or the pins are not those of a fence.
    pub fn open(pin_dir: &Path, zone_of: ZoneOf) -> Result<Self, FenceError> {
        Self::open_with(pin_dir, zone_of, Hook::of_kernel())
    }

    /// [`open`](Self::open), with the kind of hook chosen by the caller.
    ///
    /// # Errors
    /// As for [`open`](Self::open).
    pub fn open_with(pin_dir: &Path, zone_of: ZoneOf, hook: Hook) -> Result<Self, FenceError> {
        clock::check()?;
        pins::prepare(pin_dir)?;
        let predecessors = pins::other_layouts(pin_dir)?;
        for other in &predecessors {
            gate::close_other_layout(other)?;
        }
        let directory = pin_dir.join(layout::DIRECTORY);
        match gate::adopt_maps(&directory) {
            // Maps may be missing if a process was killed while pinning them.
            Ok(_) | Err((true, _)) => {}
            Err((false, error)) => return Err(error),
        }
        let mut loader = EbpfLoader::new();
        for shape in &SHAPES {
            loader.map_pin_path(shape.name, directory.join(shape.name));
        }
        let object = loader.load(layout::OBJECT).map_err(FenceError::load)?;
        let gate = Gate::adopt(pin_dir)?;
        let programs = Programs::load(object, hook, &directory)?;
        let zones = Zones::open(&directory, zone_of)?;
        Ok(Self { gate, pin_dir: pin_dir.to_path_buf(), programs, zones, predecessors })
    }

    /// Another handle on this fence's maps.
    ///
    /// # Errors
    /// Where the pins have been removed.
    pub fn gate(&self) -> Result<Gate, FenceError> {
        Gate::adopt(&self.pin_dir)
    }

    /// Attaches the fence to every interface that lacks it, except the loopback.
    ///
    /// Returns the names of those interfaces. Call it again when an interface appears.
    ///
    /// # Errors
    /// Where the kernel refuses; the other interfaces have been tried all the same.
    pub fn attach_all(&mut self) -> Result<Vec<String>, FenceError> {
        let mut seen_to = Vec::new();
        let mut outcome = Ok(());
        let all = interfaces::list()?;
        // Set the zones first: a link-local VIP is looked up by its zone.
        self.zones.set(&all)?;
        for interface in all {
            match self.programs.attach(&interface) {
                Ok(true) => seen_to.push(interface.name),
                Ok(false) => {}
                // An interface that went away meanwhile needs no fence.
                Err(_) if !interfaces::list()?.contains(&interface) => {}
                Err(error) => outcome = Err(error),
            }
        }
        outcome.map(|()| seen_to)
    }

    /// The interfaces, other than the loopback, that the fence does not guard on both sides.
    ///
    /// Queries the kernel each time: someone may have run `tc qdisc del`.
    ///
    /// # Errors
    /// Where the kernel does not say.
    pub fn unguarded(&self) -> Result<Vec<String>, FenceError> {
        let mut unguarded = Vec::new();
        for interface in interfaces::list()? {
            match self.programs.guards(&interface) {
                Ok(true) => {}
                Ok(false) => unguarded.push(interface.name),
                Err(_) if !interfaces::list()?.contains(&interface) => {}
                Err(error) => return Err(error),
            }
        }
        Ok(unguarded)
    }

    /// Makes the fence's VIPs exactly `wanted`; see [`Gate::set_vips`].
    ///
    /// # Errors
    /// As there, or where the fence of another version can't be removed.
    pub fn set_vips(&mut self, wanted: &BTreeMap<Vip, Slot>) -> Result<(), FenceError> {
        self.gate.set_vips(wanted)?;
        // Now that this fence has the VIPs, an older one guards nothing that it doesn't.
        while let Some(other) = self.predecessors.last() {
            attach::detach_layout(other)?;
            pins::remove(other)?;
            self.predecessors.pop();
        }
        Ok(())
    }

    /// The other fences attached in this network namespace: those of other nodes, running or not.
    /// They are looked for in the sibling directories of `pin_dir`.
    ///
    /// # Errors
    /// Where the kernel does not say.
    pub fn others_beside(pin_dir: &Path) -> Result<Vec<PathBuf>, FenceError> {
        let mut others = pins::entries(pin_dir.parent().unwrap_or(pin_dir))?;
        others.retain(|other| other != pin_dir);
        hung(others)
    }

    /// The fences pinned in directories below `parent` that are attached in this network namespace.
    ///
    /// # Errors
    /// Where the kernel does not say.
    pub fn all_below(parent: &Path) -> Result<Vec<PathBuf>, FenceError> {
        hung(pins::entries(parent)?)
    }

    /// Takes the fence pinned in `pin_dir` down, in this network namespace: detached and unpinned.
    ///
    /// # Errors
    /// If the kernel refuses. An absent fence is not an error.
    pub fn remove(pin_dir: &Path) -> Result<(), FenceError> {
        for directory in pins::entries(pin_dir)? {
            attach::detach_layout(&directory)?;
        }
        pins::remove(pin_dir)
    }
}

/// The fences in `pinned` that are attached in this network namespace.
fn hung(pinned: Vec<PathBuf>) -> Result<Vec<PathBuf>, FenceError> {
    let mut here = Vec::new();
    for one in pinned {
        for layout in pins::entries(&one)? {
            if attach::is_hung(&layout)? {
                here.push(one);
                break;
            }
        }
    }
    Ok(here)
}
