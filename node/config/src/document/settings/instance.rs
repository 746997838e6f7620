//! `[instance.NAME]` and `[sync_group.NAME]`: virtual routers, their VIPs and their adverts.

use std::net::IpAddr;

use leasehold_model::{
    Adverts, AntiReplay, Auth, AuthHmac, AuthType, Candidate, ClientCheck, Family, ForeignMaster,
    Garp, HmacKey, HmacMode, Instance, Scope, SyncGroup, SyncGroupDirector, Vip, Vmac, VrrpVersion,
};

use super::cloud::cloud;
use super::notify::notify;
use super::route::{route, rule, scope};
use super::track::tracking;
use super::{UNREAD, ip, secret_url, switch};
use crate::document::codec::*;
use crate::document::read::At;
use crate::document::write::Layout::{Lines, Sections};
use crate::document::{self, canonical};

pub(super) fn instance() -> Settings<Instance> {
    settings! { Instance::new(1, "unread");
        /// The VRID. It must be unique per interface and address family, unless adverts go to
        /// different multicast groups.
        virtual_router_id: number(1..=255).required(),
        /// The interface of the VIPs.
        interface: text().required(),
        /// All eligible directors serve the VIPs at the same time, and routers spread the clients
        /// over them. Needs an interface without neighbours, such as `lo` or a dummy interface.
        shared: boolean(),
        /// The priority of directors that have no priority of their own.
        priority: number(1..=254).or("none: such a director ranks below all others"),
        /// The time between two adverts.
        advert_int_ms: number(10..=255_000).alias("advert_int"),
        /// The authentication of adverts; VRRPv2 only.
        authentication: authentication().optional(),
        /// Whether a director with a higher priority takes over from a healthy holder. If false,
        /// the first holder is chosen once every director has its first tracking results, or after
        /// 3 s.
        preempt: boolean().alias("nopreempt"),
        /// How long a director must have been eligible before it preempts.
        preempt_delay_ms: number(0..=1_000_000).alias("preempt_delay"),
        /// Whether the instance may leave a healthy holder for a director of equal priority that
        /// holds at least two leases fewer. Needs `preempt`.
        rebalance: boolean(),
        /// The VIPs, such as `"10.0.0.1/24"` or `"10.0.0.1/24 dev eth1"`; `[]` for none. An address
        /// may occur only once in the document, but an address in `fe80::/64` may occur once per
        /// link.
        virtual_ipaddress: list(vip()).layout(Lines).required(),
        /// Additional VIPs, of either address family, that are not listed in adverts.
        virtual_ipaddress_excluded: list(vip()).layout(Lines),
        adverts: adverts(),
        /// When to send gratuitous ARP and neighbour advertisements. Has the same keys as
        /// `global.garp`.
        garp: garp("garp").default_means("the cluster's"),
        /// Gives the VIPs a virtual MAC address that moves with them.
        use_vmac: switch(vmac(), "use_vmac", "true, false or a table"),
        /// The instance does not enter the FAULT state when its own interface is down.
        dont_track_primary: boolean(),
        /// Routers on the instance's interface that the holder should be able to reach; at most 8.
        track_gateway: set(ip()),
        /// What the other members check through the VIP: a TCP port of the first VIP, or a URL like
        /// an endpoint's, with a VIP as its host. If it fails, the instance moves.
        client_check: client_check().optional(),
        /// Whether the other members ping the VIPs, and warn if they stop answering.
        client_ping: boolean(),
        /// Routes that a director has while it holds the instance.
        virtual_routes: list(route()).layout(Lines),
        /// Routing rules that a director has while it holds the instance.
        virtual_rules: list(rule()).layout(Lines),
        tracking: tracking(),
        /// The VIPs follow a role, such as a database's primary. The tracked scripts and endpoints
        /// without a weight are meant to pass on one director only.
        follow_role: boolean(),
        notify: notify(),
        /// Repeats `notify_master` until it succeeds or the lease ends. Meanwhile the instance counts
        /// as down.
        retry_notify_master: boolean(),
        /// The cloud provider that must attach the addresses to the holder.
        cloud: cloud().optional(),
        /// Settings for individual directors.
        directors as "director": named(director()).layout(Sections),
    }
    .finish(|instance, _| canonical::instance(instance))
}

pub(super) fn sync_group() -> Settings<SyncGroup> {
    let director = settings! { SyncGroupDirector::default();
        tracking: tracking(),
        notify: notify(),
    };
    settings! { SyncGroup::default();
        /// The names of the member instances. An instance can be in only one sync group.
        members: set(text()).required(),
        tracking: tracking(),
        notify: notify(),
        /// Additional tracking, and other notify settings, for individual directors.
        directors as "director": named(director.table("a director")).layout(Sections),
    }
}

fn client_check() -> Codec<ClientCheck> {
    let port =
        number(1..=u16::MAX).expecting("a port or a URL").map(
            ClientCheck::Port,
            |check| match check {
                ClientCheck::Port(port) => Some(*port),
                ClientCheck::Url(_) => None,
            },
        );
    let url = secret_url().map(ClientCheck::Url, |check| match check {
        ClientCheck::Port(_) => None,
        ClientCheck::Url(url) => Some(url.clone()),
    });
    either(port, url)
}

fn director() -> Codec<Candidate> {
    settings! { Candidate::default();
        /// This director never holds the instance or its sync group, and needs neither their
        /// interfaces nor their scripts.
        never_holds: boolean(),
        /// This director's priority.
        priority: number(1..=255).or("the instance's"),
        /// This director's name for the instance's interface.
        interface: text().or("the instance's"),
        /// This director's names for other interfaces of the instance, such as `{ eth2 = "ens5" }`.
        /// They apply to VIPs, routes, rules and `track_interface`.
        interface_names: named(text()),
        /// The source address of this director's adverts.
        src_ip: ip().or("the interface's first address that is not a VIP"),
        tracking: tracking(),
        notify: notify(),
    }
    .table("a director")
}

fn adverts() -> Settings<Adverts> {
    settings! { Adverts::default();
        /// The version of VRRP.
        version: vrrp_version().or("the cluster's"),
        /// The multicast group of this instance's adverts.
        mcast_dst_ip: ip().or("the cluster's"),
        /// The addresses of all directors. Each director sends adverts to all addresses except its
        /// own.
        unicast_peer: set(ip()).default_means("multicast"),
        /// The TTL of unicast adverts.
        unicast_ttl: number(1..=255).or("255"),
        /// Leaves the pseudo-header out of the checksum of VRRPv3 over IPv4, as some routers do.
        v3_checksum_as_v2: boolean(),
        /// What to do about a VRRP router outside the cluster that has the same VRID. `"yield"`
        /// gives up the VIPs while that router sends adverts with an equal or higher priority.
        /// It also takes no VIP that a router without valid adverts has bound or answers for.
        foreign_master: choice([("warn", ForeignMaster::Warn), ("yield", ForeignMaster::Yield)]),
        /// Signs adverts as keepalived 2.4.2 and later do.
        auth_hmac: auth_hmac().optional(),
    }
}

pub(super) fn vrrp_version() -> Codec<VrrpVersion> {
    number(2..=3_u8).map(
        |number| if number == 2 { VrrpVersion::V2 } else { VrrpVersion::V3 },
        |version| Some(if *version == VrrpVersion::V2 { 2 } else { 3 }),
    )
}

fn authentication() -> Codec<Auth> {
    let methods = choice([("PASS", AuthType::Pass), ("AH", AuthType::Ah)]);
    settings! { Auth { auth_type: AuthType::Pass, auth_pass: String::new() };
        /// A plain password, or an IPsec authentication header.
        auth_type: methods.essential().alias("auth_type"),
        /// The password. Only its first eight bytes are used.
        auth_pass: text().essential().alias("auth_pass"),
    }
    .table("authentication")
}

fn auth_hmac() -> Codec<AuthHmac> {
    let key = settings! { HmacKey::default();
        /// The number by which adverts name the key.
        id: number(1..=255).essential(),
        /// 32 to 64 bytes, as text or as `hex:DIGITS`. `file:PATH` reads either from a file on each
        /// director.
        value: text().essential(),
    };
    settings! { AuthHmac::default();
        /// The keys that are accepted.
        keys: list(key.table("a key")).essential(),
        /// The id of the key that signs.
        active_key: number(1..=255).essential(),
        /// `"permissive"` accepts unsigned adverts too. `"receive-only"` also sends them.
        mode: choice(HmacMode::NAMED),
        /// `"monotonic"` does not compare an advert's time with the receiver's clock.
        anti_replay: choice(AntiReplay::NAMED),
        /// By how many seconds these may differ.
        time_window_s: number(1..=300).or("three advert intervals, at least 5"),
    }
    .table("auth_hmac")
}

/// keepalived's keywords for these settings begin with `prefix`.
pub(super) fn garp(prefix: &str) -> Codec<Garp> {
    let keyword = |name| format!("{prefix}_{name}");
    let seconds = || number(0..=86_400);
    settings! { Garp::default();
        /// The delay between a takeover and the second burst of announcements; 0 for no second
        /// burst.
        master_delay_s: seconds().or("5").alias(keyword("master_delay")),
        /// How many times each address is announced in a burst.
        master_repeat: number(1..=1000).or("5").alias(keyword("master_repeat")),
        /// The interval at which the holder repeats its announcements; 0 for never.
        master_refresh_s: seconds().or("0").alias(keyword("master_refresh")),
        /// How many times each address is announced in a periodic refresh.
        master_refresh_repeat: number(1..=1000).or("1").alias(keyword("master_refresh_repeat")),
        /// How long after an advert of lower priority the second burst of announcements is sent.
        lower_prio_delay_s: seconds().or("`master_delay_s`").alias(keyword("lower_prio_delay")),
        /// How many times each address is announced after an advert of lower priority is received.
        lower_prio_repeat:
            number(0..=1000).or("`master_repeat`").alias(keyword("lower_prio_repeat")),
    }
    .table("garp")
}

fn vmac() -> Settings<Vmac> {
    settings! { Vmac::default();
        /// The name of the macvlan interface.
        name: text().or("`vrrp.VRID` or `vrrp6.VRID`"),
        /// Sends adverts from the underlying interface. Required for unicast adverts.
        xmit_base: boolean().alias("vmac_xmit_base"),
    }
}

fn vip() -> Codec<Vip> {
    let table = vip_table();
    let line = move |text: &str, at: &At<'_>| match document::vip::settings(text) {
        Ok(settings) if settings.len() > 1 => at.as_table(&settings, &table.read),
        Ok(_) => parse_vip(text).or_else(|| {
            let hint = "for example \"10.0.0.1/24\" or \"fd00::1/64\"";
            at.refuse(format!("{text:?} is not a valid IP address"), hint)
        }),
        Err(why) => at.refuse(why, ""),
    };
    let short = custom_text(Shape::Text("address"), line, |_| None)
        .expecting("a table or a string such as \"10.0.0.1/24\"");
    either(short, vip_table())
}

fn vip_table() -> Codec<Vip> {
    let what = "an address such as 10.0.0.1 or fd00::1";
    let address = parsed(what, |text| Some(parse_vip(text)?.address), IpAddr::to_string);
    settings! { plain_vip(UNREAD.ip(), 0);
        /// The address, with or without `/PREFIX`.
        address: address.essential(),
        /// The prefix length.
        prefix: number(1..=128).always_written().default_means("as in `address`, or 32 or 128"),
        /// The interface of this VIP.
        dev: text().or("the instance's"),
        /// The address label, such as `"eth0:1"`; IPv4 only.
        label: text().optional(),
        /// The broadcast address.
        broadcast: from_str("an IPv4 address").optional(),
        /// The scope of the address.
        scope: scope(),
    }
    .finish(|vip, at| {
        if vip.prefix == 0 {
            let written = at.get("address").and_then(|at| parse_vip(at.value().as_str()?));
            vip.prefix = written.map_or(0, |written| written.prefix);
        }
    })
    .short_table("a virtual address", Short::Vip)
}

/// Parses `10.0.0.1/24`, or a bare address, which gets the prefix length 32 or 128.
fn parse_vip(text: &str) -> Option<Vip> {
    if let Some((address, prefix)) = text.split_once('/') {
        return Some(plain_vip(address.parse().ok()?, prefix.parse().ok()?));
    }
    let address = text.parse().ok()?;
    Some(plain_vip(address, Family::of(address).longest_prefix()))
}

fn plain_vip(address: IpAddr, prefix: u8) -> Vip {
    Vip { address, prefix, dev: None, label: None, broadcast: None, scope: Scope::Global }
}
