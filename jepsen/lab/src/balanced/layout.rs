//! The services of a site, its addresses, and their configuration for Leasehold and for keepalived.

use std::net::{IpAddr, Ipv6Addr, SocketAddr};

pub(super) const INSTANCE: &str = "VI_1";

/// The first real server's number on its network.
pub(super) const FIRST_SERVER: u16 = 20;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Method {
    /// Not balanced: the server runs on the holder.
    Local,
    Nat,
    SourceNat,
    Direct,
    Tunnel,
}

impl Method {
    pub fn name(self) -> &'static str {
        match self {
            Method::Local => "local",
            Method::Nat => "NAT",
            Method::SourceNat => "source NAT",
            Method::Direct => "DR",
            Method::Tunnel => "TUN",
        }
    }

    /// Whether the real servers are on the directors' second network.
    pub(super) fn is_nat(self) -> bool {
        matches!(self, Method::Nat | Method::SourceNat)
    }

    fn lb_kind(self) -> &'static str {
        if self.is_nat() { "NAT" } else { self.name() }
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
}

impl Layout {
    /// Two real servers for each method, with `rr` and IPv4.
    pub fn new(dataplane: &str, methods: &[Method]) -> Layout {
        Layout {
            services: methods.iter().map(|method| (*method, "rr")).collect(),
            servers: 2,
            is_ipv6: false,
            global: format!("dataplane = \"{dataplane}\"\n"),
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

    pub(super) fn vip(&self) -> IpAddr {
        self.host(false, 100)
    }

    /// The second VIP, through which the real servers of NAT reply.
    pub(super) fn gateway(&self) -> IpAddr {
        self.host(true, 254)
    }

    pub fn address(&self, service: usize) -> SocketAddr {
        (self.vip(), 801 + service as u16).into()
    }

    /// Each balanced service's address, method and scheduler.
    pub(super) fn balanced(&self) -> impl Iterator<Item = (SocketAddr, Method, &'static str)> {
        let all = self.services.iter().enumerate();
        let all = all.map(|(nth, (method, scheduler))| (self.address(nth), *method, *scheduler));
        all.filter(|(_, method, _)| *method != Method::Local)
    }

    fn real_servers(&self, method: Method) -> impl Iterator<Item = IpAddr> {
        (0..self.servers).map(move |nth| self.host(method.is_nat(), FIRST_SERVER + nth))
    }

    /// Leasehold's configuration, without the first `left_out` real servers of each service.
    pub(super) fn document(&self, left_out: usize) -> String {
        let length = if self.is_ipv6 { 64 } else { 24 };
        let mut text = format!(
            "[global]\n{}[instance.{INSTANCE}]\nvirtual_router_id = 51\ninterface = \"eth0\"\n\
             virtual_ipaddress = [\"{}/{length}\", {{ address = \"{}/{length}\", dev = \"eth1\" }}]\n\
             director.ds1.priority = 150\n",
            self.global,
            self.vip(),
            self.gateway()
        );
        for (address, method, scheduler) in self.balanced() {
            let entry = |ip| SocketAddr::new(ip, address.port()).to_string();
            let real_servers = Vec::from_iter(self.real_servers(method).skip(left_out).map(entry));
            text += &format!(
                "[[virtual_server]]\naddress = \"{address}\"\ncheck = \"tcp\"\nlb_kind = \"{}\"\n\
                 source_nat = {}\nlb_algo = \"{scheduler}\"\nflags = [{}]\n\
                 real_server = {real_servers:?}\n",
                method.lb_kind(),
                method == Method::SourceNat,
                if scheduler == "mh" { "\"mh-port\"" } else { "" }
            );
        }
        text
    }

    /// Adds the gateway and the virtual servers to the keepalived.conf of a pair.
    pub(super) fn keepalived(&self, config: &str) -> String {
        let vips = format!("dev eth0\n{}/24 dev eth1\n", self.gateway());
        let mut text = config.replace("dev eth0\n", &vips);
        for (address, method, scheduler) in self.balanced() {
            let port = address.port();
            let entry = |ip| format!("real_server {ip} {port} {{\nweight 1\n}}\n");
            text += &format!(
                "virtual_server {} {port} {{\nprotocol TCP\nlb_algo {scheduler}\nlb_kind {}\n{}}}\n",
                address.ip(),
                method.lb_kind(),
                self.real_servers(method).map(entry).collect::<String>()
            );
        }
        text
    }
}
