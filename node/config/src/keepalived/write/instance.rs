//! Writes `vrrp_instance` with one director's priority, interface and source address.

use std::net::IpAddr;

use leasehold_model::{
    Adverts, AntiReplay, Auth, AuthHmac, Family, ForeignMaster, HmacKey, HmacMode, Instance,
    Network, Notify, OWNER, Route, RouteKind, Rule, Scope, Vip, Vmac, VrrpVersion,
};

use super::{UNWRITABLE_TEXT, Writer, global, push, words};
use crate::document::rebalanced;
use crate::keepalived::keywords::values::Spelled;

/// The priority written for a spare director: the lowest that keepalived accepts.
const SPARE: u8 = 1;
/// Words that `use_vmac` would read as an option instead of an interface name.
const VMAC_WORDS: [&str; 3] = ["name", "netlink_notify_msg", "group"];

impl Writer<'_> {
    pub(super) fn instances(&mut self) {
        let rebalanced = rebalanced(self.config);
        for (name, instance) in self.config.instances_at(self.director) {
            self.named_block("vrrp_instance", "instance", name, |writer| {
                writer.instance(name, instance);
                if rebalanced.contains(name) {
                    writer.leave_out(
                        "rebalance",
                        "keepalived moves nothing between equal priorities",
                    );
                }
            });
        }
    }

    fn instance(&mut self, name: &str, instance: &Instance) {
        self.line("state BACKUP");
        let interface = self.name(instance.interface_at(self.director));
        self.line(&format!("interface {interface}"));
        if interface == "lo" {
            self.leave_out(
                "interface",
                "keepalived can't run an instance on lo; use a real interface",
            );
        }
        self.flag("dont_track_primary", instance.dont_track_primary);
        if let Some(vmac) = &instance.use_vmac {
            self.vmac(vmac);
        }
        self.optional("virtual_router_id", Some(instance.virtual_router_id));
        self.priority(instance);
        self.line(&format!("advert_int {}", words::seconds(instance.advert_int_ms)));
        self.preemption(instance);
        self.adverts(instance);
        if let Some(auth) = &instance.authentication {
            self.authentication(instance, auth);
        }
        self.garp("garp", &instance.garp);
        let own = |written: &str| instance.interface_name_at(written, self.director).to_owned();
        self.tracking(&instance.tracking_at(self.director), own);
        if instance.follow_role {
            self.leave_out("follow_role", "keepalived treats the standbys as faulty");
        }
        if instance.retry_notify_master {
            self.leave_out("retry_notify_master", "keepalived runs the script once");
        }
        if instance.shared {
            self.leave_out(
                "shared",
                "keepalived can't share a VIP: only one director holds it at a time",
            );
        }
        if instance.cloud.is_some() {
            self.leave_out("cloud", "keepalived needs a notify_master script to move the address");
        }
        if instance.client_check.is_some() {
            self.leave_out("client_check", "keepalived's backups do not check the master");
        }
        if !instance.track_gateway.is_empty() {
            self.leave_out(
                "track_gateway",
                "keepalived can't track a gateway; use a vrrp_script instead",
            );
        }
        self.vips(instance, "virtual_ipaddress", &instance.virtual_ipaddress);
        // keepalived 2.2.7 does not know this keyword, and only VRRPv3 needs it.
        let is_v3 = instance.version(&self.config.global) == VrrpVersion::V3;
        self.flag("no_virtual_ipaddress", is_v3 && instance.virtual_ipaddress.is_empty());
        let excluded = &instance.virtual_ipaddress_excluded;
        self.vips(instance, "virtual_ipaddress_excluded", excluded);
        let routes = instance.virtual_routes.iter().map(|route| self.route(instance, route));
        let routes: Vec<String> = routes.collect();
        self.list("virtual_routes", &routes);
        let rules = instance.virtual_rules.iter().map(|rule| self.rule(instance, rule));
        let rules: Vec<String> = rules.collect();
        self.list("virtual_rules", &rules);
        self.instance_notify(name, instance);
    }

    fn priority(&mut self, instance: &Instance) {
        let priority = match instance.priority_of(self.director) {
            0 => {
                let director = self.director;
                let why =
                    "keepalived needs a priority for each director, so the export uses priority 1";
                self.at_named("director", director, |writer| writer.leave_out("priority", why));
                SPARE
            }
            given => given,
        };
        self.optional("priority", Some(priority));
    }

    fn preemption(&mut self, instance: &Instance) {
        let owned = instance.directors.values().any(|director| director.priority == Some(OWNER));
        if !instance.preempt && owned {
            let why = "in keepalived, the address owner (priority 255) always preempts";
            self.leave_out("preempt", why);
        } else if !instance.preempt {
            self.line("nopreempt");
        }
        if instance.preempt_delay_ms == 0 {
            return;
        }
        match instance.preempt {
            true => {
                self.line(&format!("preempt_delay {}", words::seconds(instance.preempt_delay_ms)));
            }
            false => self.leave_out("preempt_delay_ms", "it has no effect: preempt is false"),
        }
    }

    fn adverts(&mut self, instance: &Instance) {
        let Adverts {
            version,
            mcast_dst_ip,
            unicast_peer,
            unicast_ttl,
            v3_checksum_as_v2,
            foreign_master,
            auth_hmac,
        } = &instance.adverts;
        if let Some(auth) = auth_hmac {
            self.auth_hmac(auth);
        }
        let fraction =
            instance.family() == Family::Inet && !instance.advert_int_ms.is_multiple_of(1000);
        let is_v3 = self.config.global.vrrp_version == Some(VrrpVersion::V3);
        // keepalived defaults to version 2, which would round a fractional interval.
        let version = version.or((fraction && !is_v3).then_some(VrrpVersion::V3));
        self.optional("version", version.map(VrrpVersion::word));
        let source = instance.directors.get(self.director).and_then(|director| director.src_ip);
        let word = if unicast_peer.is_empty() { "mcast_src_ip" } else { "unicast_src_ip" };
        self.optional(word, source);
        match mcast_dst_ip {
            Some(_) if !unicast_peer.is_empty() => {
                self.leave_out("mcast_dst_ip", "it has no effect together with unicast_peer");
            }
            Some(IpAddr::V6(group)) if !global::is_link_local(*group) => {
                self.leave_out(
                    "mcast_dst_ip",
                    "keepalived accepts only link-local multicast groups",
                );
            }
            group => self.optional("mcast_dst_ip", *group),
        }
        self.peers(instance, source);
        match unicast_ttl {
            Some(_) if unicast_peer.is_empty() => {
                self.leave_out("unicast_ttl", "it has no effect without unicast_peer");
            }
            ttl => self.optional("unicast_ttl", *ttl),
        }
        self.flag("v3_checksum_as_v2", *v3_checksum_as_v2);
        match foreign_master {
            ForeignMaster::Warn => {}
            ForeignMaster::Yield => {
                self.leave_out(
                    "foreign_master",
                    "keepalived has no such setting; it always yields to a master with a higher \
                     priority",
                );
            }
        }
    }

    /// Writes `unicast_peer` without this director's own address.
    fn peers(&mut self, instance: &Instance, source: Option<IpAddr>) {
        let all = &instance.adverts.unicast_peer;
        if all.is_empty() {
            return;
        }
        let mut others: Vec<&IpAddr> = all.iter().filter(|peer| Some(**peer) != source).collect();
        if others.is_empty() {
            // Keep the director's own address: with an empty list, keepalived would use multicast.
            others.extend(all);
        }
        if let Some(source) = source.filter(|source| !all.contains(source)) {
            let why = format!(
                "this director's src_ip {source} is not in the list, so the other directors send \
                 it no adverts"
            );
            self.leave_out("unicast_peer", why);
        }
        if instance.family() == Family::Inet6 && source.is_none() {
            let director = self.director;
            let why = "src_ip is not set, so keepalived will send IPv6 adverts from the \
                       interface's link-local address";
            self.at_named("director", director, |writer| writer.leave_out("src_ip", why));
        }
        self.list("unicast_peer", &others);
    }

    fn vmac(&mut self, vmac: &Vmac) {
        let Vmac { name, xmit_base } = vmac;
        let known = |name: &&String| !VMAC_WORDS.contains(&name.as_str()) && !name.contains(':');
        match name {
            None => self.line("use_vmac"),
            Some(own) => match name.as_ref().filter(known).and_then(|own| words::word(own)) {
                Some(own) => self.line(&format!("use_vmac {own}")),
                None => {
                    self.line("use_vmac");
                    let why = format!("keepalived can't read {own:?} as a name");
                    self.at("use_vmac", |writer| writer.leave_out("name", why));
                }
            },
        }
        self.flag("vmac_xmit_base", *xmit_base);
    }

    fn authentication(&mut self, instance: &Instance, auth: &Auth) {
        let Auth { auth_type, auth_pass } = auth;
        if instance.version(&self.config.global) == VrrpVersion::V3 {
            return self.leave_out("authentication", "VRRPv3 has no authentication");
        }
        let Some(auth_pass) = words::word(auth_pass).filter(|pass| self.fits(pass)) else {
            return self.leave_out("authentication", UNWRITABLE_TEXT);
        };
        self.block("authentication", |writer| {
            writer.line(&format!("auth_type {}", auth_type.word()));
            writer.line(&format!("auth_pass {auth_pass}"));
        });
    }

    fn auth_hmac(&mut self, auth: &AuthHmac) {
        let line = |key: &HmacKey| Some(format!("key {} {}", key.id, words::word(&key.value)?));
        let Some(keys) = auth.keys.iter().map(line).collect::<Option<Vec<_>>>() else {
            return self.leave_out("auth_hmac", UNWRITABLE_TEXT);
        };
        let mode = HmacMode::NAMED.iter().find(|(_, mode)| *mode == auth.mode);
        self.block("auth_hmac", |writer| {
            keys.iter().for_each(|key| writer.line(key));
            writer.optional("active_key", Some(auth.active_key));
            writer.optional("mode", mode.map(|(word, _)| word));
            writer.flag("anti_replay monotonic", auth.anti_replay == AntiReplay::Monotonic);
            writer.optional("time_window", auth.time_window_s);
        });
    }

    fn vips(&mut self, instance: &Instance, word: &str, vips: &[Vip]) {
        let lines: Vec<String> = vips.iter().map(|vip| self.vip(instance, vip)).collect();
        for (index, vip) in vips.iter().enumerate() {
            if vip.address.is_ipv6() && vip.scope != Scope::Global {
                let why = "keepalived accepts no scope for an IPv6 address; the kernel derives it \
                           from the address";
                self.at_named(word, &index.to_string(), |writer| writer.leave_out("scope", why));
            }
        }
        self.list(word, &lines);
    }

    fn vip(&mut self, instance: &Instance, vip: &Vip) -> String {
        let Vip { address, prefix, dev, label: _, broadcast, scope } = vip;
        let mut line = format!("{address}/{prefix}");
        push(&mut line, "brd", *broadcast);
        // `dev` defaults to the instance's interface.
        let dev = dev.as_ref().filter(|dev| **dev != instance.interface);
        let dev = dev.map(|dev| instance.interface_name_at(dev, self.director));
        push(&mut line, "dev", dev.map(|dev| self.name(dev)));
        let has_scope = *scope != Scope::Global && address.is_ipv4();
        push(&mut line, "scope", has_scope.then(|| scope.word()));
        let label = instance.label_of(vip, self.director);
        push(&mut line, "label", label.map(|label| self.name(&label)));
        line
    }

    fn route(&mut self, instance: &Instance, route: &Route) -> String {
        let Route { to, kind, via, dev, src, table, metric, scope, mtu, onlink } = route;
        let mut line = match kind {
            RouteKind::Unicast => "",
            RouteKind::Blackhole => "blackhole ",
            RouteKind::Unreachable => "unreachable ",
            RouteKind::Prohibit => "prohibit ",
        }
        .to_owned();
        line.push_str(&to.as_ref().map_or("default".to_owned(), network));
        push(&mut line, "via", *via);
        let dev = dev.as_ref().map(|dev| instance.interface_name_at(dev, self.director));
        push(&mut line, "dev", dev.map(|dev| self.name(dev)));
        push(&mut line, "src", *src);
        push(&mut line, "table", *table);
        push(&mut line, "metric", *metric);
        push(&mut line, "scope", scope.map(Scope::word));
        push(&mut line, "mtu", *mtu);
        line.push_str(if *onlink { " onlink" } else { "" });
        line
    }

    fn rule(&mut self, instance: &Instance, rule: &Rule) -> String {
        let Rule { from, to, iif, oif, fwmark, priority, table } = rule;
        let mut line = String::new();
        push(&mut line, "from", from.as_ref().map(network));
        push(&mut line, "to", to.as_ref().map(network));
        for (word, interface) in [("iif", iif), ("oif", oif)] {
            let interface =
                interface.as_ref().map(|name| instance.interface_name_at(name, self.director));
            push(&mut line, word, interface.map(|name| self.name(name)));
        }
        push(&mut line, "fwmark", *fwmark);
        push(&mut line, "priority", *priority);
        push(&mut line, "table", Some(*table));
        line.trim_start().to_owned()
    }

    /// Writes the notify settings. Per-director settings override the instance's.
    fn instance_notify(&mut self, name: &str, instance: &Instance) {
        let mut notify = instance.notify_at(self.director);
        let groups = self.config.sync_groups.values();
        let mut of_groups =
            groups.filter(|group| group.members.iter().any(|member| member == name));
        if of_groups
            .any(|group| group.notify_at(self.director).notify_priority_changes == Some(true))
        {
            // Write `off` explicitly, or keepalived would inherit `on` from the sync group.
            notify.notify_priority_changes.get_or_insert(false);
        }
        let own = instance.directors.get(self.director).map(|director| &director.notify);
        let is_own = |word: &str| {
            let mut scripts = own.map(Notify::scripts).into_iter().flatten();
            scripts.any(|(name, script)| name == word && script.is_some())
        };
        self.notify(&notify, is_own);
    }
}

fn network(network: &Network) -> String {
    format!("{}/{}", network.address, network.prefix)
}
