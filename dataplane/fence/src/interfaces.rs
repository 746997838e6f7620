//! Lists the interfaces of this thread's network namespace for the fence.

use std::ffi::CStr;
use std::{fs, io};

use nix::errno::Errno;
use nix::net::if_::if_indextoname;

use crate::FenceError;
use crate::netlink::{attribute, dump, u16_at, u32_at};

/// The size of `struct ifinfomsg`, which has the link type at 2, the index at 4 and the flags at 8.
const IFINFOMSG: usize = 16;

/// `ARPHRD_ETHER`: frames begin with an Ethernet header.
const ETHERNET: u16 = libc::ARPHRD_ETHER;

/// `IFLA_BR_NF_CALL_IPTABLES` and `IFLA_BR_NF_CALL_IP6TABLES`.
const BRIDGE_CALLS_FIREWALL: [u16; 2] = [36, 37];

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Interface {
    /// U+FFFD stands for what is not UTF-8, so give the kernel the index instead.
    pub(crate) name: String,
    pub(crate) index: u32,
    pub(crate) ethernet: bool,
    /// A veth, tap or tun device.
    pub(crate) is_guest_port: bool,
    /// It is a port of a bridge whose own options hand no frames to the IP firewall.
    is_on_plain_bridge: bool,
}

impl Interface {
    /// Whether this is a guest's port that this machine's packets reach through a bridge device,
    /// which has its own fence. With `br_netfilter`, frames are also translated between ports.
    pub(crate) fn is_guest_behind_bridge(&self) -> bool {
        let is_off = |tables| {
            fs::read(format!("/proc/sys/net/bridge/bridge-nf-call-{tables}"))
                .map_or_else(|error| error.kind() == io::ErrorKind::NotFound, |set| set == b"0\n")
        };
        self.is_guest_port && self.is_on_plain_bridge && is_off("iptables") && is_off("ip6tables")
    }
}

fn is_plain_bridge(link_info: &[u8]) -> bool {
    let options = attribute(link_info, libc::IFLA_INFO_DATA).unwrap_or_default();
    let is_off = |option| attribute(options, option).is_none_or(|value| value == [0]);
    attribute(link_info, libc::IFLA_INFO_KIND) == Some(b"bridge\0")
        && BRIDGE_CALLS_FIREWALL.into_iter().all(is_off)
}

/// Every interface but the loopback. `getifaddrs` would also read every address.
pub(crate) fn list() -> Result<Vec<Interface>, FenceError> {
    let mut interfaces = Vec::new();
    let mut masters = Vec::new();
    let mut plain_bridges = Vec::new();
    let listed = dump(libc::RTM_GETLINK, &[0; IFINFOMSG], |kind, body| {
        let get = |wanted| attribute(body.get(IFINFOMSG..)?, wanted);
        let name = get(libc::IFLA_IFNAME);
        if let Some(name) = name.and_then(|name| CStr::from_bytes_until_nul(name).ok())
            && kind == libc::RTM_NEWLINK
            && u32_at(body, 8)?.cast_signed() & libc::IFF_LOOPBACK == 0
        {
            let index = u32_at(body, 4)?;
            let ethernet = u16_at(body, 2)? == ETHERNET;
            let info = get(libc::IFLA_LINKINFO).unwrap_or_default();
            let driver = attribute(info, libc::IFLA_INFO_KIND);
            plain_bridges.extend(is_plain_bridge(info).then_some(index));
            masters.push(get(libc::IFLA_MASTER).and_then(|master| u32_at(master, 0).ok()));
            interfaces.push(Interface {
                name: name.to_string_lossy().into_owned(),
                index,
                ethernet,
                is_guest_port: matches!(driver, Some(b"veth\0" | b"tun\0")),
                is_on_plain_bridge: false,
            });
        }
        Ok(())
    });
    listed.map_err(|error| FenceError::Interfaces(error.try_into().unwrap_or(Errno::EIO)))?;
    for (interface, master) in interfaces.iter_mut().zip(masters) {
        interface.is_on_plain_bridge = master.is_some_and(|index| plain_bridges.contains(&index));
    }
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
