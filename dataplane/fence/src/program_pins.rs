//! Every fence pins its attached programs under their IDs. To open a program by its ID takes
//! `CAP_SYS_ADMIN`, but to open a pin does not, so fences recognise each other without it.

use std::path::{Path, PathBuf};
use std::{fs, io};

use aya::programs::{ProgramInfo, SchedClassifier};

use crate::error::pin_error;
use crate::layout::DIRECTORY;
use crate::{FenceError, pins};

/// Where the pins are, within a layout's directory.
const PROGRAMS: &str = "programs";

pub(crate) fn pin(program: &mut SchedClassifier, layout: &Path) -> Result<(), FenceError> {
    let path = path(program.info().map_err(FenceError::load)?.id(), layout);
    match fs::create_dir_all(layout.join(PROGRAMS))
        .and_then(|()| program.pin(&path).map_err(pin_error))
    {
        Err(source) if source.kind() != io::ErrorKind::AlreadyExists => {
            Err(FenceError::Pin { action: "write", path, source })
        }
        Ok(()) | Err(_) => Ok(()),
    }
}

pub(crate) fn has(id: u32, layout: &Path) -> bool {
    path(id, layout).exists()
}

/// Looks for the program in `layout`, and then among the fences beside its fence.
pub(crate) fn find(id: u32, layout: &Path) -> Option<ProgramInfo> {
    let open = |layout: &Path| ProgramInfo::from_pin(path(id, layout)).ok();
    open(layout).or_else(|| {
        let fences = pins::entries(layout.parent()?.parent()?).ok()?;
        fences.iter().find_map(|fence| open(&fence.join(DIRECTORY)))
    })
}

/// Frees the programs that are not attached any more.
pub(crate) fn retain(layout: &Path, is_attached: impl Fn(u32) -> bool) -> Result<(), FenceError> {
    for path in pins::entries(&layout.join(PROGRAMS))? {
        if !path.file_name().and_then(|name| name.to_str()?.parse().ok()).is_some_and(&is_attached)
        {
            pins::gone(fs::remove_file(&path)).map_err(|source| FenceError::Pin {
                action: "remove",
                path,
                source,
            })?;
        }
    }
    Ok(())
}

fn path(id: u32, layout: &Path) -> PathBuf {
    layout.join(PROGRAMS).join(id.to_string())
}
