//! Waits until the kernel's routes or its nftables rules may have changed.

use std::io;
use std::os::fd::AsFd;
use std::time::Duration;

use netlink_sys::protocols::{NETLINK_NETFILTER, NETLINK_ROUTE};
use netlink_sys::{Socket, SocketAddr};

use crate::sockets::readable;

/// The kernel deletes the IPv4 routes of a link or an address without an event for each.
const ROUTE_GROUPS: libc::c_int = libc::RTMGRP_LINK
    | libc::RTMGRP_IPV4_IFADDR
    | libc::RTMGRP_IPV4_ROUTE
    | libc::RTMGRP_IPV6_IFADDR
    | libc::RTMGRP_IPV6_ROUTE;

/// The changes within this time count as one.
const BURST: Duration = Duration::from_millis(50);
/// The most events that are discarded at a time, so that a flood does not prolong the wait.
const BURST_EVENTS_MAX: usize = 4096;

/// A subscription to events of the calling thread's network namespace.
#[derive(Debug)]
pub struct KernelChanges(Socket);

impl KernelChanges {
    /// # Errors
    /// If the socket can't be opened.
    pub fn of_routes() -> io::Result<Self> {
        Self::open(NETLINK_ROUTE, ROUTE_GROUPS)
    }

    /// # Errors
    /// If the socket can't be opened.
    pub fn of_nftables() -> io::Result<Self> {
        Self::open(NETLINK_NETFILTER, 1 << (libc::NFNLGRP_NFTABLES - 1))
    }

    fn open(protocol: isize, groups: libc::c_int) -> io::Result<Self> {
        let mut socket = Socket::new(protocol)?;
        socket.bind(&SocketAddr::new(0, groups.unsigned_abs()))?;
        Ok(Self(socket))
    }

    /// Blocks until there has been a change since the last call.
    ///
    /// # Errors
    /// If the socket can't be read.
    pub fn wait(&self) -> io::Result<()> {
        self.discard_event(0)?;
        std::thread::sleep(BURST);
        self.discard_events();
        Ok(())
    }

    /// Returns as soon as there has been a change since the last call. Cancelling this loses nothing.
    ///
    /// # Errors
    /// If the runtime can't watch the socket.
    pub async fn changed(&self) -> io::Result<()> {
        readable(self.0.as_fd()).await?;
        self.discard_events();
        Ok(())
    }

    fn discard_events(&self) {
        for _ in 0..BURST_EVENTS_MAX {
            if self.discard_event(libc::MSG_DONTWAIT).is_err() {
                break;
            }
        }
    }

    fn discard_event(&self, flags: libc::c_int) -> io::Result<()> {
        match self.0.recv(&mut &mut [0_u8; 64][..], flags) {
            // Lost events are changes too, and a needless look does no harm.
            Err(error) if matches!(error.raw_os_error(), Some(libc::ENOBUFS | libc::EINTR)) => {
                Ok(())
            }
            other => other.map(drop),
        }
    }
}
