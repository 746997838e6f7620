//! Makes the kernel drop the conntrack events that would change no record. Those are three of the seven
//! that a TCP connection makes.

use socket2::SockFilter;

use crate::connections::conntrack::{CLOSE, CLOSE_WAIT, LAST_ACK, SYN_SENT, TIME_WAIT, number};
use crate::sockets::socket_filter::{ACCEPT, DROP, half_at, unless, word_at};

/// Offsets in a message. Its header is in host order, but is loaded as big-endian.
const KIND: u32 = 4;
const SENDER: u32 = 12;
const ATTRIBUTES: u32 = 20;

/// The register A finds the attribute whose kind is in X, and then has its offset or 0.
const FIND: SockFilter = word_at((libc::SKF_AD_OFF + libc::SKF_AD_NLATTR) as u32);
const FIND_NESTED: SockFilter = word_at((libc::SKF_AD_OFF + libc::SKF_AD_NLATTR_NEST) as u32);

const fn instruction(code: u32, value: u32) -> SockFilter {
    SockFilter::new(code as u16, 0, 0, value)
}

/// It also drops the events that the netlink port `own` has caused.
pub(super) fn program(own: u32) -> Vec<SockFilter> {
    let mut program = vec![word_at(SENDER), unless(own.to_be(), 1), DROP];
    program.push(instruction(libc::BPF_LD | libc::BPF_IMM, ATTRIBUTES));
    let path = [
        (number::PROTOCOL_INFO, FIND),
        (number::TCP, FIND_NESTED),
        (number::TCP_STATE, FIND_NESTED),
    ];
    for (kind, find) in path {
        let wanted = instruction(libc::BPF_LDX | libc::BPF_IMM, kind.into());
        program.extend([wanted, find, unless(0, 1), ACCEPT]);
    }
    program.push(instruction(libc::BPF_MISC | libc::BPF_TAX, 0));
    let unless_any = |states: &[u8]| {
        let state = instruction(libc::BPF_LD | libc::BPF_B | libc::BPF_IND, 4);
        let drops = states.iter().flat_map(|it| [unless((*it).into(), 1), DROP]);
        Vec::from_iter([state].into_iter().chain(drops).chain([ACCEPT]))
    };
    // The entry of a closed connection goes long after its record.
    let deleted = unless_any(&[SYN_SENT, TIME_WAIT, CLOSE]);
    let is_deleted = unless((number::DELETE as u16).to_be().into(), deleted.len() as u8);
    program.extend([half_at(KIND), is_deleted].into_iter().chain(deleted));
    program.extend(unless_any(&[SYN_SENT, CLOSE_WAIT, LAST_ACK]));
    program
}
