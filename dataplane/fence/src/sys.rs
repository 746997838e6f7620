//! The calls of `bpf` that aya lacks.
#![expect(unsafe_code, reason = "no safe crate makes these calls alone")]

use std::os::fd::{AsRawFd, BorrowedFd, FromRawFd, OwnedFd};
use std::path::Path;

use nix::NixPath;
use nix::errno::Errno;

use crate::Side;

const BPF_OBJ_PIN: libc::c_int = 6;
const BPF_PROG_QUERY: libc::c_int = 16;
const BPF_MAP_UPDATE_BATCH: libc::c_int = 26;
const BPF_LINK_CREATE: libc::c_int = 28;
/// Without a program to precede, this means before all.
const BPF_F_BEFORE: u32 = 1 << 3;
const BPF_TCX_INGRESS: u32 = 46;
const BPF_TCX_EGRESS: u32 = 47;
/// `BPF_MPROG_MAX`.
const MAX_PROGRAMS: u32 = 64;

/// The member `query` of `union bpf_attr`.
#[repr(C)]
#[derive(Default)]
struct Query {
    interface: u32,
    attach_type: u32,
    flags: [u32; 2],
    program_ids: u64,
    count: u32,
    /// The kernel writes a revision at the end.
    unused: [u32; 9],
}

/// The member `batch` of `union bpf_attr`.
#[repr(C)]
#[derive(Default)]
struct Batch {
    cursors: [u64; 2],
    keys: u64,
    values: u64,
    count: u32,
    map: u32,
    flags: [u64; 2],
}

/// The start of the member `link_create` of `union bpf_attr`.
#[repr(C)]
struct NewLink {
    program: u32,
    interface: u32,
    attach_type: u32,
    flags: u32,
}

/// The start of the member of `union bpf_attr` for pins.
#[repr(C)]
struct NewPin {
    path: u64,
    object: u32,
    flags: u32,
}

/// Whether `bpf` fails even before the kernel looks at the command.
pub(crate) fn is_blocked() -> bool {
    // SAFETY: the command does not exist, and has no attributes to read or write.
    let result = unsafe { libc::syscall(libc::SYS_bpf, libc::c_int::MAX, 0_usize, 0_usize) };
    matches!(Errno::result(result), Err(Errno::EPERM | Errno::ENOSYS))
}

/// Writes entries to `map`, which must map a `u32` to a `u64`. Some may be written despite an error.
pub(crate) fn update_batch(map: BorrowedFd<'_>, entries: &[(u32, u64)]) -> nix::Result<()> {
    let (keys, values): (Vec<u32>, Vec<u64>) = entries.iter().copied().unzip();
    let mut batch = Batch {
        keys: keys.as_ptr() as u64,
        values: values.as_ptr() as u64,
        count: entries.len().try_into().map_err(|_| Errno::E2BIG)?,
        map: map.as_raw_fd().cast_unsigned(),
        ..Batch::default()
    };
    // SAFETY: the kernel only reads the two lists, and writes only into `batch`. All outlive the call.
    let result = unsafe {
        libc::syscall(libc::SYS_bpf, BPF_MAP_UPDATE_BATCH, &raw mut batch, size_of::<Batch>())
    };
    Errno::result(result).map(drop)
}

/// The IDs of the programs on a tcx hook, in the order in which they run. Fails with `EINVAL` on a
/// kernel without tcx. aya's call also opens each program, which takes `CAP_SYS_ADMIN`.
pub(crate) fn tcx_programs(interface: u32, side: Side) -> nix::Result<Vec<u32>> {
    let attach_type = tcx_hook(side);
    let mut ids = vec![0_u32; MAX_PROGRAMS as usize];
    let program_ids = ids.as_mut_ptr() as u64;
    let mut query =
        Query { interface, attach_type, program_ids, count: MAX_PROGRAMS, ..Query::default() };
    // SAFETY: the kernel writes only into `query`, and at most `count` items into `ids`. Both outlive
    // the call.
    Errno::result(unsafe {
        libc::syscall(libc::SYS_bpf, BPF_PROG_QUERY, &raw mut query, size_of::<Query>())
    })?;
    ids.truncate(query.count as usize);
    Ok(ids)
}

/// Attaches `program` first on a tcx hook, and returns the link. aya's call takes a name in UTF-8.
pub(crate) fn tcx_attach(
    program: BorrowedFd<'_>,
    interface: u32,
    side: Side,
) -> nix::Result<OwnedFd> {
    let program = program.as_raw_fd().cast_unsigned();
    let new = NewLink { program, interface, attach_type: tcx_hook(side), flags: BPF_F_BEFORE };
    // SAFETY: the kernel only reads `new`, which outlives the call.
    let result = unsafe {
        libc::syscall(libc::SYS_bpf, BPF_LINK_CREATE, &raw const new, size_of::<NewLink>())
    };
    let link = Errno::result(result)?.try_into().map_err(|_| Errno::EBADF)?;
    // SAFETY: the descriptor is new, so it has no other owner.
    Ok(unsafe { OwnedFd::from_raw_fd(link) })
}

pub(crate) fn pin(link: BorrowedFd<'_>, path: &Path) -> nix::Result<()> {
    path.with_nix_path(|path| {
        let object = link.as_raw_fd().cast_unsigned();
        let new = NewPin { path: path.as_ptr() as u64, object, flags: 0 };
        // SAFETY: the kernel only reads `new` and the path. Both outlive the call.
        let result = unsafe {
            libc::syscall(libc::SYS_bpf, BPF_OBJ_PIN, &raw const new, size_of::<NewPin>())
        };
        Errno::result(result).map(drop)
    })?
}

fn tcx_hook(side: Side) -> u32 {
    match side {
        Side::Ingress => BPF_TCX_INGRESS,
        Side::Egress => BPF_TCX_EGRESS,
    }
}
