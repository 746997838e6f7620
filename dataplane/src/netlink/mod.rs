//! The connection to rtnetlink, and its dump requests.
//! The modules are listed by rank, as explained in `lib.rs`.

pub(crate) mod batch;
pub(crate) mod decode;
pub(crate) mod netfilter;
pub(crate) mod nftables;

pub(crate) mod raw;

use std::ops::{Deref, DerefMut};

use futures::StreamExt;
use netlink_packet_core::{
    NLM_F_DUMP, NLM_F_DUMP_INTR, NLM_F_REQUEST, NetlinkHeader, NetlinkMessage, NetlinkPayload,
};
use netlink_packet_route::RouteNetlinkMessage;
use netlink_sys::protocols::NETLINK_ROUTE;
use netlink_sys::{AsyncSocket, SocketAddr};
use rtnetlink::proto::{self, ConnectionHandle};

use crate::error::DataplaneError;
use crate::netlink::decode::Trimmed;

/// Our routing protocol number. `rtnetlink.h` and iproute2's `rt_protos` assign 0 to 18, 42, 99 and
/// 186 to 192 to others, and the kernel does not interpret numbers from 4 up.
pub(crate) const PROTOCOL: u8 = 76;

/// The most attempts at a consistent dump. The last attempt is used even if it was interrupted,
/// since callers soon read again.
const MAX_ATTEMPTS: usize = 8;

/// A connection to rtnetlink. Dumps have their own socket, since the library's handle cannot be
/// given another decoder.
#[derive(Clone, Debug)]
pub struct Handle {
    requests: rtnetlink::Handle,
    dumps: ConnectionHandle<Trimmed>,
}

impl Deref for Handle {
    type Target = rtnetlink::Handle;

    fn deref(&self) -> &Self::Target {
        &self.requests
    }
}

impl DerefMut for Handle {
    fn deref_mut(&mut self) -> &mut Self::Target {
        &mut self.requests
    }
}

/// Opens a connection in the calling thread's network namespace. With `strict`, the kernel
/// applies the filters in a route dump request.
///
/// # Panics
/// If called outside a tokio runtime.
pub(crate) fn connect(strict: bool) -> Result<Handle, DataplaneError> {
    let (for_requests, requests, _) =
        rtnetlink::new_connection().map_err(DataplaneError::Netlink)?;
    let (mut connection, dumps, _) =
        proto::new_connection::<Trimmed>(NETLINK_ROUTE).map_err(DataplaneError::Netlink)?;
    // Forward `NLMSG_DONE`: it is the only message that always shows whether a dump was
    // interrupted.
    connection.set_forward_done(true);
    if strict {
        let socket = connection.socket_mut().socket_mut();
        socket.set_netlink_get_strict_chk(true).map_err(DataplaneError::Netlink)?;
    }
    // The tasks end when the last handle is dropped.
    tokio::spawn(connection);
    tokio::spawn(for_requests);
    Ok(Handle { requests, dumps })
}

/// Dumps `request` and collects what `pick` returns.
///
/// The kernel sends a long dump in parts. If the data changes between two parts, entries may be
/// missing or duplicated. The kernel then flags the dump as interrupted, and this function repeats
/// the dump.
pub(crate) async fn dump<T>(
    handle: &Handle,
    request: RouteNetlinkMessage,
    what: &'static str,
    pick: impl Fn(RouteNetlinkMessage) -> Option<T>,
) -> Result<Vec<T>, DataplaneError> {
    let failed = |source| DataplaneError::Read { what, source };
    let mut all = Vec::new();
    for _ in 0..MAX_ATTEMPTS {
        all.clear();
        let payload = NetlinkPayload::InnerMessage(Trimmed(request.clone()));
        let mut message = NetlinkMessage::new(NetlinkHeader::default(), payload);
        message.header.flags = NLM_F_REQUEST | NLM_F_DUMP;
        let mut answers = handle
            .dumps
            .request(message, SocketAddr::new(0, 0))
            .map_err(|_| failed(rtnetlink::Error::RequestFailed))?;
        let mut interrupted = false;
        let mut ended = false;
        while let Some(answer) = answers.next().await {
            interrupted |= answer.header.flags & NLM_F_DUMP_INTR != 0;
            if let NetlinkPayload::InnerMessage(Trimmed(inner)) = answer.payload {
                all.extend(pick(inner));
            } else if let NetlinkPayload::Error(error) = answer.payload {
                return Err(failed(rtnetlink::Error::NetlinkError(error)));
            } else if matches!(&answer.payload, NetlinkPayload::Done(done) if done.code == 0) {
                ended = true;
            } else {
                // The dump failed or overran the buffer, so entries are missing.
                interrupted = true;
            }
        }
        if !ended {
            return Err(failed(rtnetlink::Error::RequestFailed));
        }
        if !interrupted {
            break;
        }
    }
    Ok(all)
}
