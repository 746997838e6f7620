//! Merges the `vrrp_instance` blocks of the same name, and checks that they agree.

use std::collections::BTreeMap;

use leasehold_model::{Family, Instance, Vip, VrrpVersion, Zoned};

use super::interfaces::InterfaceNames;
use super::{Files, Merge, absent_nodes, differences, first_indices};
use crate::document::write::vrrp_settings;
use crate::document::{canonical, rebalanced};
use crate::keepalived::lower::Router;
use crate::keepalived::report::{At, Pos};

/// One director's version of an instance.
#[derive(Clone, Copy)]
pub(super) struct Member<'a> {
    pub(super) node: Option<&'a str>,
    pub(super) router: &'a Router,
}

impl Merge<'_> {
    pub(super) fn instances(&mut self, files: &Files<'_>) {
        let mut members: BTreeMap<&str, Vec<Member<'_>>> = BTreeMap::new();
        for (node, file) in files {
            for router in &file.routers {
                members.entry(&router.name).or_default().push(Member { node: *node, router });
            }
        }
        for (name, members) in &mut members {
            // A director may use one interface where another uses two. The instance needs both names.
            let is_detailed = |member: &Member<'_>| {
                members.iter().all(|other| member.router.is_as_detailed_as(other.router))
            };
            let first = members.iter().position(is_detailed).unwrap_or(0);
            members[..=first].rotate_right(1);
            self.instance(name, members);
            for node in absent_nodes(files, members.iter().map(|member| member.node)) {
                self.exclude(members[0].router, node);
            }
        }
        // keepalived moves nothing between equals. The setting is written only where it has an
        // effect.
        for name in rebalanced(&self.config) {
            self.config.instances.entry(name).and_modify(|instance| instance.rebalance = false);
        }
        if members.keys().any(|name| !self.config.instances.contains_key(*name)) {
            // Skip the validation of these sections. They refer to instances, so a missing instance
            // would cause false errors.
            for section in ["sync_group", "script", "process", "file", "virtual_server"] {
                self.places.put_unread(&[section]);
            }
        }
    }

    fn instance(&mut self, name: &str, members: &[Member<'_>]) {
        let first = members[0].router;
        let (Some(vrid), Some(interface)) = (&first.virtual_router_id, &first.interface) else {
            return;
        };
        let errors = self.report.errors;
        for other in &members[1..] {
            self.compare_routers(first, other.router);
        }
        // Skip an instance that has errors: validating the remainder would give false errors.
        if self.report.errors > errors || members.iter().any(|member| member.router.broken) {
            return;
        }
        let same = InterfaceNames::default();
        let mut instance = Instance {
            advert_int_ms: first.advert_int_ms.as_ref().map_or(1000, |every| every.value),
            authentication: first.authentication.as_ref().map(|auth| auth.value.clone()),
            virtual_router_id: vrid.value,
            interface: interface.value.clone(),
            virtual_ipaddress: first.renamed_vips(&same, &first.addresses),
            virtual_ipaddress_excluded: first.renamed_vips(&same, &first.excluded),
            ..first.settings.value.clone()
        };
        instance.adverts.version = first.version.map(|version| version.value);
        // The file that defines this instance may have a different `vrrp_version` than the first
        // file.
        if instance.family() == Family::Inet
            && instance.version(&self.config.global) != first.advert_version()
        {
            instance.adverts.version = Some(first.advert_version());
        }
        self.preemption(members, &mut instance);
        self.peers(members, &mut instance);
        for member in members {
            self.candidate(first, *member, &mut instance);
        }
        self.tracking_and_notify(members, &mut instance);
        canonical::instance(&mut instance);
        self.note_instance(name, first);
        self.config.instances.insert(name.to_owned(), instance);
    }

    /// Reports differences that, under keepalived, would cause two masters or rejected adverts.
    fn compare_routers(&mut self, first: &Router, other: &Router) {
        if let (Some(first), Some(other)) = (&first.virtual_router_id, &other.virtual_router_id) {
            self.compare_values("virtual_router_id", first, other, u8::to_string);
        }
        let every =
            |router: &Router| router.advert_int_ms.unwrap_or(At { value: 1000, at: router.at });
        let seconds = |ms: &u32| (f64::from(*ms) / 1000.0).to_string();
        self.compare_values("advert_int", &every(first), &every(other), seconds);
        let version = |router: &Router| At {
            value: if router.is_v3 { 3 } else { 2 },
            at: router.version.map_or(router.at, |version| version.at),
        };
        self.compare_values("version", &version(first), &version(other), u8::to_string);
        // Only the first eight bytes of a password go on the wire.
        let auth = |router: &Router| {
            let auth = &router.authentication.as_ref()?.value;
            Some((auth.auth_type, auth.auth_pass.bytes().take(8).collect::<Vec<u8>>()))
        };
        if auth(first) != auth(other) {
            let at = |router: &Router| router.authentication.as_ref().map_or(router.at, |a| a.at);
            // The message must not include the password, which would end up in logs.
            let place = self.report.place(at(first));
            let message =
                format!("authentication of {} differs from the value at {place}", first.name);
            self.report.error(
                at(other),
                message,
                "use the same authentication on every member, or none",
            );
        }
        if first.settings.value.adverts.auth_hmac != other.settings.value.adverts.auth_hmac {
            // Point at the block, not at a line with a key.
            let at =
                |router: &Router| router.settings.places.find("auth_hmac").unwrap_or(router.at);
            let message = format!(
                "auth_hmac of {} differs from the value at {}",
                first.name,
                self.report.place(at(first))
            );
            self.report.error(at(other), message, "use the same keys and mode on every member");
        }
        self.compare_settings(first, other);
        let lists = |router: &Router| [router.addresses.clone(), router.excluded.clone()];
        let words = ["virtual_ipaddress", "virtual_ipaddress_excluded"];
        for ((word, mine), theirs) in words.iter().zip(lists(first)).zip(lists(other)) {
            self.compare_vips(word, (first, &mine), (other, &theirs));
        }
    }

    /// Compares the advert and routing settings of an instance.
    fn compare_settings(&mut self, first: &Router, other: &Router) {
        let mine = first.renamed_settings(&InterfaceNames::between(first, other));
        let theirs = &other.settings.value;
        for (name, mine, theirs) in differences(&vrrp_settings(&mine), &vrrp_settings(theirs)) {
            let at = |router: &Router| router.settings.places.find(name).unwrap_or(router.at);
            self.report_difference(name, &mine, at(first), &theirs, at(other));
        }
        if first.peers.is_empty() != other.peers.is_empty() {
            let at =
                |router: &Router| router.settings.places.find("unicast_peer").unwrap_or(router.at);
            let place = self.report.place(at(first));
            let which = if other.peers.is_empty() { "missing here but set" } else { "missing" };
            let message = format!("unicast_peer is {which} at {place}");
            self.report.error(
                at(other),
                message,
                "use unicast on all members, or multicast on all members",
            );
        }
    }

    fn compare_vips(
        &mut self,
        word: &str,
        (first, mine): (&Router, &[At<Vip>]),
        (other, theirs): (&Router, &[At<Vip>]),
    ) {
        let base = other.interface_name();
        let located = |router: &Router, all: &[At<Vip>]| -> Vec<(Vip, Pos)> {
            let names = InterfaceNames::between(router, other);
            router.renamed_vips(&names, all).into_iter().zip(all.iter().map(|vip| vip.at)).collect()
        };
        let (mine, theirs) = (located(first, mine), located(other, theirs));
        let zoned = |vip: &Vip| Zoned::new(vip.address, vip.dev.as_deref().unwrap_or(base));
        let by_address = |all: &[(Vip, Pos)]| first_indices(all.iter().map(|(vip, _)| zoned(vip)));
        let here = by_address(&mine);
        let there = by_address(&theirs);
        for (vip, at) in &theirs {
            match here.get(&zoned(vip)).map(|index| &mine[*index]) {
                None => self.missing_vip(word, vip, *at, first),
                Some((own, first_at)) if own.dev != vip.dev => {
                    let place = self.report.place(*first_at);
                    let message = format!("{} has a different dev at {place}", vip.address);
                    self.report.error(
                        *at,
                        message,
                        "interfaces may have other names, but must carry the same VIPs on every \
                         member",
                    );
                }
                Some((own, first_at)) if own != vip => {
                    self.warn_first_is_used("a VIP's prefix, label, brd or scope", *first_at, *at);
                }
                Some(_) => {}
            }
        }
        for (vip, at) in &mine {
            if !there.contains_key(&zoned(vip)) {
                self.missing_vip(word, vip, *at, other);
            }
        }
    }

    fn missing_vip(&mut self, word: &str, vip: &Vip, at: Pos, other: &Router) {
        let place = self.report.place(other.at);
        self.report.error(
            at,
            format!("{} is missing in vrrp_instance {} at {place}", vip.address, other.name),
            &format!("use the same {word} on every member"),
        );
    }

    fn note_instance(&mut self, name: &str, router: &Router) {
        self.note(&["instance", name], router.at);
        let fields = [
            ("virtual_router_id", router.virtual_router_id.as_ref().map(|setting| setting.at)),
            ("interface", router.interface.as_ref().map(|setting| setting.at)),
            ("advert_int_ms", router.advert_int_ms.as_ref().map(|setting| setting.at)),
            ("authentication", router.authentication.as_ref().map(|setting| setting.at)),
            ("version", router.version.as_ref().map(|setting| setting.at)),
            ("preempt_delay_ms", router.preempt_delay_ms.as_ref().map(|setting| setting.at)),
        ];
        for (field, at) in fields {
            if let Some(at) = at {
                self.note(&["instance", name, field], at);
            }
        }
        let lists = [
            ("virtual_ipaddress", &router.addresses),
            ("virtual_ipaddress_excluded", &router.excluded),
        ];
        for (list, vips) in lists {
            for (index, vip) in vips.iter().enumerate() {
                self.note(&["instance", name, list, &index.to_string()], vip.at);
            }
        }
        for (setting, at) in &router.settings.places.0 {
            self.note_setting(&["instance", name], setting, *at);
        }
    }
}

impl Router {
    /// The version of this director's adverts.
    fn advert_version(&self) -> VrrpVersion {
        if self.is_v3 { VrrpVersion::V3 } else { VrrpVersion::V2 }
    }
}
