//! Looks up the route for replies to clients. The kernel does the lookup, so all routing rules and
//! tables apply.

use std::net::IpAddr;

use futures::TryStreamExt;
use leasehold_dataplane_core::plan::RouteLookup;
use leasehold_model::Family;
use netlink_packet_route::route::{RouteAttribute, RouteFlags, RouteMessage};
use rtnetlink::Handle;

use crate::DataplaneError;
use crate::route::{PROTOCOL, address, number};

/// The route that a packet to `to` would take. `None` if `to` is unreachable.
///
/// # Errors
/// If the lookup fails, or matches a route that rejects traffic, such as a blackhole.
pub async fn look_up(handle: &Handle, to: IpAddr) -> Result<Option<RouteLookup>, DataplaneError> {
    Ok(route_to(handle, to).await?.map(|route| RouteLookup {
        prefix: route.header.destination_prefix_length,
        interface: route.attributes.iter().find_map(|attribute| {
            if let RouteAttribute::Oif(index) = attribute { Some(*index) } else { None }
        }),
        ours: u8::from(route.header.protocol) == PROTOCOL,
    }))
}

/// The gateway that a packet to `to` would be sent to, if its route has exactly one.
pub async fn gateway_to(handle: &Handle, to: IpAddr) -> Option<IpAddr> {
    route_to(handle, to).await.ok()??.attributes.iter().find_map(|attribute| {
        if let RouteAttribute::Gateway(via) = attribute { address(via) } else { None }
    })
}

async fn route_to(handle: &Handle, to: IpAddr) -> Result<Option<RouteMessage>, DataplaneError> {
    let mut message = RouteMessage::default();
    let header = &mut message.header;
    header.address_family = number(Family::of(to));
    header.destination_prefix_length = if to.is_ipv4() { 32 } else { 128 };
    header.flags = RouteFlags::FibMatch;
    message.attributes.push(RouteAttribute::Destination(to.into()));
    let found: Result<Vec<_>, _> = handle.route().get(message).execute().try_collect().await;
    let found = match found {
        Ok(found) => found,
        Err(rtnetlink::Error::NetlinkError(error))
            if matches!(-error.raw_code(), libc::ENETUNREACH | libc::EHOSTUNREACH) =>
        {
            return Ok(None);
        }
        Err(source) => return Err(DataplaneError::Read { what: "route to clients", source }),
    };
    Ok(found.into_iter().next())
}
