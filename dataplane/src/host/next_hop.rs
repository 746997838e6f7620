//! Asks the kernel how it would send a packet: from which address, on which link, and to which
//! neighbour.

use std::io;
use std::net::{IpAddr, SocketAddr};

use futures::StreamExt;
use leasehold_dataplane_core::frame::Mac;
use leasehold_model::{Family, Source};
use netlink_packet_core::{NLM_F_ACK, NLM_F_CREATE, NLM_F_REQUEST, NetlinkMessage, NetlinkPayload};
use netlink_packet_route::RouteNetlinkMessage;
use netlink_packet_route::link::{LinkAttribute, LinkInfo};
use netlink_packet_route::neighbour::{
    NeighbourAddress, NeighbourAttribute, NeighbourFlags, NeighbourMessage, NeighbourState,
};
use netlink_packet_route::route::{RouteAttribute, RouteMessage, RouteType, RouteVia};

use crate::host::links;
use crate::host::route::{address, number};
use crate::netlink::Handle;

/// The kinds of links that wrap a packet in another, which needs a conntrack entry of its own.
const TUNNELS: [&str; 15] = [
    "erspan",
    "geneve",
    "gre",
    "gretap",
    "ip6gre",
    "ip6gretap",
    "ip6tnl",
    "ipip",
    "sit",
    "tun",
    "vti",
    "vti6",
    "vxlan",
    "wireguard",
    "xfrm",
];

#[derive(Clone, Copy, Debug)]
pub(crate) struct NextHop {
    /// The source address that the kernel picks.
    pub(crate) source: IpAddr,
    pub(crate) link: u32,
    neighbour: IpAddr,
}

impl NextHop {
    /// `None` if `to` is this host.
    ///
    /// # Errors
    /// If `to` has no plain route, or `source` names what this host does not have.
    pub(crate) async fn to(
        handle: &Handle,
        to: SocketAddr,
        source: &Source,
    ) -> io::Result<Option<Self>> {
        let mut selectors = Vec::from_iter(source.fwmark.map(RouteAttribute::Mark));
        if let Some(name) = &source.bind_if {
            let all = links::list(handle).await.map_err(io::Error::other)?;
            let link = all.get(name).ok_or(io::ErrorKind::NotFound)?;
            selectors.push(RouteAttribute::Oif(link.index));
        } else if let SocketAddr::V6(to) = to
            && to.scope_id() != 0
        {
            selectors.push(RouteAttribute::Oif(to.scope_id()));
        }
        if let Some(own) = source.bindto {
            if route(handle, own, Vec::new()).await?.header.kind != RouteType::Local {
                return Err(io::ErrorKind::AddrNotAvailable.into());
            }
            selectors.push(RouteAttribute::Source(own.into()));
        }
        let route = route(handle, to.ip(), selectors).await?;
        if route.header.kind == RouteType::Local {
            return Ok(None);
        }
        let mut own = source.bindto;
        let mut link = None;
        let mut neighbour = Some(to.ip());
        for attribute in &route.attributes {
            if let RouteAttribute::PrefSource(picked) = attribute {
                own = own.or(address(picked));
            } else if let RouteAttribute::Oif(index) = attribute {
                link = Some(*index);
            } else if let RouteAttribute::Gateway(gateway) = attribute {
                neighbour = address(gateway);
            } else if let RouteAttribute::Via(RouteVia::Inet6(gateway)) = attribute {
                neighbour = Some((*gateway).into());
            } else if let RouteAttribute::EncapType(_) = attribute {
                return Err(io::ErrorKind::Unsupported.into());
            }
        }
        let ((source, link), neighbour) =
            own.zip(link).zip(neighbour).ok_or(io::ErrorKind::Unsupported)?;
        Ok(Some(Self { source, link, neighbour }))
    }

    /// The neighbour's hardware address, if the kernel knows it. The kernel resolves or confirms an
    /// address only for a packet that has passed conntrack, so this asks it to.
    pub(crate) async fn mac(&self, handle: &Handle) -> io::Result<Option<Mac>> {
        let mut entry = NeighbourMessage::default();
        entry.header.family = number(Family::of(self.neighbour));
        entry.header.ifindex = self.link;
        entry.attributes.push(NeighbourAttribute::Destination(match self.neighbour {
            IpAddr::V4(address) => NeighbourAddress::Inet(address),
            IpAddr::V6(address) => NeighbourAddress::Inet6(address),
        }));
        let known = match ask(handle, RouteNetlinkMessage::GetNeighbour(entry.clone()), 0).await {
            Ok(Some(RouteNetlinkMessage::NewNeighbour(known))) => known,
            Err(error) if error.kind() != io::ErrorKind::NotFound => return Err(error),
            _ => NeighbourMessage::default(),
        };
        use NeighbourState::{Failed, None as New, Stale};
        if matches!(known.header.state, New | Stale | Failed) {
            entry.header.flags = NeighbourFlags::Use;
            ask(handle, RouteNetlinkMessage::NewNeighbour(entry), NLM_F_CREATE | NLM_F_ACK).await?;
        }
        let address = known.attributes.into_iter().find_map(|attribute| {
            let NeighbourAttribute::LinkLayerAddress(bytes) = attribute else { return None };
            Some(bytes.try_into().map(Mac).map_err(|_| io::ErrorKind::Unsupported.into()))
        });
        address.transpose()
    }

    /// Whether the link is a tunnel, or that is unknown.
    pub(crate) async fn may_be_tunnel(&self, handle: &Handle) -> bool {
        let Ok(all) = links::read(handle).await else { return true };
        let is_tunnel = |info: &LinkInfo| matches!(info, LinkInfo::Kind(kind) if TUNNELS.contains(&&*kind.to_string()));
        let own = all.iter().filter(|link| link.header.index == self.link);
        own.flat_map(|link| &link.attributes).any(|attribute| {
            matches!(attribute, LinkAttribute::LinkInfo(infos) if infos.iter().any(is_tunnel))
        })
    }
}

async fn route(
    handle: &Handle,
    to: IpAddr,
    selectors: Vec<RouteAttribute>,
) -> io::Result<RouteMessage> {
    let mut message = RouteMessage::default();
    let length = if to.is_ipv4() { 32 } else { 128 };
    message.header.address_family = number(Family::of(to));
    message.header.destination_prefix_length = length;
    if selectors.iter().any(|selector| matches!(selector, RouteAttribute::Source(_))) {
        message.header.source_prefix_length = length;
    }
    message.attributes = selectors;
    message.attributes.push(RouteAttribute::Destination(to.into()));
    let found = ask(handle, RouteNetlinkMessage::GetRoute(message), 0).await?;
    let Some(RouteNetlinkMessage::NewRoute(route)) = found else {
        return Err(io::ErrorKind::InvalidData.into());
    };
    Ok(route)
}

/// Sends a request that has one reply. `None` if that is an acknowledgement.
async fn ask(
    handle: &Handle,
    request: RouteNetlinkMessage,
    flags: u16,
) -> io::Result<Option<RouteNetlinkMessage>> {
    let mut message = NetlinkMessage::from(request);
    message.header.flags = NLM_F_REQUEST | flags;
    let mut replies = handle.clone().request(message).map_err(io::Error::other)?;
    match replies.next().await.map(|reply| reply.payload) {
        Some(NetlinkPayload::InnerMessage(reply)) => Ok(Some(reply)),
        Some(NetlinkPayload::Error(error)) if error.code.is_some() => Err(error.to_io()),
        _ => Ok(None),
    }
}
