//! Validates real servers and sorry servers.

use std::collections::BTreeMap;
use std::net::{IpAddr, SocketAddr};

use leasehold_model::{Config, Family, Forward, RealServer, Service, ServiceMatch, VirtualServer};

use super::Check;
use super::service::unusable;
use super::virtual_server::has_address;

impl Check {
    pub(super) fn real_servers(
        &mut self,
        config: &Config,
        server: &VirtualServer,
        matches: &[ServiceMatch],
    ) {
        if server.real_servers.is_empty() && server.sorry_server.is_none() {
            let message =
                "the virtual server has no real server and no sorry_server, so clients are refused";
            self.warn_at("real_server", message, "add at least one real_server");
        }
        let is_nat = |real: &RealServer| real.lb_kind == Some(Forward::Nat);
        self.source_nat(
            server.source_nat.is_on(),
            server.lb_kind == Forward::Nat || server.real_servers.iter().any(is_nat),
        );
        let mut seen: BTreeMap<SocketAddr, usize> = BTreeMap::new();
        for (index, real) in server.real_servers.iter().enumerate() {
            self.at_path(&["real_server", &index.to_string()], |check| {
                let kind = real.lb_kind.unwrap_or(server.lb_kind);
                check.at("address", |check| {
                    if let Some(first) = seen.insert(real.address, index) {
                        let number = first + 1;
                        check.error(
                            format!("{} is already listed as real server {number}", real.address),
                            "list each address and port once; use weight to give a real server \
                             more traffic",
                        );
                    }
                    check.target(server, matches, real.address, kind);
                });
                check.source_nat(real.source_nat, kind == Forward::Nat);
                check.thresholds(real);
                check.if_set("virtualhost", real.virtualhost.as_deref(), Self::host);
                check.if_set("notify_up", real.notify_up.as_deref(), Self::program);
                check.if_set("notify_down", real.notify_down.as_deref(), Self::program);
                check.alert(config, real.smtp_alert);
                check.checks(config, server, real);
            });
        }
    }

    pub(super) fn sorry_server(&mut self, server: &VirtualServer, matches: &[ServiceMatch]) {
        let Some(sorry) = &server.sorry_server else { return };
        let kind = sorry.lb_kind.unwrap_or(server.lb_kind);
        self.at("sorry_server", |check| {
            check.target(server, matches, sorry.address, kind);
            if server.real_servers.iter().any(|real| real.address == sorry.address) {
                let message =
                    format!("{} is both the sorry server and a real server", sorry.address);
                check.error(
                    message,
                    "use a different server; the sorry_server is the fallback for when the real \
                     servers are down",
                );
            }
        });
    }

    /// Checks the address that packets are forwarded to.
    fn target(
        &mut self,
        server: &VirtualServer,
        matches: &[ServiceMatch],
        address: SocketAddr,
        kind: Forward,
    ) {
        let ip = address.ip();
        if let Some((ip, why)) = unusable(ip) {
            self.error(format!("{ip} {why}"), "a real server must have a unicast address");
        }
        // NAT to another port of the VIP is a common way to reach a program on the holder.
        let is_own = |service: &ServiceMatch| {
            let ServiceMatch::Address { address: vip, port } = *service else { return false };
            vip == ip && (kind != Forward::Nat || [0, port].contains(&address.port()))
        };
        if matches.iter().any(is_own) {
            self.warn(
                format!(
                    "{address} is the virtual server's address, so the holder does not forward \
                     to this real server but replies itself"
                ),
                "use the real server's own address, unless this is intended",
            );
        }
        if matches!(ip, IpAddr::V6(v6) if v6.is_unicast_link_local()) {
            self.error(
                format!(
                    "{ip} is link-local, and the kernel does not forward to link-local addresses"
                ),
                "give the real server a routable address, for example in fd00::/8",
            );
        }
        let is_mixed = matches.iter().any(|service| service.family() != Family::of(ip));
        if is_mixed && matches!(kind, Forward::Nat | Forward::Dr) {
            self.error(
                format!("{ip} has a different address family than the virtual server"),
                "only TUN can connect IPv4 and IPv6",
            );
        }
        self.port(server, matches, address, kind);
    }

    /// Only NAT rewrites the port, so with DR and TUN the real server needs the service's port.
    fn port(
        &mut self,
        server: &VirtualServer,
        matches: &[ServiceMatch],
        address: SocketAddr,
        kind: Forward,
    ) {
        if let Service::Address(first) = server.service
            && server.has_port_set()
            && address.port() != first.port()
        {
            return self.error(
                format!("port {} differs from the virtual server's port {}", address.port(), first.port()),
                "with extra_ports or extra_protocols each packet keeps its port; to change a port, give it a virtual server of its own",
            );
        }
        let name = match kind {
            Forward::Nat => return,
            Forward::Dr => "DR",
            Forward::Tun(_) => "TUN",
        };
        // With port 0, each packet keeps its destination port. A group with several ports needs
        // this.
        let marks = !matches.is_empty() && !has_address(matches);
        if address.port() == 0 && (marks || matches!(server.service, Service::Group(_))) {
            return;
        }
        if marks {
            return self.error(
                format!(
                    "port {} has no effect: {name} keeps the port of each packet",
                    address.port()
                ),
                "use port 0 with a firewall mark; give the virtual server's check a `port`",
            );
        }
        let different_port = matches.iter().find_map(|service| match service {
            ServiceMatch::Address { port, .. } => {
                Some(*port).filter(|port| *port != address.port())
            }
            ServiceMatch::Fwmark { .. } => None,
        });
        if let Some(port) = different_port {
            self.error(
                format!("port {} differs from the virtual server's port {port}", address.port()),
                &format!("{name} can't change the port; only NAT can"),
            );
        }
    }

    fn source_nat(&mut self, is_set: bool, has_nat: bool) {
        if is_set && !has_nat {
            self.warn_at(
                "source_nat",
                "source_nat has no effect with DR or TUN",
                "remove it, or set lb_kind = \"NAT\"",
            );
        }
    }

    fn thresholds(&mut self, real: &RealServer) {
        if real.lthreshold > real.uthreshold {
            let lower = real.lthreshold;
            let upper = real.uthreshold;
            self.error_at(
                "lthreshold",
                format!("lthreshold {lower} is above uthreshold {upper}"),
                "reduce lthreshold; a full real server is used again when its connection \
                 count falls below lthreshold",
            );
        }
    }
}
