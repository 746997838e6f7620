//! Lists the interfaces of this thread's network namespace for the fence.

use std::ffi::CStr;

use nix::errno::Errno;
use nix::net::if_::if_indextoname;

use crate::FenceError;
use crate::netlink::{attribute, dump, u16_at, u32_at};

/// The size of `struct ifinfomsg`, which has the link type at 2, the index at 4 and the flags at 8.
const IFINFOMSG: usize = 16;

/// `ARPHRD_ETHER`: frames begin with an Ethernet header.
const ETHERNET: u16 = libc::ARPHRD_ETHER;

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Interface {
    pub(crate) name: String,
    pub(crate) index: u32,
    pub(crate) ethernet: bool,
}

/// Every interface but the loopback. `getifaddrs` would also read every address.
pub(crate) fn list() -> Result<Vec<Interface>, FenceError> {
    let mut interfaces = Vec::new();
    let listed = dump(libc::RTM_GETLINK, &[0; IFINFOMSG], |kind, body| {
        let name = body.get(IFINFOMSG..).and_then(|rest| attribute(rest, libc::IFLA_IFNAME));
        if let Some(name) = name.and_then(|name| CStr::from_bytes_until_nul(name).ok())
            && kind == libc::RTM_NEWLINK
            && u32_at(body, 8)?.cast_signed() & libc::IFF_LOOPBACK == 0
        {
            let (index, ethernet) = (u32_at(body, 4)?, u16_at(body, 2)? == ETHERNET);
            interfaces.push(Interface {
                name: name.to_string_lossy().into_owned(),
                index,
                ethernet,
            });
        }
        Ok(())
    });
    listed.map_err(|error| FenceError::Interfaces(error.try_into().unwrap_or(Errno::EIO)))?;
    Ok(interfaces)
}

/// Whether no interface has this index. Absence from [`list`] is no proof, because a listing may
/// miss an interface while other interfaces are added or removed.
pub(crate) fn is_gone(index: u32) -> bool {
    match if_indextoname(index) {
        Ok(name) => name.is_empty(),
        Err(error) => matches!(error, Errno::ENXIO | Errno::ENODEV),
    }
}
