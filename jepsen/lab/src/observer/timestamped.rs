//! A socket with kernel timestamps, so arrival times are exact even if packets are read late.

use std::io::{self, IoSliceMut};
use std::net::IpAddr;
use std::os::fd::{AsFd, AsRawFd, OwnedFd};

use nix::errno::Errno;
use nix::sys::socket::sockopt::{RcvBuf, RcvBufForce, ReceiveTimestampns, RxqOvfl};
use nix::sys::socket::{ControlMessageOwned, MsgFlags, SockaddrStorage, recvmsg, setsockopt};
use nix::time::ClockId;
use socket2::{Domain, Socket, Type};

use crate::sys::start_receiving;
use crate::wait::clock_ns;
use crate::{LabError, Result, now_ns};

/// Large enough for several seconds of replies, in case the thread is delayed.
const RECEIVE_BUFFER: usize = 8 << 20;

/// The read buffer's size. The observer needs no data beyond this offset in a packet.
const PACKET_MAX: usize = 256;

#[derive(Debug)]
pub(super) struct TimestampedSocket {
    pub(super) socket: OwnedFd,
    pub(super) frames_lost: u64,
}

/// A packet with its source address and arrival time.
#[derive(Debug)]
pub(super) struct Arrival<'a> {
    pub(super) packet: &'a [u8],
    pub(super) from: Option<IpAddr>,
    pub(super) received_ns: u64,
}

impl TimestampedSocket {
    pub(super) fn new(socket: OwnedFd) -> Result<TimestampedSocket> {
        setsockopt(&socket, RcvBufForce, &RECEIVE_BUFFER)
            // In a user namespace, the buffer cannot exceed `net.core.rmem_max`.
            .or_else(|_| setsockopt(&socket, RcvBuf, &RECEIVE_BUFFER))
            .and_then(|()| setsockopt(&socket, ReceiveTimestampns, &true))
            .and_then(|()| setsockopt(&socket, RxqOvfl, &1))
            .map_err(LabError::errno("setting up the observer's socket"))?;
        Ok(TimestampedSocket { socket, frames_lost: 0 })
    }

    /// A packet socket on the interface with this index, or on all for 0. It receives nothing until
    /// it is set up, since frames that overflow its first, small buffer would count as lost.
    pub(super) fn on_link(
        interface: usize,
        ethertype: u16,
        set_up: impl FnOnce(&Socket) -> io::Result<()>,
    ) -> Result<TimestampedSocket> {
        let socket = Socket::new(Domain::PACKET, Type::RAW, None)
            .and_then(|socket| set_up(&socket).map(|()| socket))
            .map_err(LabError::system("opening a packet socket"))?;
        let ready = TimestampedSocket::new(socket.into())?;
        start_receiving(ready.socket.as_fd(), interface, ethertype)
            .map_err(LabError::system("binding a packet socket"))?;
        Ok(ready)
    }

    /// Calls `take` for every packet that has arrived since the last call.
    pub(super) fn drain(&mut self, mut take: impl FnMut(Arrival<'_>)) -> Result<()> {
        // The kernel's timestamps use the wall clock. The offset to CLOCK_BOOTTIME is measured on
        // every call, so a wall clock step can affect only the packets of one tick.
        let ahead_ns = i128::from(clock_ns(ClockId::CLOCK_REALTIME)) - i128::from(now_ns());
        let mut control = nix::cmsg_space!(nix::libc::timespec, u32);
        let mut buffer = [0_u8; PACKET_MAX];
        loop {
            let mut slices = [IoSliceMut::new(&mut buffer)];
            let received = recvmsg::<SockaddrStorage>(
                self.socket.as_raw_fd(),
                &mut slices,
                Some(&mut control),
                MsgFlags::MSG_DONTWAIT,
            );
            let message = match received {
                Ok(message) => message,
                Err(Errno::EAGAIN) => return Ok(()),
                // An earlier probe caused this error. That probe is already recorded as unanswered.
                Err(
                    Errno::EINTR
                    | Errno::ENETDOWN
                    | Errno::EHOSTUNREACH
                    | Errno::ENETUNREACH
                    | Errno::ECONNREFUSED,
                ) => continue,
                Err(errno) => return Err(LabError::errno("receiving a reply")(errno)),
            };
            let mut received_ns = now_ns();
            for control in message.cmsgs().map_err(LabError::errno("reading a timestamp"))? {
                if let ControlMessageOwned::ScmTimestampns(at) = control {
                    let at_ns = i128::from(at.tv_sec()) * 1_000_000_000 + i128::from(at.tv_nsec());
                    received_ns = u64::try_from(at_ns - ahead_ns).unwrap_or(0);
                } else if let ControlMessageOwned::RxqOvfl(lost) = control {
                    self.frames_lost = lost.into();
                }
            }
            let from = message.address.as_ref().and_then(|address| {
                let v4 = address.as_sockaddr_in().map(|address| IpAddr::V4(address.ip()));
                v4.or_else(|| address.as_sockaddr_in6().map(|address| IpAddr::V6(address.ip())))
            });
            let length = message.bytes.min(PACKET_MAX);
            take(Arrival { packet: &buffer[..length], from, received_ns });
        }
    }
}
