//! System calls that have no safe wrapper: packet socket options and `bpf`.
#![expect(unsafe_code, reason = "the lab's dependencies do not wrap these calls")]

use std::io;
use std::os::fd::{AsRawFd, BorrowedFd, FromRawFd, OwnedFd, RawFd};

use nix::libc;

/// An option of a packet socket.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum PacketOption {
    /// Each frame is preceded by the kernel's checksum and segmentation offload header.
    VirtualHeader,
    /// The socket does not receive the interface's outgoing frames.
    IgnoreOutgoing,
}

/// Turns an option on.
pub(crate) fn turn_on(socket: BorrowedFd<'_>, option: PacketOption) -> io::Result<()> {
    let name = match option {
        PacketOption::VirtualHeader => libc::PACKET_VNET_HDR,
        PacketOption::IgnoreOutgoing => libc::PACKET_IGNORE_OUTGOING,
    };
    let on: libc::c_int = 1;
    let size = size_of::<libc::c_int>() as libc::socklen_t;
    // SAFETY: the descriptor is open as long as it is borrowed; the kernel reads `size` bytes of
    // `on`, which outlives the call, and keeps no pointer to it.
    let done = unsafe {
        libc::setsockopt(socket.as_raw_fd(), libc::SOL_PACKET, name, (&raw const on).cast(), size)
    };
    if done == 0 { Ok(()) } else { Err(io::Error::last_os_error()) }
}

/// Makes a packet socket receive `ethertype` on the interface with this index, or on all for 0.
pub(crate) fn start_receiving(
    socket: BorrowedFd<'_>,
    interface: usize,
    ethertype: u16,
) -> io::Result<()> {
    let address = libc::sockaddr_ll {
        sll_family: libc::AF_PACKET as u16,
        sll_protocol: ethertype.to_be(),
        sll_ifindex: interface as libc::c_int,
        sll_hatype: 0,
        sll_pkttype: 0,
        sll_halen: 0,
        sll_addr: [0; 8],
    };
    let size = size_of_val(&address) as libc::socklen_t;
    // SAFETY: the descriptor is open as long as it is borrowed; the kernel reads `size` bytes of
    // `address`, which outlives the call, and keeps no pointer to it.
    let done = unsafe { libc::bind(socket.as_raw_fd(), (&raw const address).cast(), size) };
    if done == 0 { Ok(()) } else { Err(io::Error::last_os_error()) }
}

/// Where a tcx program runs; the numbers are those of `enum bpf_attach_type`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum TcxSide {
    Ingress = 46,
    Egress = 47,
}

/// `struct bpf_insn`, with both registers 0.
#[repr(C)]
struct Instruction {
    code: u8,
    registers_and_offset: [u8; 3],
    immediate: i32,
}

/// The head of `union bpf_attr` for `BPF_PROG_LOAD`.
#[repr(C)]
struct ProgramLoad {
    program_type: u32,
    instruction_count: u32,
    instructions: u64,
    license: u64,
}

/// The head of `union bpf_attr` for `BPF_LINK_CREATE`.
#[repr(C)]
struct LinkCreate {
    program: RawFd,
    interface: u32,
    attach_type: u32,
    flags: u32,
}

/// Loads a program that returns `TCX_PASS`.
pub(crate) fn load_accepting_program() -> io::Result<OwnedFd> {
    const PROG_LOAD: libc::c_int = 5;
    const SCHED_CLS: u32 = 3;
    const SET_RESULT: u8 = 0xb7;
    const EXIT: u8 = 0x95;
    let instructions = [SET_RESULT, EXIT].map(|code| Instruction {
        code,
        registers_and_offset: [0; 3],
        immediate: 0,
    });
    let attributes = ProgramLoad {
        program_type: SCHED_CLS,
        instruction_count: instructions.len() as u32,
        instructions: instructions.as_ptr() as u64,
        license: c"Apache-2.0".as_ptr() as u64,
    };
    // SAFETY: the attributes have the layout for this command, and their pointers outlive the call.
    unsafe { bpf(PROG_LOAD, &attributes) }
}

/// Attaches `program` ahead of all others, for as long as the returned link is open.
pub(crate) fn attach_first(
    program: BorrowedFd<'_>,
    interface: u32,
    side: TcxSide,
) -> io::Result<OwnedFd> {
    const LINK_CREATE: libc::c_int = 28;
    const BEFORE: u32 = 8;
    let program = program.as_raw_fd();
    let attributes = LinkCreate { program, interface, attach_type: side as u32, flags: BEFORE };
    // SAFETY: the attributes have the layout for this command, and contain no pointers.
    unsafe { bpf(LINK_CREATE, &attributes) }
}

/// # Safety
/// `command` must return a descriptor and only read `attributes`, whose pointers must be valid.
unsafe fn bpf<T>(command: libc::c_int, attributes: &T) -> io::Result<OwnedFd> {
    let pointer = std::ptr::from_ref(attributes);
    // SAFETY: the kernel reads only `size_of::<T>()` bytes, and treats the rest of `bpf_attr` as
    // zero.
    let result = unsafe { libc::syscall(libc::SYS_bpf, command, pointer, size_of::<T>()) };
    if result < 0 {
        return Err(io::Error::last_os_error());
    }
    // SAFETY: the descriptor is new, and nothing else owns it.
    Ok(unsafe { OwnedFd::from_raw_fd(result as RawFd) })
}
