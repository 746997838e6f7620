//! Works out what each director calls the interfaces of an instance. Two files mean the same link
//! if they put the same VIP, route or rule on it.

use std::collections::{BTreeMap, BTreeSet};
use std::iter::zip;
use std::net::IpAddr;

use leasehold_model::{Instance, Vip};

use crate::keepalived::lower::Router;
use crate::keepalived::report::At;

/// Maps the interface names of one file to those of another.
#[derive(Default)]
pub(super) struct InterfaceNames<'a>(BTreeMap<&'a str, &'a str>);

impl<'a> InterfaceNames<'a> {
    /// The first pairing of a name counts. A later contradiction shows when the files are compared.
    pub(super) fn between(from: &'a Router, to: &'a Router) -> Self {
        let mut pairs = vec![(from.interface_name(), to.interface_name())];
        let theirs = to.vip_interfaces();
        for (address, mine) in from.vip_interfaces() {
            let Some(theirs) = theirs.get(&address) else { continue };
            // A link-local address may be on several links, in any order.
            let expected = |name: &'a str| {
                if name == from.interface_name() { to.interface_name() } else { name }
            };
            let mut unpaired: BTreeSet<&str> = theirs.iter().copied().collect();
            let (alike, unlike): (Vec<_>, Vec<_>) =
                mine.into_iter().partition(|name| unpaired.remove(expected(name)));
            pairs.extend(alike.into_iter().map(|name| (name, expected(name))));
            pairs
                .extend(zip(unlike, theirs.iter().copied().filter(|name| unpaired.contains(name))));
        }
        let of_routing = zip(from.routing_interfaces(), to.routing_interfaces());
        pairs.extend(of_routing.filter_map(|(mine, theirs)| mine.zip(theirs)));
        let mut names = BTreeMap::new();
        for (mine, theirs) in pairs {
            names.entry(mine).or_insert(theirs);
        }
        Self(names)
    }

    pub(super) fn of(&self, name: &str) -> String {
        self.0.get(name).copied().unwrap_or(name).to_owned()
    }

    /// The names that differ, apart from the instance's own `interface`.
    pub(super) fn others(&self, interface: &str) -> BTreeMap<String, String> {
        let differing = self.0.iter().filter(|(from, to)| from != to && **from != interface);
        differing.map(|(from, to)| ((*from).to_owned(), (*to).to_owned())).collect()
    }
}

impl Router {
    fn vip_interfaces(&self) -> BTreeMap<IpAddr, Vec<&str>> {
        let mut all: BTreeMap<_, Vec<_>> = BTreeMap::new();
        for At { value: vip, .. } in self.addresses.iter().chain(&self.excluded) {
            let interface = vip.dev.as_deref().unwrap_or(self.interface_name());
            all.entry(vip.address).or_default().push(interface);
        }
        all
    }

    fn routing_interfaces(&self) -> impl Iterator<Item = Option<&str>> {
        let Instance { virtual_routes, virtual_rules, .. } = &self.settings.value;
        let of_rules = virtual_rules.iter().flat_map(|rule| [&rule.iif, &rule.oif]);
        virtual_routes.iter().map(|route| &route.dev).chain(of_rules).map(Option::as_deref)
    }

    /// Whether each interface of this file has a single counterpart in `other`.
    pub(super) fn is_as_detailed_as(&self, other: &Self) -> bool {
        InterfaceNames::between(self, other).0.len() >= InterfaceNames::between(other, self).0.len()
    }

    /// The settings, with the interfaces renamed.
    pub(super) fn renamed_settings(&self, names: &InterfaceNames<'_>) -> Instance {
        let mut settings = self.settings.value.clone();
        let Instance { tracking, virtual_routes, virtual_rules, .. } = &mut settings;
        let tracked = tracking.interfaces.iter().map(|(name, weight)| (names.of(name), *weight));
        tracking.interfaces = tracked.collect();
        let of_rules = virtual_rules.iter_mut().flat_map(|rule| [&mut rule.iif, &mut rule.oif]);
        for name in virtual_routes.iter_mut().map(|route| &mut route.dev).chain(of_rules).flatten()
        {
            *name = names.of(name);
        }
        settings
    }

    /// `vips` with the interfaces renamed, also in labels: `ens3:1` becomes `eth0:1`. A VIP on the
    /// instance's interface gets no `dev`.
    pub(super) fn renamed_vips(&self, names: &InterfaceNames<'_>, vips: &[At<Vip>]) -> Vec<Vip> {
        let interface = names.of(self.interface_name());
        let renamed = |At { value: vip, .. }: &At<Vip>| {
            let old = vip.dev.as_deref().unwrap_or(self.interface_name());
            let new = names.of(old);
            let label = vip.label.as_ref().map(|label| match label.strip_prefix(old) {
                Some(rest) => format!("{new}{rest}"),
                None => label.clone(),
            });
            Vip { dev: (new != interface).then_some(new), label, ..vip.clone() }
        };
        vips.iter().map(renamed).collect()
    }
}
