//! Writes templates into the sets by which nftables remembers persistent clients.

use std::collections::BTreeMap;
use std::io;
use std::net::IpAddr;

use leasehold_dataplane_core::connection::{Record, Scope};
use leasehold_dataplane_core::service::{Key, Tags, client_set};

use crate::balancer::tables::BALANCER;
use crate::netlink::nftables::{Message, NftSocket};
use crate::netlink::raw::{NESTED, nest, put};

// From `linux/netfilter/nf_tables.h`.
const SET_NAME: u16 = 2;
const ELEMENTS: u16 = 3;
const ELEMENT: u16 = 1;
const KEY: u16 = 1;
const VALUE: u16 = 1;
const TIMEOUT: u16 = 4;

/// A client whose real server takes no connections has no tag, and is left out.
pub(super) fn write(
    socket: &NftSocket,
    templates: &[Record],
    scope: &Scope,
    tags: &BTreeMap<Key, Tags>,
) -> io::Result<()> {
    let mut by_service: BTreeMap<Key, Vec<u8>> = BTreeMap::new();
    for template in templates {
        let Some(place) = scope.place(template) else { continue };
        let tag = || tags.get(&place.key)?.get(&place.server(template)?.address);
        let Some((tag, timeout)) = tag().zip(scope.timeout(template, place)) else { continue };
        let key = match template.client.ip() {
            IpAddr::V4(client) => [&client.octets()[..], &tag.to_ne_bytes()].concat(),
            IpAddr::V6(client) => [&client.octets()[..], &tag.to_ne_bytes()].concat(),
        };
        nest(by_service.entry(place.key).or_default(), ELEMENT, |bytes| {
            nest(bytes, KEY, |bytes| put(bytes, VALUE, &key));
            put(bytes, TIMEOUT, &(timeout.as_secs() * 1000).to_be_bytes());
        });
    }
    let requests = by_service.iter().map(|(key, elements)| {
        let request = Message::new(libc::NFT_MSG_NEWSETELEM, BALANCER);
        request.with_text(SET_NAME, &client_set(*key)).with(ELEMENTS | NESTED, elements)
    });
    if by_service.is_empty() { Ok(()) } else { socket.transact(&Vec::from_iter(requests)) }
}
