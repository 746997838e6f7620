//! Lists, adds and deletes the BPF filters on a qdisc, for kernels without tcx.
//!
//! aya cannot list filters, and finds an interface only by a name in UTF-8.

use std::io;
use std::os::fd::{AsRawFd, BorrowedFd};

use crate::netlink::{CREATE_NEW, attribute, change, dump, encode, u32_at};

/// The highest priority: an earlier filter that accepts a packet would bypass the fence.
pub(crate) const PRIORITY: u16 = 1;

/// A filter of kind `bpf`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Filter {
    pub(crate) parent: u32,
    pub(crate) priority: u16,
    pub(crate) handle: u32,
    pub(crate) program: u32,
}

pub(crate) const TCMSG: usize = 20;
const RTM_GETTFILTER: u16 = 46;
const RTM_NEWTFILTER: u16 = 44;
pub(crate) const TCA_KIND: u16 = 1;
pub(crate) const TCA_OPTIONS: u16 = 2;
const TCA_CHAIN: u16 = 11;
const TCA_BPF_FD: u16 = 6;
const TCA_BPF_NAME: u16 = 7;
const TCA_BPF_FLAGS: u16 = 8;
const TCA_BPF_ID: u16 = 11;
const TCA_BPF_FLAG_ACT_DIRECT: u32 = 1;
const ETH_P_ALL: u16 = 3;

/// The filters of `parent`, in execution order. Empty if there is no such qdisc.
pub(crate) fn list(ifindex: u32, parent: u32) -> io::Result<Vec<Filter>> {
    let mut filters = Vec::new();
    dump(RTM_GETTFILTER, &request(ifindex, 0, parent), |kind, body| {
        if kind == RTM_NEWTFILTER {
            filters.extend(filter(body, parent)?);
        }
        Ok(())
    })?;
    Ok(filters)
}

/// Adds a filter of [`PRIORITY`], whose program gives the verdict. Fails if `handle` is taken.
pub(crate) fn add(
    ifindex: u32,
    parent: u32,
    handle: u32,
    name: &str,
    program: BorrowedFd<'_>,
) -> io::Result<()> {
    let options = [
        encode(TCA_BPF_FD, &program.as_raw_fd().to_ne_bytes()),
        encode(TCA_BPF_NAME, format!("{name}\0").as_bytes()),
        encode(TCA_BPF_FLAGS, &TCA_BPF_FLAG_ACT_DIRECT.to_ne_bytes()),
    ];
    let body = [
        filter_request(ifindex, handle, parent, PRIORITY),
        encode(TCA_KIND, b"bpf\0"),
        encode(TCA_OPTIONS, &options.concat()),
    ];
    change(RTM_NEWTFILTER, CREATE_NEW, &body.concat())
}

pub(crate) fn delete(ifindex: u32, filter: &Filter) -> io::Result<()> {
    let body = filter_request(ifindex, filter.handle, filter.parent, filter.priority);
    change(libc::RTM_DELTFILTER, 0, &body)
}

/// A [`request`] about one filter for all protocols.
fn filter_request(ifindex: u32, handle: u32, parent: u32, priority: u16) -> Vec<u8> {
    let info = (u32::from(priority) << 16) | u32::from(ETH_P_ALL.to_be());
    [0, ifindex, handle, parent, info].map(u32::to_ne_bytes).concat()
}

/// A `struct tcmsg`: family and padding, interface, handle, parent, info.
pub(crate) fn request(ifindex: u32, handle: u32, parent: u32) -> Vec<u8> {
    [0, ifindex, handle, parent, 0].into_iter().flat_map(u32::to_ne_bytes).collect()
}

/// Parses a bpf filter that has a program. `None` for other kinds and for the head of a chain.
fn filter(body: &[u8], parent: u32) -> io::Result<Option<Filter>> {
    let handle = u32_at(body, 8)?;
    let priority = u16::try_from(u32_at(body, 16)? >> 16).unwrap_or(0);
    let attributes = body.get(TCMSG..).unwrap_or_default();
    if attribute(attributes, TCA_KIND) != Some(b"bpf\0") {
        return Ok(None);
    }
    let options = attribute(attributes, TCA_OPTIONS).unwrap_or_default();
    let Some(program) = attribute(options, TCA_BPF_ID) else { return Ok(None) };
    // Ignore filters outside chain 0, which run only if a filter in chain 0 jumps to them.
    if attribute(attributes, TCA_CHAIN).is_some_and(|chain| chain != [0; 4]) {
        return Ok(None);
    }
    Ok(Some(Filter { parent, priority, handle, program: u32_at(program, 0)? }))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::netlink::{HEADER, NLMSG_DONE, parse};
    use crate::qdiscs::INGRESS;

    fn answer(kind: u16, body: &[u8]) -> Vec<u8> {
        let mut bytes = u32::try_from(body.len() + HEADER).unwrap().to_ne_bytes().to_vec();
        bytes.extend(kind.to_ne_bytes());
        bytes.extend([0; 10]);
        bytes.extend(body);
        bytes
    }

    fn tcmsg(handle: u32, info: u32) -> Vec<u8> {
        [0, 7, handle, INGRESS, info].iter().flat_map(|word| word.to_ne_bytes()).collect()
    }

    fn read(datagram: &[u8]) -> (Vec<Filter>, io::Result<bool>) {
        let mut filters = Vec::new();
        let done = parse(datagram, &mut |_, body| {
            filters.extend(filter(body, INGRESS)?);
            Ok(())
        });
        (filters, done)
    }

    #[test]
    fn a_filter_is_read_and_the_end_is_seen() {
        let mut body = tcmsg(9, 1 << 16 | 3);
        body.extend(encode(TCA_KIND, b"bpf\0"));
        let options = [encode(7, b"name\0"), encode(TCA_BPF_ID, &42u32.to_ne_bytes())].concat();
        body.extend(encode(TCA_OPTIONS | 0x8000, &options));
        let mut other = tcmsg(1, 2 << 16);
        other.extend(encode(TCA_KIND, b"u32\0"));
        let datagram = [
            answer(RTM_NEWTFILTER, &other),
            answer(RTM_NEWTFILTER, &body),
            answer(NLMSG_DONE, &[0; 4]),
        ]
        .concat();

        let (filters, done) = read(&datagram);
        assert!(done.unwrap());
        assert_eq!(filters, [Filter { parent: INGRESS, priority: 1, handle: 9, program: 42 }]);
    }

    #[test]
    fn a_failed_dump_is_an_error() {
        let ended = |code: i32| read(&answer(NLMSG_DONE, &code.to_ne_bytes())).1;
        assert!(ended(0).unwrap());
        assert_eq!(ended(-libc::EBUSY).unwrap_err().raw_os_error(), Some(libc::EBUSY));
    }

    #[test]
    fn a_truncated_reply_yields_no_filter() {
        let mut body = tcmsg(9, 1 << 16);
        body.extend(encode(TCA_KIND, b"bpf\0"));
        body.extend(encode(TCA_OPTIONS, &encode(TCA_BPF_ID, &42u32.to_ne_bytes())));
        let whole = answer(RTM_NEWTFILTER, &body);
        for len in 0..whole.len() {
            let (filters, _) = read(&whole[..len]);
            assert!(filters.is_empty(), "cut at {len}");
        }
    }
}
