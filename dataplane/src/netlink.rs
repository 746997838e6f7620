//! Dump requests over rtnetlink.

use futures::StreamExt;
use netlink_packet_core::{
    NLM_F_DUMP, NLM_F_DUMP_INTR, NLM_F_REQUEST, NetlinkMessage, NetlinkPayload,
};
use netlink_packet_route::RouteNetlinkMessage;
use netlink_sys::AsyncSocket;
use rtnetlink::Handle;

use crate::DataplaneError;

/// The most attempts at a consistent dump. The last attempt is used even if it was interrupted,
/// since callers soon read again.
const MAX_ATTEMPTS: usize = 8;

/// Opens a netlink socket in the calling thread's network namespace. With `strict`, the kernel
/// applies the filters in a route dump request.
///
/// # Panics
/// If called outside a tokio runtime.
pub(crate) fn connect(strict: bool) -> Result<Handle, DataplaneError> {
    let (mut connection, handle, _) =
        rtnetlink::new_connection().map_err(DataplaneError::Netlink)?;
    // Forward `NLMSG_DONE`: it is the only message that always shows whether a dump was
    // interrupted.
    connection.set_forward_done(true);
    if strict {
        let socket = connection.socket_mut().socket_mut();
        socket.set_netlink_get_strict_chk(true).map_err(DataplaneError::Netlink)?;
    }
    // The task ends when the last handle is dropped.
    tokio::spawn(connection);
    Ok(handle)
}

/// Dumps `request` and collects what `pick` returns. `handle` must come from [`connect`].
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
        let mut message = NetlinkMessage::from(request.clone());
        message.header.flags = NLM_F_REQUEST | NLM_F_DUMP;
        let mut answers = handle.clone().request(message).map_err(failed)?;
        let (mut interrupted, mut ended) = (false, false);
        while let Some(answer) = answers.next().await {
            interrupted |= answer.header.flags & NLM_F_DUMP_INTR != 0;
            if let NetlinkPayload::InnerMessage(inner) = answer.payload {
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
