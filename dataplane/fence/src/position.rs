//! Finds the fence's position among the programs on one side of an interface.
//!
//! If another program runs first and accepts a packet, the fence never sees that packet.

use std::cell::LazyCell;
use std::collections::BTreeMap;
use std::fmt;
use std::path::{Path, PathBuf};

use aya::programs::{ProgramInfo, SchedClassifier, TcAttachType, loaded_programs};

use crate::filters::{self, Filter};
use crate::interfaces::Interface;
use crate::qdiscs::{self, Qdiscs};
use crate::{FenceError, Hook, program_pins, sys};

/// The names of all fences' programs, of every release.
const PROGRAM_NAMES: [&str; 4] =
    ["fence_in_ether", "fence_in_raw", "fence_out_ether", "fence_out_raw"];

/// A direction of an interface.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Side {
    Ingress,
    Egress,
}

impl Side {
    pub(crate) const BOTH: [Self; 2] = [Self::Ingress, Self::Egress];

    pub(crate) fn program(self, interface: &Interface) -> &'static str {
        let [in_ether, in_raw, out_ether, out_raw] = PROGRAM_NAMES;
        match (self, interface.ethernet) {
            (Self::Ingress, true) => in_ether,
            (Self::Ingress, false) => in_raw,
            (Self::Egress, true) => out_ether,
            (Self::Egress, false) => out_raw,
        }
    }

    pub(crate) fn attach_type(self) -> TcAttachType {
        match self {
            Self::Ingress => TcAttachType::Ingress,
            Self::Egress => TcAttachType::Egress,
        }
    }
}

impl fmt::Display for Side {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Ingress => "ingress",
            Self::Egress => "egress",
        })
    }
}

/// The properties of a loaded program that are needed to recognise the fence.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Program {
    id: u32,
    name: String,
    /// A hash of the program's instructions.
    pub(crate) tag: u64,
    /// The program uses the inspected fence's maps. It may belong to another release.
    pub(crate) is_own: bool,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Position {
    /// Only other fences run before this fence, if any program does. They never accept a packet
    /// early.
    First,
    /// The named program runs before the fence.
    Behind(String),
    Absent,
}

/// The position of the fence's program among `attached`. `tag` is the hash of its instructions.
pub(crate) fn position(attached: &[Program], tag: u64) -> Position {
    let Some(index) = attached.iter().position(|program| program.is_own && program.tag == tag)
    else {
        return Position::Absent;
    };
    // Programs have no names on some kernels.
    let is_fence =
        |program: &Program| program.tag == tag || PROGRAM_NAMES.contains(&&*program.name);
    match attached[..index].iter().find(|program| !is_fence(program)) {
        None => Position::First,
        Some(Program { id, name, .. }) if name.is_empty() => Position::Behind(format!("id {id}")),
        Some(Program { id, name, .. }) => Position::Behind(format!("{name} (id {id})")),
    }
}

/// A cache for inspecting many interfaces, so that programs and qdiscs are queried only once.
pub(crate) struct Inspection {
    /// The kernel's ID of the fence's deadlines map.
    deadlines: u32,
    /// The directory of the fence's maps.
    layout: PathBuf,
    programs: BTreeMap<u32, Program>,
    qdiscs: Option<BTreeMap<u32, Qdiscs>>,
}

impl Inspection {
    pub(crate) fn new(deadlines: u32, layout: &Path) -> Self {
        Self { deadlines, layout: layout.to_owned(), programs: BTreeMap::new(), qdiscs: None }
    }

    /// The programs of this hook, in the order in which they run.
    pub(crate) fn attached(
        &mut self,
        hook: Hook,
        interface: &Interface,
        side: Side,
    ) -> Result<Vec<Program>, FenceError> {
        match hook {
            Hook::Tcx => {
                let ids = sys::tcx_programs(interface.index, side)
                    .map_err(|error| FenceError::attach(&interface.name, error))?;
                let by_id = || {
                    SchedClassifier::query_tcx(&interface.name, side.attach_type())
                        .map(|(_, infos)| infos)
                        // aya does not find an interface whose name is not UTF-8.
                        .unwrap_or_else(|_| loaded_programs().flatten().collect())
                };
                Ok(self.describe(&ids, by_id))
            }
            Hook::Clsact => {
                let parent = self.qdiscs(interface)?.parent(interface, side);
                let filters = self.filters(interface, parent.as_slice())?;
                Ok(filters.into_iter().map(|(_, program)| program).collect())
            }
        }
    }

    /// The filters with a program, in the order in which they run.
    pub(crate) fn filters(
        &mut self,
        interface: &Interface,
        parents: &[u32],
    ) -> Result<Vec<(Filter, Program)>, FenceError> {
        let mut filters = Vec::new();
        for parent in parents {
            filters.extend(filters::list(interface.index, *parent).map_err(failed(interface))?);
        }
        let ids: Vec<_> = filters.iter().map(|filter| filter.program).collect();
        let programs = self.describe(&ids, || loaded_programs().flatten().collect());
        Ok(filters.into_iter().zip(programs).collect())
    }

    pub(crate) fn has_seen(&self, program: u32) -> bool {
        self.programs.contains_key(&program)
    }

    pub(crate) fn qdiscs(&mut self, interface: &Interface) -> Result<Qdiscs, FenceError> {
        let all = match &mut self.qdiscs {
            Some(all) => all,
            none => none.insert(qdiscs::list().map_err(failed(interface))?),
        };
        Ok(all.get(&interface.index).copied().unwrap_or_default())
    }

    pub(crate) fn reread_qdiscs(&mut self, interface: &Interface) -> Result<Qdiscs, FenceError> {
        self.qdiscs = None;
        self.qdiscs(interface)
    }

    /// `by_id` opens the programs that no fence has pinned. Without `CAP_SYS_ADMIN` it finds none,
    /// and only their IDs are known.
    fn describe(&mut self, ids: &[u32], by_id: impl FnOnce() -> Vec<ProgramInfo>) -> Vec<Program> {
        let opened = LazyCell::new(by_id);
        let inspect = |&id: &u32| {
            let pinned = program_pins::find(id, &self.layout);
            let info = pinned.as_ref().or_else(|| opened.iter().find(|info| info.id() == id));
            let maps = || info.and_then(|info| info.map_ids().ok()?).unwrap_or_default();
            Program {
                id,
                name: String::from_utf8_lossy(info.map_or(&[], ProgramInfo::name)).into_owned(),
                tag: info.map_or(0, ProgramInfo::tag),
                is_own: program_pins::has(id, &self.layout) || maps().contains(&self.deadlines),
            }
        };
        ids.iter().map(|id| self.programs.entry(*id).or_insert_with_key(inspect).clone()).collect()
    }
}

fn failed(interface: &Interface) -> impl Fn(std::io::Error) -> FenceError {
    |source| FenceError::Filters { interface: interface.name.clone(), source }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_program_other_than_a_fence_displaces_the_fence() {
        let program = |id, name: &str, tag, is_own| Program { id, name: name.into(), tag, is_own };
        let own = program(1, "fence_in_ether", 7, true);
        let own_of_an_earlier_release = program(2, "fence_in_ether", 6, true);
        let of_another_node = program(3, "fence_in_ether", 7, false);
        let foreign = program(4, "cil_from_netdev", 9, false);
        let at = |attached: &[&Program]| {
            position(&attached.iter().copied().cloned().collect::<Vec<_>>(), 7)
        };
        assert_eq!(at(&[&own, &foreign]), Position::First);
        assert_eq!(at(&[&of_another_node, &own]), Position::First);
        assert_eq!(
            at(&[&of_another_node, &foreign, &own]),
            Position::Behind("cil_from_netdev (id 4)".to_owned())
        );
        assert_eq!(at(&[&own_of_an_earlier_release, &of_another_node]), Position::Absent);
    }
}
