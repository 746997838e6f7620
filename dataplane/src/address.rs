//! Addresses: reading what is bound, binding, unbinding, and renewing lifetimes.
//!
//! The address lifetime is the last of three safeguards: if daemon and guard are both gone, the
//! kernel unbinds the VIP. Lifetimes are coarse, so it is the fence that stops traffic on time.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::time::Duration;

use futures::{StreamExt, stream};
use leasehold_dataplane_core::plan::{AddressOp, Binding, Bound, scope_number};
use netlink_packet_route::address::{
    AddressAttribute, AddressFlags, AddressHeaderFlags, AddressMessage, AddressScope, CacheInfo,
};
use netlink_packet_route::{AddressFamily, RouteNetlinkMessage};
use rtnetlink::Handle;

use crate::DataplaneError;
use crate::links::{self, Link};
use crate::netlink::{connect, dump};

/// The most netlink requests in flight at once.
const IN_FLIGHT: usize = 128;

/// The longest lifetime of a VIP. An address with a longer lifetime, such as a permanent or DHCP
/// address, was not bound by any run of the director. So the short lifetime marks our addresses,
/// and this mark survives any crash.
const OURS_AT_MOST_S: u32 = 60;

/// The addresses of this network namespace.
#[derive(Clone, Debug)]
pub struct Addresses {
    handle: Handle,
}

impl Addresses {
    /// Opens a netlink socket in the calling thread's network namespace.
    ///
    /// # Errors
    /// If the socket can't be opened.
    ///
    /// # Panics
    /// If called outside a tokio runtime.
    pub fn open() -> Result<Self, DataplaneError> {
        Ok(Self { handle: connect(false)? })
    }

    /// The netlink connection, for callers that query interfaces.
    #[must_use]
    pub fn handle(&self) -> &Handle {
        &self.handle
    }

    /// All addresses, including those of other programs, in the kernel's order.
    ///
    /// # Errors
    /// If the kernel cannot be queried.
    pub async fn read(&self) -> Result<Vec<Bound>, DataplaneError> {
        let names: BTreeMap<u32, String> = links::list(&self.handle)
            .await?
            .into_iter()
            .map(|(name, link)| (link.index, name))
            .collect();
        let request = RouteNetlinkMessage::GetAddress(AddressMessage::default());
        let pick = |message| {
            let RouteNetlinkMessage::NewAddress(address) = message else { return None };
            bound(&address, &names)
        };
        dump(&self.handle, request, "addresses", pick).await
    }

    /// Applies `ops`, many at a time: first all unbinds, then all binds.
    ///
    /// `valid_for` is rounded up to whole seconds; `None` makes the addresses permanent.
    ///
    /// # Errors
    /// The first failure. The other requests are still tried. Unbinding a missing address or
    /// binding an existing address is not an error.
    pub async fn apply(
        &self,
        ops: &[AddressOp],
        valid_for: Option<Duration>,
    ) -> Result<(), DataplaneError> {
        let links = links::list(&self.handle).await?;
        let unbind = ops.iter().filter_map(|op| match op {
            AddressOp::Unbind(bound) => Some(bound),
            AddressOp::Bind(_) => None,
        });
        let outcomes: Vec<_> = stream::iter(unbind.map(|bound| self.unbind(bound, &links)))
            .buffered(IN_FLIGHT)
            .collect()
            .await;
        let bind = ops.iter().filter_map(|op| match op {
            AddressOp::Bind(binding) => Some(binding),
            AddressOp::Unbind(_) => None,
        });
        let bound: Vec<_> = stream::iter(bind.map(|binding| self.bind(binding, &links, valid_for)))
            .buffered(IN_FLIGHT)
            .collect()
            .await;
        outcomes.into_iter().chain(bound).collect()
    }

    /// Renews the lifetimes of `bindings`, and binds any that are missing.
    ///
    /// # Errors
    /// The first failure. The other VIPs are still tried.
    pub async fn renew(
        &self,
        bindings: &[Binding],
        valid_for: Duration,
    ) -> Result<(), DataplaneError> {
        let ops: Vec<_> = bindings.iter().cloned().map(AddressOp::Bind).collect();
        self.apply(&ops, Some(valid_for)).await
    }

    async fn bind(
        &self,
        binding: &Binding,
        links: &BTreeMap<String, Link>,
        valid_for: Option<Duration>,
    ) -> Result<(), DataplaneError> {
        let Some(link) = links.get(&binding.interface) else {
            return Err(DataplaneError::NoInterface { name: binding.interface.clone() });
        };
        let mut request =
            self.handle.address().add(link.index, binding.address, binding.prefix).replace();
        fill(request.message_mut(), binding, valid_for);
        request.execute().await.map_err(|source| DataplaneError::Bind {
            address: binding.address,
            interface: binding.interface.clone(),
            source,
        })
    }

    async fn unbind(
        &self,
        bound: &Bound,
        links: &BTreeMap<String, Link>,
    ) -> Result<(), DataplaneError> {
        // If the interface is gone, so are its addresses.
        let Some(link) = links.get(&bound.interface) else { return Ok(()) };
        let mut message = AddressMessage::default();
        message.header.family = match bound.address {
            IpAddr::V4(_) => AddressFamily::Inet,
            IpAddr::V6(_) => AddressFamily::Inet6,
        };
        message.header.index = link.index;
        message.header.prefix_len = bound.prefix;
        message.attributes.push(AddressAttribute::Local(bound.address));
        // Without `IFA_ADDRESS` the kernel ignores the prefix and removes the first match.
        message.attributes.push(AddressAttribute::Address(bound.address));
        match self.handle.address().del(message).execute().await {
            Err(rtnetlink::Error::NetlinkError(error))
                if matches!(-error.raw_code(), libc::EADDRNOTAVAIL | libc::ENODEV) =>
            {
                Ok(())
            }
            outcome => outcome.map_err(|source| DataplaneError::Unbind {
                address: bound.address,
                interface: bound.interface.clone(),
                source,
            }),
        }
    }
}

fn fill(message: &mut AddressMessage, binding: &Binding, valid_for: Option<Duration>) {
    let attributes = &mut message.attributes;
    // rtnetlink derives a broadcast address from the prefix; set one only if it is configured.
    attributes.retain(|attribute| !matches!(attribute, AddressAttribute::Broadcast(_)));
    match binding.address {
        IpAddr::V4(_) => {
            attributes.extend(binding.broadcast.map(AddressAttribute::Broadcast));
            attributes.extend(binding.label.clone().map(AddressAttribute::Label));
            message.header.scope = AddressScope::from(scope_number(binding.scope));
        }
        IpAddr::V6(_) => {
            // Skip duplicate address detection and its one-second delay: the lease has already
            // decided who holds the address.
            message.header.flags |= AddressHeaderFlags::Nodad;
            attributes.push(AddressAttribute::Flags(AddressFlags::Nodad));
        }
    }
    if let Some(valid_for) = valid_for {
        let whole = valid_for.as_secs() + u64::from(valid_for.subsec_nanos() > 0);
        // A lifetime of zero would unbind the address, and `u32::MAX` means permanent.
        let seconds = u32::try_from(whole).unwrap_or(u32::MAX - 1).max(1);
        let mut lifetime = CacheInfo::default();
        lifetime.ifa_valid = seconds;
        // IPv6 prefers newer addresses as the source of new connections. A VIP may move at any
        // moment, so mark it deprecated.
        lifetime.ifa_preferred = match binding.address {
            IpAddr::V4(_) => seconds,
            IpAddr::V6(_) => 0,
        };
        attributes.push(AddressAttribute::CacheInfo(lifetime));
    }
}

fn bound(message: &AddressMessage, names: &BTreeMap<u32, String>) -> Option<Bound> {
    let interface = names.get(&message.header.index)?.clone();
    let (mut local, mut address, mut label, mut broadcast) = (None, None, None, None);
    let mut valid_s = u32::MAX;
    for attribute in &message.attributes {
        if let AddressAttribute::Local(value) = attribute {
            local = Some(*value);
        } else if let AddressAttribute::Address(value) = attribute {
            address = Some(*value);
        } else if let AddressAttribute::Label(value) = attribute {
            label = Some(value.clone()).filter(|label| *label != interface);
        } else if let AddressAttribute::Broadcast(value) = attribute {
            broadcast = Some(*value);
        } else if let AddressAttribute::CacheInfo(lifetime) = attribute {
            valid_s = lifetime.ifa_valid;
        }
    }
    let v4 = message.header.family == AddressFamily::Inet;
    Some(Bound {
        // On a point-to-point link, `IFA_ADDRESS` is the peer's address.
        address: local.or(address)?,
        prefix: message.header.prefix_len,
        interface,
        label,
        broadcast,
        scope: u8::from(message.header.scope),
        secondary: v4 && message.header.flags.contains(AddressHeaderFlags::Secondary),
        own: valid_s > OURS_AT_MOST_S,
    })
}
