//! Attaches the programs to interfaces: by tcx if the kernel has it, else by clsact filters.
//!
//! Both kinds of attachment outlive the process: a tcx link is pinned, and a filter is held by the
//! qdisc. A new program is always attached before the old program is detached, so the interface is
//! never unfenced. The overlap is harmless, because both programs use the same maps and drop the
//! same packets.

use std::collections::{BTreeMap, BTreeSet};
use std::os::fd::AsFd;
use std::path::{Path, PathBuf};
use std::{fs, io};

use aya::Ebpf;
use aya::programs::{ProgramError, SchedClassifier};

use crate::filters::{self, Filter, PRIORITY};
use crate::interfaces::{self, Interface};
use crate::layout::{DEADLINES, LINKS};
use crate::position::{Inspection, Position, Side, position};
use crate::qdiscs::{self, OWN_ROOT};
use crate::{FenceError, maps, pins, program_pins, sys};

/// Cilium and others replace the filter with this handle, or add it in first place if there is
/// none. So [`SPACER`], which does nothing, has this handle and runs after the fence.
const COMMON_HANDLE: u32 = 1;
const SPACER: &str = "fence_spacer";
/// The handles of the fences' own filters start here.
const OWN_HANDLES: u32 = 0x4c48_0000;

/// How the fence is attached to an interface.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Hook {
    /// `BPF_LINK_TYPE_TCX`, Linux 6.6 and later, and some vendors' earlier kernels.
    Tcx,
    /// A `bpf` filter on the clsact qdisc.
    Clsact,
}

impl Hook {
    /// The best hook that this kernel supports.
    #[must_use]
    pub fn of_kernel() -> Self {
        const LOOPBACK: u32 = 1;
        if sys::tcx_programs(LOOPBACK, Side::Ingress).is_ok() { Self::Tcx } else { Self::Clsact }
    }
}

/// The loaded programs and how they are attached.
#[derive(Debug)]
pub(crate) struct Programs {
    object: Ebpf,
    /// The hash of each program's instructions, by its name.
    tags: BTreeMap<String, u64>,
    hook: Hook,
    layout: PathBuf,
    links: PathBuf,
    /// The kernel's ID of the deadlines map: a program that uses this map belongs to our fence.
    deadlines: u32,
}

impl Programs {
    pub(crate) fn load(mut object: Ebpf, hook: Hook, directory: &Path) -> Result<Self, FenceError> {
        let tags = load_programs(&mut object)?;
        let deadlines = maps::id(&directory.join(DEADLINES))?;
        Ok(Self {
            object,
            tags,
            hook,
            layout: directory.to_owned(),
            links: directory.join(LINKS),
            deadlines,
        })
    }

    pub(crate) fn inspection(&self) -> Inspection {
        Inspection::new(self.deadlines, &self.layout)
    }

    /// Finds the position of this version's program among the programs on one side of `interface`.
    pub(crate) fn position(
        &self,
        inspection: &mut Inspection,
        interface: &Interface,
        side: Side,
    ) -> Result<Position, FenceError> {
        // An unpinned link would vanish when its process exits, so it counts as absent.
        if self.hook == Hook::Tcx && !self.pin(interface, side).exists() {
            return Ok(Position::Absent);
        }
        let attached = inspection.attached(self.hook, interface, side)?;
        Ok(position(&attached, self.tags[side.program(interface)]))
    }

    /// Attaches the fence before all other programs, and then removes the fence's old attachment.
    pub(crate) fn attach_first(
        &mut self,
        inspection: &mut Inspection,
        interface: &Interface,
        side: Side,
    ) -> Result<(), FenceError> {
        match self.hook {
            Hook::Tcx => {
                self.attach_tcx(interface, side)?;
                // Earlier releases used clsact on any kernel before 6.6.
                detach_filters(interface, &own_filters(inspection, interface, side)?)
            }
            Hook::Clsact => self.attach_clsact(inspection, interface, side),
        }
    }

    /// Frees the programs that an inspection of all interfaces has not found.
    pub(crate) fn unpin_detached(&self, inspection: &Inspection) -> Result<(), FenceError> {
        program_pins::retain(&self.layout, |program| inspection.has_seen(program))
    }

    /// Frees the links of interfaces that were deleted, or moved to another network namespace.
    pub(crate) fn unpin_gone(&self, listed: &[Interface]) -> Result<(), FenceError> {
        let listed: BTreeSet<u32> = listed.iter().map(|interface| interface.index).collect();
        for pin in pins::entries(&self.links)? {
            let name = pin.file_name().and_then(|name| name.to_str());
            let index = name.and_then(|name| name.split_once('_')?.0.parse().ok());
            if index.is_some_and(|index| !listed.contains(&index) && interfaces::is_gone(index)) {
                let removed = pins::gone(fs::remove_file(&pin));
                removed.map_err(|source| FenceError::Pin {
                    action: "remove",
                    path: pin,
                    source,
                })?;
            }
        }
        Ok(())
    }

    fn attach_tcx(&mut self, interface: &Interface, side: Side) -> Result<(), FenceError> {
        let pin = self.pin(interface, side);
        let next = pin.with_file_name(format!("{}_next", interface.index));

        let program = program_mut(&mut self.object, side.program(interface));
        let attach = |program: &mut SchedClassifier| -> Result<_, ProgramError> {
            let link = sys::tcx_attach(program.fd()?.as_fd(), interface.index, side);
            link.map_err(|errno| ProgramError::IOError(errno.into()))
        };
        let link = match attach(program) {
            // tcx cannot attach a program twice, or move it. Detaching first would leave a gap in
            // the fence, so load a second copy of the program.
            Err(ProgramError::IOError(error)) if error.raw_os_error() == Some(libc::EEXIST) => {
                program.unload().and_then(|()| program.load()).and_then(|()| attach(program))
            }
            // An earlier attempt unloaded the program, and then failed to load it again.
            Err(ProgramError::NotLoaded) => program.load().and_then(|()| attach(program)),
            link => link,
        };
        let link = link.map_err(|error| FenceError::attach(&interface.name, error))?;
        program_pins::pin(program, &self.layout)?;

        // Pin under a temporary name and then rename, so that the old link is detached only when
        // the new link replaces it. An old link may exist if it ran behind another program, or if
        // it belongs to an older version or a deleted interface.
        let moved = fs::create_dir_all(&self.links)
            .and_then(|()| pins::gone(fs::remove_file(&next)))
            .and_then(|()| sys::pin(link.as_fd(), &next).map_err(io::Error::from))
            .and_then(|()| fs::rename(&next, &pin));
        moved.map_err(|source| FenceError::Pin { action: "write", path: pin, source })
    }

    fn attach_clsact(
        &mut self,
        inspection: &mut Inspection,
        interface: &Interface,
        side: Side,
    ) -> Result<(), FenceError> {
        let parent = prepare_qdisc(inspection, interface, side)?;
        let present = inspection.filters(interface, &[parent])?;
        let at = |handle| {
            let mut filters = present.iter();
            filters.find(|(filter, _)| (filter.priority, filter.handle) == (PRIORITY, handle))
        };
        let mut older = own_filters(inspection, interface, side)?;
        let mut needs_spacer = false;
        match at(COMMON_HANDLE) {
            // The fence works without a spacer, and another program may just have taken its place.
            None => drop(self.add_filter(SPACER, interface, parent, COMMON_HANDLE)),
            Some((spacer, program)) if program.tag == self.tags[SPACER] => {
                older.retain(|filter| filter != spacer);
            }
            // The filter of an earlier release can go only after this one is attached.
            Some((_, program)) => needs_spacer = program.is_own,
        }
        let mut handle = OWN_HANDLES | (self.deadlines & 0x7fff) << 1;
        while at(handle).is_some() {
            handle += 1;
        }
        match self.add_filter(side.program(interface), interface, parent, handle) {
            Err(FenceError::Attach { .. }) if inspection.qdiscs(interface)?.has_ingress => {
                return Err(no_room(interface, "the kernel refuses a BPF filter of priority 1"));
            }
            added => added?,
        }
        detach_filters(interface, &older)?;
        let is_common = |filter: &Filter| filter.handle == COMMON_HANDLE;
        if needs_spacer && !own_filters(inspection, interface, side)?.iter().any(is_common) {
            return self.attach_clsact(inspection, interface, side);
        }
        Ok(())
    }

    /// Of the filters of one priority, the newest runs first.
    fn add_filter(
        &mut self,
        name: &str,
        interface: &Interface,
        parent: u32,
        handle: u32,
    ) -> Result<(), FenceError> {
        let program = program_mut(&mut self.object, name);
        program_pins::pin(program, &self.layout)?;
        let program = program.fd().map_err(FenceError::load)?.as_fd();
        filters::add(interface.index, parent, handle, name, program)
            .map_err(|error| FenceError::attach(&interface.name, error))
    }

    fn pin(&self, interface: &Interface, side: Side) -> PathBuf {
        let side = match side {
            Side::Ingress => "in",
            Side::Egress => "out",
        };
        self.links.join(format!("{}_{side}", interface.index))
    }
}

/// Loads all programs into the kernel, and returns their tags.
pub(crate) fn load_programs(object: &mut Ebpf) -> Result<BTreeMap<String, u64>, FenceError> {
    let mut tags = BTreeMap::new();
    for (name, program) in object.programs_mut() {
        let program: &mut SchedClassifier = program.try_into().map_err(FenceError::load)?;
        program.load().map_err(FenceError::load)?;
        tags.insert(name.to_owned(), program.info().map_err(FenceError::load)?.tag());
    }
    Ok(tags)
}

/// Adds the qdisc that this side lacks, and returns the parent for its filter.
fn prepare_qdisc(
    inspection: &mut Inspection,
    interface: &Interface,
    side: Side,
) -> Result<u32, FenceError> {
    if let Err(error) = qdiscs::add_clsact(interface.index)
        && error.raw_os_error() != Some(libc::EEXIST)
    {
        return Err(FenceError::attach(&interface.name, error));
    }
    let present = inspection.reread_qdiscs(interface)?;
    if let Some(parent) = present.parent(interface, side) {
        return Ok(parent);
    }
    if !present.has_ingress {
        return Err(FenceError::attach(&interface.name, "its qdisc was deleted meanwhile"));
    }
    // A network card would lose its parallel queues.
    if !interface.is_guest_port {
        return Err(no_room(interface, "it is no guest's port"));
    }
    match qdiscs::add_root(interface.index) {
        Ok(()) => Ok(OWN_ROOT),
        Err(error) if error.raw_os_error() == Some(libc::EEXIST) => {
            Err(no_room(interface, "its root qdisc can let packets pass unfiltered"))
        }
        Err(error) => Err(no_room(interface, &format!("an htb qdisc can't be added ({error})"))),
    }
}

fn no_room(interface: &Interface, reason: &str) -> FenceError {
    FenceError::IngressQdisc { interface: interface.name.clone(), reason: reason.to_owned() }
}

fn program_mut<'a>(object: &'a mut Ebpf, name: &str) -> &'a mut SchedClassifier {
    object
        .program_mut(name)
        .and_then(|program| program.try_into().ok())
        .expect("`load` has loaded this program")
}

/// Detaches the programs that use the maps in `directory`. Affects only this network namespace.
pub(crate) fn detach_layout(directory: &Path) -> Result<(), FenceError> {
    pins::remove(&directory.join(LINKS))?;
    // Without the deadlines map, no filter can be identified as ours.
    let Ok(deadlines) = maps::id(&directory.join(DEADLINES)) else { return Ok(()) };
    let mut inspection = Inspection::new(deadlines, directory);
    for interface in interfaces::list()? {
        for side in Side::BOTH {
            detach_filters(&interface, &own_filters(&mut inspection, &interface, side)?)?;
        }
    }
    Ok(())
}

/// Whether any interface of this network namespace has a program that uses the maps in `directory`,
/// the directory of one layout.
pub(crate) fn is_attached(directory: &Path) -> Result<bool, FenceError> {
    let Ok(deadlines) = maps::id(&directory.join(DEADLINES)) else { return Ok(false) };
    let mut inspection = Inspection::new(deadlines, directory);
    let mut hooks = vec![Hook::of_kernel(), Hook::Clsact];
    hooks.dedup();
    for interface in interfaces::list()? {
        for (hook, side) in hooks.iter().flat_map(|hook| Side::BOTH.map(|side| (*hook, side))) {
            match inspection.attached(hook, &interface, side) {
                Ok(attached) if attached.iter().any(|program| program.is_own) => return Ok(true),
                Err(error) if !interfaces::is_gone(interface.index) => return Err(error),
                Ok(_) | Err(_) => {}
            }
        }
    }
    Ok(false)
}

fn own_filters(
    inspection: &mut Inspection,
    interface: &Interface,
    side: Side,
) -> Result<Vec<Filter>, FenceError> {
    let parents = inspection.qdiscs(interface)?.all_parents(side);
    let filters = inspection.filters(interface, &parents)?.into_iter();
    Ok(filters.filter(|(_, program)| program.is_own).map(|(filter, _)| filter).collect())
}

fn detach_filters(interface: &Interface, filters: &[Filter]) -> Result<(), FenceError> {
    for filter in filters {
        // The filter or its qdisc may be gone already. One that stays only fences twice.
        drop(filters::delete(interface.index, filter));
    }
    let failed = |error| FenceError::attach(&interface.name, error);
    if filters.iter().any(|filter| filter.parent == OWN_ROOT)
        && filters::list(interface.index, OWN_ROOT).map_err(failed)?.is_empty()
    {
        qdiscs::delete_root(interface.index).map_err(failed)?;
    }
    Ok(())
}
