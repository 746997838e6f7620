//! Reads, adds and removes our routes and rules.
//!
//! Our routes and rules carry our protocol number, which the kernel stores but does not interpret.
//! So stale entries can be found after any crash.

use std::collections::BTreeMap;
use std::net::IpAddr;

use futures::StreamExt;
use leasehold_dataplane_core::plan::{KernelRoute, KernelRule, Routing};
use leasehold_model::{Family, Network, RouteKind};
use netlink_packet_core::{
    NLM_F_ACK, NLM_F_CREATE, NLM_F_EXCL, NLM_F_REQUEST, NetlinkMessage, NetlinkPayload,
};
use netlink_packet_route::route::{
    RouteAddress, RouteAttribute, RouteFlags, RouteMessage, RouteMetric, RouteProtocol, RouteScope,
    RouteType,
};
use netlink_packet_route::rule::{RuleAction, RuleAttribute, RuleMessage};
use netlink_packet_route::{AddressFamily, RouteNetlinkMessage};

use crate::error::DataplaneError;
use crate::host::links::{self, Link};
use crate::netlink::{Handle, PROTOCOL, connect, dump};

/// The table of the route probes. No rule leads to it.
const PROBE_TABLE: u32 = 0x4c48_5052;

const FAMILIES: [Family; 2] = [Family::Inet, Family::Inet6];

/// The errors of the routes and rules that could not be added or removed.
pub type Refused = Vec<DataplaneError>;

/// Manages our routes and rules in this network namespace.
#[derive(Clone, Debug)]
pub struct Routes {
    handle: Handle,
}

impl Routes {
    /// Opens a netlink socket in the calling thread's network namespace.
    ///
    /// # Errors
    /// If the socket can't be opened.
    ///
    /// # Panics
    /// If called outside a tokio runtime.
    pub fn open() -> Result<Self, DataplaneError> {
        // With strict checking, the kernel dumps only our routes. A router may have a million other
        // routes.
        Ok(Self { handle: connect(true)? })
    }

    /// Reads all our routes and rules.
    ///
    /// # Errors
    /// If the kernel cannot be queried.
    pub async fn read(&self) -> Result<Routing, DataplaneError> {
        let links = links::list(&self.handle).await?;
        let names: BTreeMap<u32, String> =
            links.into_iter().map(|(name, link)| (link.index, name)).collect();
        let mut found = Routing::default();
        for family in FAMILIES {
            let mut wanted = RouteMessage::default();
            wanted.header.address_family = number(family);
            wanted.header.protocol = RouteProtocol::Other(PROTOCOL);
            let request = RouteNetlinkMessage::GetRoute(wanted);
            let routes = dump(&self.handle, request, "routes", |message| {
                let RouteNetlinkMessage::NewRoute(message) = message else { return None };
                let is_ours = u8::from(message.header.protocol) == PROTOCOL;
                if is_ours { route(&message, family, &names) } else { None }
            });
            found.routes.extend(routes.await?);
            let mut wanted = RuleMessage::default();
            wanted.header.family = number(family);
            let request = RouteNetlinkMessage::GetRule(wanted);
            let rules = dump(&self.handle, request, "rules", |message| {
                let RouteNetlinkMessage::NewRule(message) = message else { return None };
                let ours = RuleAttribute::Protocol(RouteProtocol::Other(PROTOCOL));
                if message.attributes.contains(&ours) { rule(&message, family) } else { None }
            });
            found.rules.extend(rules.await?);
        }
        Ok(found)
    }

    /// Removes these routes and rules. An entry that is already absent is not an error.
    ///
    /// # Errors
    /// If the interfaces cannot be listed.
    pub async fn remove(&self, some: &Routing) -> Result<Refused, DataplaneError> {
        let links = links::list(&self.handle).await?;
        let mut refused = Refused::new();
        // Remove rules first, so that none points to an emptied table.
        for rule in &some.rules {
            let outcome = self.handle.rule().del(rule_message(rule)).execute().await;
            refused.extend(failed(outcome, "remove the rule", || format_rule(rule)));
        }
        for route in some.routes.iter().rev() {
            let message = match route_message(route, &links) {
                // If the interface is gone, so are its routes.
                Err(DataplaneError::NoInterface { .. }) => continue,
                other => other?,
            };
            let outcome = self.handle.route().del(message).execute().await;
            refused.extend(failed(outcome, "remove the route", || format_route(route)));
        }
        Ok(refused)
    }

    /// Adds these routes and rules. Another program's route with the same key stays, behind ours.
    ///
    /// # Errors
    /// If the interfaces cannot be listed.
    pub async fn add(&self, some: &Routing) -> Result<Refused, DataplaneError> {
        let refused = self.add_routes(&some.routes).await?;
        let mut refused = Refused::from_iter(refused.into_iter().map(|(_, error)| error));
        // Add rules last, so that none points to an incomplete table.
        for rule in &some.rules {
            let mut request = self.handle.rule().add();
            *request.message_mut() = rule_message(rule);
            refused.extend(failed(request.execute().await, "add the rule", || format_rule(rule)));
        }
        Ok(refused)
    }

    /// Adds these routes, and returns those that the kernel refused.
    ///
    /// # Errors
    /// If the interfaces cannot be listed.
    pub async fn add_routes(
        &self,
        routes: &[KernelRoute],
    ) -> Result<Vec<(KernelRoute, DataplaneError)>, DataplaneError> {
        let mut refused = Vec::new();
        if routes.is_empty() {
            return Ok(refused);
        }
        let links = links::list(&self.handle).await?;
        for route in routes {
            if let Err(error) = self.add_in_front(route, &links).await {
                refused.push((route.clone(), error));
            }
        }
        Ok(refused)
    }

    /// Whether the kernel would take this route. No traffic is affected.
    ///
    /// # Errors
    /// If the interfaces cannot be listed.
    pub async fn probe(&self, route: KernelRoute) -> Result<bool, DataplaneError> {
        let routes = vec![KernelRoute { table: PROBE_TABLE, ..route }];
        let has_passed = self.add_routes(&routes).await?.is_empty();
        if has_passed {
            self.remove(&Routing { routes, rules: Vec::new() }).await?;
        }
        Ok(has_passed)
    }

    async fn add_in_front(
        &self,
        route: &KernelRoute,
        links: &BTreeMap<String, Link>,
    ) -> Result<(), DataplaneError> {
        // Without `NLM_F_EXCL`, IPv4 prepends the route.
        let flags = if route.family == Family::Inet { 0 } else { NLM_F_EXCL };
        let mut outcome = self.create(route_message(route, links)?, flags).await;
        if let Err(rtnetlink::Error::NetlinkError(error)) = &outcome
            && -error.raw_code() == libc::EEXIST
            && let Some(metric) = route.metric_in_front()
        {
            let in_front = KernelRoute { metric, ..route.clone() };
            outcome = self.create(route_message(&in_front, links)?, flags).await;
        }
        failed(outcome, "add the route", || format_route(route)).map_or(Ok(()), Err)
    }

    async fn create(&self, route: RouteMessage, flags: u16) -> Result<(), rtnetlink::Error> {
        let mut request = NetlinkMessage::from(RouteNetlinkMessage::NewRoute(route));
        request.header.flags = NLM_F_REQUEST | NLM_F_ACK | NLM_F_CREATE | flags;
        let mut answers = self.handle.clone().request(request)?;
        while let Some(answer) = answers.next().await {
            if let NetlinkPayload::Error(error) = answer.payload {
                return Err(rtnetlink::Error::NetlinkError(error));
            }
        }
        Ok(())
    }

    /// Removes all our routes and rules.
    ///
    /// # Errors
    /// If they cannot be listed, or the first failed removal. The other removals are still tried.
    pub async fn clear(&self) -> Result<(), DataplaneError> {
        let refused = self.remove(&self.read().await?).await?;
        refused.into_iter().next().map_or(Ok(()), Err)
    }
}

fn failed(
    outcome: Result<(), rtnetlink::Error>,
    what: &'static str,
    description: impl FnOnce() -> String,
) -> Option<DataplaneError> {
    let source = outcome.err()?;
    if let rtnetlink::Error::NetlinkError(error) = &source
        && what.starts_with("remove")
        && matches!(-error.raw_code(), libc::ESRCH | libc::ENOENT | libc::ENODEV)
    {
        return None;
    }
    Some(DataplaneError::Route { what, description: description(), source })
}

pub(crate) fn number(family: Family) -> AddressFamily {
    match family {
        Family::Inet => AddressFamily::Inet,
        Family::Inet6 => AddressFamily::Inet6,
    }
}

fn kind_number(kind: RouteKind) -> RouteType {
    match kind {
        RouteKind::Unicast => RouteType::Unicast,
        RouteKind::Blackhole => RouteType::BlackHole,
        RouteKind::Unreachable => RouteType::Unreachable,
        RouteKind::Prohibit => RouteType::Prohibit,
    }
}

fn route_message(
    route: &KernelRoute,
    links: &BTreeMap<String, Link>,
) -> Result<RouteMessage, DataplaneError> {
    let mut message = RouteMessage::default();
    let header = &mut message.header;
    header.address_family = number(route.family);
    header.protocol = RouteProtocol::Other(PROTOCOL);
    header.scope = RouteScope::from(route.scope);
    header.kind = kind_number(route.kind);
    header.flags = if route.onlink { RouteFlags::Onlink } else { RouteFlags::empty() };
    let mut attributes = vec![RouteAttribute::Table(route.table)];
    if let Some(to) = route.to {
        header.destination_prefix_length = to.prefix;
        attributes.push(RouteAttribute::Destination(to.address.into()));
    }
    attributes.extend(route.via.map(|via| RouteAttribute::Gateway(via.into())));
    attributes.extend(route.src.map(|src| RouteAttribute::PrefSource(src.into())));
    if let Some(dev) = &route.dev {
        let link =
            links.get(dev).ok_or_else(|| DataplaneError::NoInterface { name: dev.clone() })?;
        attributes.push(RouteAttribute::Oif(link.index));
    }
    if route.metric != 0 {
        attributes.push(RouteAttribute::Priority(route.metric));
    }
    let mtu = route.mtu.map(|mtu| RouteAttribute::Metrics(vec![RouteMetric::Mtu(mtu)]));
    attributes.extend(mtu);
    message.attributes = attributes;
    Ok(message)
}

/// Parses a route, or returns `None` if no instance could have one of its kind.
pub(crate) fn route(
    message: &RouteMessage,
    family: Family,
    names: &BTreeMap<u32, String>,
) -> Option<KernelRoute> {
    let header = &message.header;
    let kinds =
        [RouteKind::Unicast, RouteKind::Blackhole, RouteKind::Unreachable, RouteKind::Prohibit];
    let kind = kinds.into_iter().find(|kind| kind_number(*kind) == header.kind)?;
    let mut found = KernelRoute {
        family,
        to: None,
        kind,
        via: None,
        dev: None,
        src: None,
        table: header.table.into(),
        metric: 0,
        scope: header.scope.into(),
        mtu: None,
        onlink: header.flags.contains(RouteFlags::Onlink),
    };
    for attribute in &message.attributes {
        if let RouteAttribute::Destination(to) = attribute {
            let prefix = header.destination_prefix_length;
            found.to = address(to).map(|address| Network { address, prefix });
        } else if let RouteAttribute::Gateway(via) = attribute {
            found.via = address(via);
        } else if let RouteAttribute::MultiPath(hops) = attribute
            && family == Family::Inet6
        {
            // Another program has appended its route to ours. A removal without our gateway would
            // remove both.
            let ours = hops.first()?;
            found.via = gateway(&ours.attributes);
            found.dev = names.get(&ours.interface_index).cloned();
        } else if let RouteAttribute::PrefSource(src) = attribute {
            found.src = address(src);
        } else if let RouteAttribute::Oif(index) = attribute {
            // IPv6 reports the loopback as the device of blackhole and reject routes.
            if kind == RouteKind::Unicast {
                found.dev = names.get(index).cloned();
            }
        } else if let RouteAttribute::Table(table) = attribute {
            found.table = *table;
        } else if let RouteAttribute::Priority(metric) = attribute {
            found.metric = *metric;
        } else if let RouteAttribute::Metrics(metrics) = attribute {
            found.mtu = metrics.iter().find_map(|metric| {
                if let RouteMetric::Mtu(mtu) = metric { Some(*mtu) } else { None }
            });
        }
    }
    Some(found)
}

pub(crate) fn gateway(attributes: &[RouteAttribute]) -> Option<IpAddr> {
    attributes.iter().find_map(|attribute| {
        if let RouteAttribute::Gateway(via) = attribute { address(via) } else { None }
    })
}

pub(crate) fn address(attribute: &RouteAddress) -> Option<IpAddr> {
    if let RouteAddress::Inet(v4) = attribute {
        Some((*v4).into())
    } else if let RouteAddress::Inet6(v6) = attribute {
        Some((*v6).into())
    } else {
        None
    }
}

fn rule_message(rule: &KernelRule) -> RuleMessage {
    let mut message = RuleMessage::default();
    message.header.family = number(rule.family);
    message.header.action = RuleAction::ToTable;
    let protocol = RuleAttribute::Protocol(RouteProtocol::Other(PROTOCOL));
    let mut attributes = vec![RuleAttribute::Table(rule.table), protocol];
    if let Some(from) = rule.from {
        message.header.src_len = from.prefix;
        attributes.push(RuleAttribute::Source(from.address));
    }
    if let Some(to) = rule.to {
        message.header.dst_len = to.prefix;
        attributes.push(RuleAttribute::Destination(to.address));
    }
    attributes.extend(rule.iif.clone().map(RuleAttribute::Iifname));
    attributes.extend(rule.oif.clone().map(RuleAttribute::Oifname));
    attributes.extend(rule.fwmark.map(RuleAttribute::FwMark));
    attributes.extend(rule.priority.map(RuleAttribute::Priority));
    message.attributes = attributes;
    message
}

/// Parses a rule, or returns `None` if it names no table.
pub(crate) fn rule(message: &RuleMessage, family: Family) -> Option<KernelRule> {
    let header = &message.header;
    if header.action != RuleAction::ToTable {
        return None;
    }
    let mut found = KernelRule {
        family,
        from: None,
        to: None,
        iif: None,
        oif: None,
        fwmark: None,
        // The kernel omits the priority attribute if it is 0.
        priority: Some(0),
        table: header.table.into(),
    };
    for attribute in &message.attributes {
        if let RuleAttribute::Source(from) = attribute {
            found.from = Some(Network { address: *from, prefix: header.src_len });
        } else if let RuleAttribute::Destination(to) = attribute {
            found.to = Some(Network { address: *to, prefix: header.dst_len });
        } else if let RuleAttribute::Iifname(name) = attribute {
            found.iif = Some(name.clone());
        } else if let RuleAttribute::Oifname(name) = attribute {
            found.oif = Some(name.clone());
        } else if let RuleAttribute::FwMark(mark) = attribute {
            found.fwmark = Some(*mark).filter(|mark| *mark != 0);
        } else if let RuleAttribute::Priority(priority) = attribute {
            found.priority = Some(*priority);
        } else if let RuleAttribute::Table(table) = attribute {
            found.table = *table;
        }
    }
    Some(found)
}

/// Formats a route in the syntax of `ip route`.
fn format_route(route: &KernelRoute) -> String {
    let to = route.to.map_or("default".to_owned(), |to| format!("{}/{}", to.address, to.prefix));
    let via = route.via.map(|via| format!(" via {via}")).unwrap_or_default();
    let dev = route.dev.as_ref().map(|dev| format!(" dev {dev}")).unwrap_or_default();
    let src = route.src.map(|src| format!(" src {src}")).unwrap_or_default();
    format!("{to}{via}{dev}{src} table {} metric {}", route.table, route.metric)
}

fn format_rule(rule: &KernelRule) -> String {
    let network = |word: &str, network: Option<Network>| {
        network
            .map(|network| format!("{word} {}/{} ", network.address, network.prefix))
            .unwrap_or_default()
    };
    let name = |word: &str, name: &Option<String>| {
        name.as_ref().map(|name| format!("{word} {name} ")).unwrap_or_default()
    };
    let mark = rule.fwmark.map(|mark| format!("fwmark {mark} ")).unwrap_or_default();
    let networks = network("from", rule.from) + &network("to", rule.to);
    let names = name("iif", &rule.iif) + &name("oif", &rule.oif);
    format!("{networks}{names}{mark}table {}", rule.table)
}
