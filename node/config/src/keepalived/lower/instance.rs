//! Reads a `vrrp_instance` block.

use std::net::IpAddr;

use leasehold_model::{Auth, AuthType, Instance, Vip, Vmac, VrrpVersion};

use super::value::{any, host, number, timer};
use super::vip;
use super::{Lower, NodeFile, Positions};
use crate::document::routing::{self, Problem};
use crate::document::spelling::nearest;
use crate::keepalived::keywords::values::Spelled;
use crate::keepalived::keywords::{self, Block};
use crate::keepalived::report::{At, Pos};
use crate::keepalived::syntax::{Statement, Word};

/// A `vrrp_instance` (a virtual router) in one director's file.
#[derive(Debug, Default)]
pub(crate) struct Router {
    pub(crate) name: String,
    pub(crate) at: Pos,
    pub(crate) master: Option<At<bool>>,
    pub(crate) interface: Option<At<String>>,
    pub(crate) virtual_router_id: Option<At<u8>>,
    pub(crate) priority: Option<At<u8>>,
    pub(crate) advert_int_ms: Option<At<u32>>,
    pub(crate) version: Option<At<VrrpVersion>>,
    /// Whether adverts use VRRPv3, because of `version`, IPv6 or a fractional `advert_int`.
    pub(crate) is_v3: bool,
    pub(crate) authentication: Option<At<Auth>>,
    pub(crate) strict: Option<bool>,
    pub(crate) sync_interface: Option<At<String>>,
    pub(crate) nopreempt: Option<Pos>,
    pub(crate) preempt_delay_ms: Option<At<u32>>,
    pub(crate) addresses: Vec<At<Vip>>,
    pub(crate) excluded: Vec<At<Vip>>,
    /// The source address of this director's adverts.
    pub(crate) source: Option<At<IpAddr>>,
    pub(crate) peers: Vec<At<IpAddr>>,
    pub(crate) settings: Settings,
    /// The block has an error, so a setting that looks absent may just have failed to parse.
    pub(crate) broken: bool,
}

/// The settings that are read directly into the model: adverts, routes, tracking and notify
/// scripts. Only the notify settings may differ between directors.
#[derive(Debug)]
pub(crate) struct Settings {
    /// Some fields are stored in [`Router`] instead. Here they hold placeholders until the files
    /// are merged.
    pub(crate) value: Instance,
    pub(crate) places: Positions,
    pub(crate) xmit_base: Option<Pos>,
}

impl Default for Settings {
    fn default() -> Self {
        Self { value: Instance::new(1, ""), places: Positions::default(), xmit_base: None }
    }
}

impl Router {
    fn is_v6(&self) -> bool {
        let vips = self.addresses.iter().map(|vip| vip.value.address);
        vips.chain(self.peers.iter().map(|peer| peer.value)).next().is_some_and(|ip| ip.is_ipv6())
    }

    pub(crate) fn interface_name(&self) -> &str {
        self.interface.as_ref().map_or("", |interface| &interface.value)
    }
}

impl Lower<'_> {
    pub(super) fn router(&mut self, statement: &Statement, file: &NodeFile) -> Option<Router> {
        let name = self.argument(statement)?;
        let block = self.block(statement)?;
        let mut router = Router { name: name.text.clone(), at: name.at, ..Router::default() };
        let errors = self.report.errors;
        self.warn_unsupported(Block::Instance, block);
        for line in self.effective_lines(Block::Instance, block) {
            self.router_line(line, &mut router);
        }
        if router.addresses.is_empty() {
            vip::refuse_misspelt(self, block);
        }
        router.broken = self.report.errors > errors;
        vip::warn_if_empty(self, &router, block);
        if router.interface.is_none() && !router.peers.is_empty() {
            // With unicast, keepalived needs no `interface` line if the VIPs have a `dev`.
            let dev = |vip: &At<Vip>| Some(At { value: vip.value.dev.clone()?, at: vip.at });
            router.interface = router.addresses.first().and_then(dev);
        }
        vip::drop_repeated(self, &mut router);
        self.rank_routes(&mut router);
        self.required(&router);
        self.version(&mut router, file);
        self.complete(&mut router, file);
        if router.strict.unwrap_or(file.strict) && router.authentication.take().is_some() {
            let message = "authentication is ignored in strict mode, as in keepalived";
            self.report.warn(router.at, message, "");
        }
        Some(router)
    }

    /// Reads a line into a field of [`Router`], or else into its [`Settings`].
    fn router_line(&mut self, line: &Statement, router: &mut Router) {
        match line.name() {
            "state" => self.state(line, router),
            "interface" => self.read_into(line, &mut router.interface, "an interface", any),
            "virtual_router_id" => {
                self.read_into(line, &mut router.virtual_router_id, "1 to 255", number(1, 255));
            }
            "priority" => self.read_into(line, &mut router.priority, "1 to 255", number(1, 255)),
            "advert_int" => {
                self.read_into(
                    line,
                    &mut router.advert_int_ms,
                    "0.01 to 255 seconds",
                    timer(10, 255_000),
                );
            }
            "version" => {
                self.read_into(line, &mut router.version, "2 or 3", VrrpVersion::from_word)
            }
            "preempt_delay" => {
                self.read_into(
                    line,
                    &mut router.preempt_delay_ms,
                    "0 to 1000 seconds",
                    timer(0, 1_000_000),
                );
            }
            "nopreempt" => router.nopreempt = Some(line.keyword.at),
            "preempt" => {
                if let Some(extra) = line.arguments.first() {
                    let message = format!("{:?} after preempt is ignored", extra.text);
                    self.report.warn(extra.at, message, "to turn preemption off, write nopreempt");
                }
                router.nopreempt = None;
            }
            "strict_mode" => router.strict = self.switch(line),
            "lvs_sync_daemon_interface" => {
                self.read_into(line, &mut router.sync_interface, "an interface", any);
            }
            "authentication" => self.authentication(line, router),
            "virtual_ipaddress" => router.addresses.extend(vip::addresses(self, line)),
            "virtual_ipaddress_excluded" => router.excluded.extend(vip::addresses(self, line)),
            "mcast_src_ip" | "unicast_src_ip" => {
                self.read_into(line, &mut router.source, "an IP address", host);
            }
            "unicast_peer" => self.peers(line, router),
            _ => self.settings_line(line, &mut router.settings),
        }
    }

    fn settings_line(&mut self, line: &Statement, settings: &mut Settings) {
        let Settings { value, places, xmit_base } = settings;
        self.track_line(line, &mut value.tracking, places);
        self.notify_line(line, &mut value.notify, places);
        self.garp_line(line, &mut value.garp, places);
        let adverts = &mut value.adverts;
        match line.name() {
            "auth_hmac" => adverts.auth_hmac = self.auth_hmac(line),
            "mcast_dst_ip" => adverts.mcast_dst_ip = self.value(line, "an IP address", host),
            "unicast_ttl" => adverts.unicast_ttl = self.value(line, "1 to 255", number(1, 255)),
            "v3_checksum_as_v2" => adverts.v3_checksum_as_v2 = self.is_on(line),
            "use_vmac" => value.use_vmac = Some(self.vmac(line)),
            "vmac_xmit_base" => {
                *xmit_base = self.flag(line).filter(|flag| flag.value).map(|flag| flag.at);
            }
            "dont_track_primary" => value.dont_track_primary = self.is_on(line),
            "virtual_routes" => {
                let routes = &mut value.virtual_routes;
                self.routing_block(line, Block::VirtualRoute, routing::route, routes, places);
            }
            "virtual_rules" => {
                let rules = &mut value.virtual_rules;
                self.routing_block(line, Block::VirtualRule, routing::rule, rules, places);
            }
            _ => return,
        }
        places.record(line);
    }

    fn state(&mut self, line: &Statement, router: &mut Router) {
        let Some(word) = self.argument(line) else { return };
        let master = match word.text.as_str() {
            "MASTER" => true,
            "BACKUP" => false,
            other => {
                let message =
                    format!("{other:?} is not a valid state: BACKUP is used, as in keepalived");
                self.report.warn(word.at, message, "write MASTER or BACKUP, in capitals");
                false
            }
        };
        // keepalived lets MASTER replace BACKUP, but not the reverse.
        if router.master.is_some_and(|first| first.value) && !master {
            return self.warn_repeated(line, "state", "first");
        }
        self.set(line, &mut router.master, At { value: master, at: word.at });
    }

    fn authentication(&mut self, line: &Statement, router: &mut Router) {
        let Some(block) = self.block(line) else { return };
        self.warn_unsupported(Block::Authentication, block);
        let mut auth_type = None;
        let mut auth_pass = None;
        for statement in self.effective_lines(Block::Authentication, block) {
            match statement.name() {
                "auth_type" => auth_type = self.argument(statement),
                "auth_pass" => auth_pass = self.argument(statement),
                _ => {}
            }
        }
        let Some(word) = auth_type else {
            let message =
                "authentication without auth_type is ignored: adverts are not authenticated";
            return self.report.warn(line.keyword.at, message, "add auth_type PASS");
        };
        let Some(auth_type) = AuthType::from_word(&word.text) else {
            let message =
                format!("{:?} is not a valid auth_type: adverts are not authenticated", word.text);
            let hint = match nearest(&word.text.to_ascii_uppercase(), &["PASS", "AH"]) {
                Some(near) => format!("did you mean `{near}`?"),
                None => "write PASS or AH, in capitals".to_owned(),
            };
            return self.report.warn(word.at, message, &hint);
        };
        let Some(auth_pass) = auth_pass else {
            let message =
                "authentication without auth_pass is ignored: adverts are not authenticated";
            return self.report.warn(
                line.keyword.at,
                message,
                "add auth_pass, or remove the block",
            );
        };
        let auth = Auth { auth_type, auth_pass: auth_pass.text.clone() };
        self.set(line, &mut router.authentication, At { value: auth, at: auth_pass.at });
    }

    fn required(&mut self, router: &Router) {
        if router.broken {
            return;
        }
        let name = &router.name;
        if router.interface.is_none() {
            let message = format!("vrrp_instance {name} has no interface");
            self.report.error(router.at, message, "add a line such as interface eth0");
        }
        if router.virtual_router_id.is_none() {
            let message = format!("vrrp_instance {name} has no virtual_router_id");
            self.report.error(router.at, message, "add a line such as virtual_router_id 51");
        }
    }

    /// VRRPv2 has neither IPv6 nor fractions of a second. Like keepalived, switch an IPv6 instance
    /// to VRRPv3, and round `advert_int` if version 2 is set explicitly.
    fn version(&mut self, router: &mut Router, file: &NodeFile) {
        let v6 = router.is_v6();
        if let Some(version) = &router.version
            && version.value == VrrpVersion::V2
            && v6
        {
            let message = "VRRPv2 does not support IPv6: VRRPv3 is used, as in keepalived";
            self.report.warn(version.at, message, "write version 3");
            router.version = None;
        }
        let version = router.version.as_ref().map(|version| version.value);
        let version = version.or(file.global.vrrp_version);
        let Some(every) = &mut router.advert_int_ms else { return };
        if v6 || every.value.is_multiple_of(1000) {
            return;
        }
        match version {
            Some(VrrpVersion::V2) => {
                let whole = (every.value.saturating_add(500) / 1000).max(1);
                let message = format!(
                    "VRRPv2 supports only whole seconds: advert_int {whole} is used, as in \
                     keepalived"
                );
                self.report.warn(every.at, message, "write version 3 to keep the fraction");
                every.value = whole * 1000;
            }
            Some(VrrpVersion::V3) => {}
            None => self.report.warn(
                every.at,
                "advert_int has a fraction, so Leasehold uses VRRPv3; keepalived would use \
                 VRRPv2 and round the interval",
                "write whole seconds to stay with VRRPv2",
            ),
        }
    }

    /// Applies settings that depend on other lines. `v3_checksum_as_v2` defaults to the global
    /// value. `vmac_xmit_base` needs `use_vmac`, and is implied by unicast.
    fn complete(&mut self, router: &mut Router, file: &NodeFile) {
        let fraction =
            router.advert_int_ms.as_ref().is_some_and(|every| !every.value.is_multiple_of(1000));
        let own = router.version.as_ref().map(|version| version.value);
        let version3 = fraction || own.or(file.global.vrrp_version) == Some(VrrpVersion::V3);
        let v6 = router.is_v6();
        router.is_v3 = version3 || v6;
        let settings = &mut router.settings;
        if version3 && !v6 && settings.places.find("v3_checksum_as_v2").is_none() {
            settings.value.adverts.v3_checksum_as_v2 = file.checksum_as_v2;
        }
        match (settings.xmit_base, &mut settings.value.use_vmac) {
            (Some(_), Some(vmac)) => vmac.xmit_base = true,
            (Some(at), None) => {
                self.report.warn(at, "vmac_xmit_base has no effect without use_vmac", "remove it");
            }
            (None, Some(vmac)) => vmac.xmit_base = !router.peers.is_empty(),
            (None, None) => {}
        }
    }

    /// Reads `unicast_peer`: one address per line. The TTL options after an address are
    /// unsupported.
    fn peers(&mut self, statement: &Statement, router: &mut Router) {
        router.settings.places.record(statement);
        for line in self.block(statement).unwrap_or_default() {
            let Some(peer) = host(&line.keyword.text) else {
                let message = format!("{:?} is not a valid IP address", line.keyword.text);
                self.report.error(line.keyword.at, message, "write one peer address per line");
                continue;
            };
            if let Some(option) = line.arguments.first() {
                let message =
                    format!("the option {:?} of a unicast peer is not supported yet", option.text);
                self.report.warn(
                    option.at,
                    message,
                    "remove the option; Leasehold authenticates its members without adverts",
                );
            }
            router.peers.push(At { value: peer, at: line.keyword.at });
        }
    }

    /// `use_vmac [NAME]`.
    fn vmac(&mut self, statement: &Statement) -> Vmac {
        self.no_block(statement);
        let mut words = statement.arguments.iter();
        let mut vmac = Vmac::default();
        while let Some(word) = words.next() {
            match word.text.as_str() {
                "name" => vmac.name = words.next().map(|word| word.text.clone()),
                text if text.contains(':') => {
                    let message = format!("a custom MAC address ({text}) is not supported yet");
                    self.report.warn(
                        word.at,
                        message,
                        "the virtual MAC address is always 00:00:5e:00:01:VRID",
                    );
                }
                "netlink_notify_msg" => {}
                "group" => {
                    words.next();
                    self.report.warn(
                        word.at,
                        "the group option of use_vmac is not supported yet",
                        "",
                    );
                }
                text if vmac.name.is_none() => vmac.name = Some(text.to_owned()),
                text => {
                    let message = format!("{text:?} after use_vmac is ignored");
                    self.report.warn(word.at, message, "write only use_vmac NAME");
                }
            }
        }
        vmac
    }

    /// Appends the lines of `virtual_routes` or `virtual_rules` to `list`.
    fn routing_block<T>(
        &mut self,
        statement: &Statement,
        block: Block,
        read: impl Fn(&[&str]) -> (Option<T>, Vec<Problem>),
        list: &mut Vec<T>,
        places: &mut Positions,
    ) {
        for line in self.block(statement).unwrap_or_default() {
            if let Some(item) = self.routing_line(line, block, &read) {
                places.add(format!("{}.{}", statement.name(), list.len()), line.keyword.at);
                list.push(item);
            }
        }
    }

    /// Parses a route or rule. `read` reports problems by word index, which is mapped to a file
    /// position.
    fn routing_line<T>(
        &mut self,
        line: &Statement,
        block: Block,
        read: impl Fn(&[&str]) -> (Option<T>, Vec<Problem>),
    ) -> Option<T> {
        self.no_block(line);
        let words: Vec<&Word> = line.words().collect();
        let texts: Vec<&str> = words.iter().map(|word| word.text.as_str()).collect();
        let (value, problems) = read(&texts);
        let at = |word: usize| words.get(word).map_or(line.keyword.at, |word| word.at);
        for problem in problems {
            match problem {
                Problem::Invalid { word, message, hint } => {
                    self.report.error(at(word), message, hint);
                }
                Problem::Unsupported { word, .. } => {
                    let name = texts.get(word).copied().unwrap_or_default();
                    let note = keywords::find(block, name).map_or("", |known| known.note);
                    let message = format!("`{name}` is not supported yet: {note}");
                    self.report.warn(at(word), message, "");
                }
            }
        }
        value
    }
}
