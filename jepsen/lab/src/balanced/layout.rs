//! The services of a site, its addresses, and their configuration for Leasehold and for keepalived.

use std::net::{IpAddr, Ipv6Addr, SocketAddr};

pub(super) const INSTANCE: &str = "VI_1";

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Method {
    /// Not balanced: the server runs on the holder.
    Local,
    Nat,
    /// Masquerade, which uses the holder's own address.
    SourceNat,
    /// As in the README, with real servers on the clients' network.
    SourceVip,
    Direct,
    Tunnel,
}

impl Method {
    pub fn name(self) -> &'static str {
        match self {
            Method::Local => "local",
            Method::Nat => "NAT",
            Method::SourceNat => "masquerade",
            Method::SourceVip => "source NAT from the VIP",
            Method::Direct => "DR",
            Method::Tunnel => "TUN",
        }
    }

    pub(super) fn place(self) -> Option<Place> {
        match self {
            Method::Local => None,
            Method::Nat | Method::SourceNat => Some(Place::Behind),
            Method::SourceVip => Some(Place::Near),
            Method::Direct | Method::Tunnel => Some(Place::WithVip),
        }
    }

    fn lb_kind(self) -> &'static str {
        if self.place() == Some(Place::WithVip) { self.name() } else { "NAT" }
    }

    fn source_nat(self) -> &'static str {
        match self {
            Method::SourceNat => "true",
            Method::SourceVip => "\"vip\"",
            Method::Local | Method::Nat | Method::Direct | Method::Tunnel => "false",
        }
    }
}

/// Where real servers are.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Place {
    /// On the directors' second network.
    Behind,
    /// On the clients' network.
    Near,
    /// There too, with the VIP on `lo`.
    WithVip,
}

impl Place {
    /// The first server's number on its network.
    pub(super) fn first(self) -> u16 {
        if self == Place::Near { 30 } else { 20 }
    }
}

#[derive(Clone, Debug)]
pub struct Layout {
    /// Each service's method and scheduler. The services have one VIP, and a port each.
    pub services: Vec<(Method, &'static str)>,
    /// The number of real servers of each service.
    pub servers: u16,
    /// Not with DR, TUN or keepalived.
    pub is_ipv6: bool,
    /// The lines of Leasehold's `[global]`.
    pub global: String,
    /// Further lines of each of Leasehold's virtual servers.
    pub settings: &'static str,
    /// Each service has a twin for UDP.
    pub has_udp: bool,
}

impl Layout {
    /// Two real servers for each method, with `rr` and IPv4.
    pub fn new(dataplane: &str, methods: &[Method]) -> Layout {
        Layout {
            services: methods.iter().map(|method| (*method, "rr")).collect(),
            servers: 2,
            is_ipv6: false,
            global: format!("dataplane = \"{dataplane}\"\n"),
            settings: "",
            has_udp: false,
        }
    }

    fn host(&self, is_back: bool, nth: u16) -> IpAddr {
        match (self.is_ipv6, is_back) {
            (false, false) => [192, 168, 1, nth as u8].into(),
            (false, true) => [10, 9, 0, nth as u8].into(),
            (true, false) => Ipv6Addr::new(0xfd77, 0, 0, 0, 0, 0, 0, nth).into(),
            (true, true) => Ipv6Addr::new(0xfd09, 0, 0, 0, 0, 0, 0, nth).into(),
        }
    }

    pub fn vip(&self) -> IpAddr {
        self.host(false, 100)
    }

    /// The second VIP, through which the real servers of NAT reply.
    pub(super) fn gateway(&self) -> IpAddr {
        self.host(true, 254)
    }

    pub fn address(&self, service: usize) -> SocketAddr {
        (self.vip(), 801 + service as u16).into()
    }

    /// Each virtual server's address, protocol, method and scheduler.
    pub(super) fn balanced(
        &self,
    ) -> impl Iterator<Item = (SocketAddr, &'static str, Method, &'static str)> {
        let protocols = if self.has_udp { &["tcp", "udp"][..] } else { &["tcp"] };
        let all = self.services.iter().enumerate().filter(|(_, (it, _))| *it != Method::Local);
        all.flat_map(move |(nth, &(method, scheduler))| {
            protocols.iter().map(move |it| (self.address(nth), *it, method, scheduler))
        })
    }

    pub(super) fn real_servers(&self, method: Method) -> impl Iterator<Item = IpAddr> {
        method.place().into_iter().flat_map(move |place| {
            (0..self.servers).map(move |nth| self.host(place == Place::Behind, place.first() + nth))
        })
    }

    /// Leasehold's configuration.
    pub fn document(&self) -> String {
        let length = if self.is_ipv6 { 64 } else { 24 };
        let mut text = format!(
            "[global]\n{}[instance.{INSTANCE}]\nvirtual_router_id = 51\ninterface = \"eth0\"\n\
             virtual_ipaddress = [\"{}/{length}\", {{ address = \"{}/{length}\", dev = \"eth1\" }}]\n\
             director.ds1.priority = 150\n",
            self.global,
            self.vip(),
            self.gateway()
        );
        for (address, protocol, method, scheduler) in self.balanced() {
            let entry = |ip| SocketAddr::new(ip, address.port()).to_string();
            let real_servers = Vec::from_iter(self.real_servers(method).map(entry));
            text += &format!(
                "[[virtual_server]]\naddress = \"{address}\"\ncheck = \"tcp\"\nlb_kind = \"{}\"\n\
                 source_nat = {}\nlb_algo = \"{scheduler}\"\nflags = [{}]\n\
                 protocol = \"{protocol}\"\n{}\nreal_server = {real_servers:?}\n",
                method.lb_kind(),
                method.source_nat(),
                if scheduler == "mh" { "\"mh-port\"" } else { "" },
                self.settings
            );
        }
        text
    }

    /// Adds the gateway to the keepalived.conf of a pair.
    pub(super) fn keepalived_vips(&self, config: &str) -> String {
        config.replace("dev eth0\n", &format!("dev eth0\n{}/24 dev eth1\n", self.gateway()))
    }

    /// Adds the sync daemon and the virtual servers too.
    pub(super) fn keepalived(&self, config: &str) -> String {
        let sync = format!("global_defs {{\nlvs_sync_daemon eth1 {INSTANCE}");
        let mut text = self.keepalived_vips(config).replace("global_defs {", &sync);
        for (address, protocol, method, scheduler) in self.balanced() {
            let port = address.port();
            let entry = |ip| format!("real_server {ip} {port} {{\nweight 1\n}}\n");
            text += &format!(
                "virtual_server {} {port} {{\nprotocol {}\nlb_algo {scheduler}\nlb_kind {}\n{}}}\n",
                address.ip(),
                protocol.to_uppercase(),
                method.lb_kind(),
                self.real_servers(method).map(entry).collect::<String>()
            );
        }
        text
    }

    pub(super) fn haproxy(&self) -> String {
        let mut text = "global\nnbthread 1\nmaxconn 9000\ndefaults\nmode tcp\ntimeout connect 5s\n\
                        timeout client 1h\ntimeout server 1h\n"
            .to_owned();
        for (address, _, method, _) in self.balanced() {
            let port = address.port();
            text += &format!("listen p{port}\nbind :{port}\n");
            text.extend(self.real_servers(method).map(|ip| format!("server {ip} {ip}:{port}\n")));
        }
        text
    }
}
