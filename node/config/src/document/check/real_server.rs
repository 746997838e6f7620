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
        entrances: &[ServiceMatch],
    ) {
        if server.real_servers.is_empty() && server.sorry_server.is_none() {
            let message = "no real server and no sorry_server: clients are refused";
            self.at("real_server", |check| check.warn(message, "give at least one real_server"));
        }
        let mut seen: BTreeMap<SocketAddr, usize> = BTreeMap::new();
        for (index, real) in server.real_servers.iter().enumerate() {
            self.at_path(&["real_server", &index.to_string()], |check| {
                let kind = real.lb_kind.unwrap_or(server.lb_kind);
                check.at("address", |check| {
                    if let Some(first) = seen.insert(real.address, index) {
                        let number = first + 1;
                        check.error(
                            format!("{} is real server {number} already", real.address),
                            "one entry for each address and port; weight says how much it takes",
                        );
                    }
                    check.target(config, server, entrances, real.address, kind);
                });
                check.thresholds(real);
                if let Some(host) = &real.virtualhost {
                    check.at("virtualhost", |check| check.host(host));
                }
                let scripts = [("notify_up", &real.notify_up), ("notify_down", &real.notify_down)];
                for (name, script) in scripts {
                    check.at(name, |check| check.script(script.as_ref()));
                }
                check.alert(config, real.smtp_alert);
                check.checks(config, server, real);
            });
        }
    }

    pub(super) fn sorry_server(
        &mut self,
        config: &Config,
        server: &VirtualServer,
        entrances: &[ServiceMatch],
    ) {
        let Some(sorry) = &server.sorry_server else { return };
        let kind = sorry.lb_kind.unwrap_or(server.lb_kind);
        self.at("sorry_server", |check| {
            check.target(config, server, entrances, sorry.address, kind);
            if server.real_servers.iter().any(|real| real.address == sorry.address) {
                let message = format!("{} is a real server too", sorry.address);
                check.error(message, "a sorry_server serves when no real server can");
            }
        });
    }

    /// Checks the address that packets are forwarded to.
    fn target(
        &mut self,
        config: &Config,
        server: &VirtualServer,
        entrances: &[ServiceMatch],
        address: SocketAddr,
        kind: Forward,
    ) {
        let ip = address.ip();
        if let Some((ip, why)) = unusable(ip) {
            self.error(format!("{ip} {why}"), "a real server has a unicast address");
        }
        // NAT to another port of the VIP is a common way to reach a program on the holder.
        let is_own = |one: &ServiceMatch| {
            let ServiceMatch::Address { address: vip, port } = *one else { return false };
            vip == ip && (kind != Forward::Nat || [0, port].contains(&address.port()))
        };
        if entrances.iter().any(is_own) {
            self.warn(
                format!("{address} is the virtual server itself: the holder answers these clients"),
                "give the real server's own address, unless that is meant",
            );
        }
        if matches!(ip, IpAddr::V6(v6) if v6.is_unicast_link_local()) {
            self.error(
                format!("{ip} is an address of one link, and the kernel forwards to none such"),
                "give the real server an address of its network, in fd00::/8 for example",
            );
        }
        let family = |one: &ServiceMatch| match one {
            ServiceMatch::Address { address, .. } => Family::of(*address),
            ServiceMatch::Fwmark { family, .. } => *family,
        };
        let is_mixed = entrances.iter().any(|one| family(one) != Family::of(ip));
        if is_mixed && matches!(kind, Forward::Nat | Forward::Dr) {
            self.error(
                format!("{ip} is not of the service's address family"),
                "only TUN goes from one family to the other",
            );
        } else if is_mixed && config.global.lvs_sync_daemon.is_some() {
            self.error(
                format!(
                    "{ip} is not of the service's address family, and connections are synchronised"
                ),
                "the kernel has no lvs_sync_daemon with mixed families",
            );
        }
        self.port(server, entrances, address, kind);
    }

    /// Only NAT rewrites the port, so with DR and TUN the real server needs the service's port.
    fn port(
        &mut self,
        server: &VirtualServer,
        entrances: &[ServiceMatch],
        address: SocketAddr,
        kind: Forward,
    ) {
        let name = match kind {
            Forward::Nat => return,
            Forward::Dr => "DR",
            Forward::Tun(_) => "TUN",
        };
        // Port 0 keeps each packet's own port, as a group with several ports needs.
        let marks = !entrances.is_empty() && !has_address(entrances);
        if address.port() == 0 && (marks || matches!(server.service, Service::Group(_))) {
            return;
        }
        if marks {
            return self.error(
                format!(
                    "port {} has no effect: {name} keeps the port of each packet",
                    address.port()
                ),
                "port 0 with a firewall mark; a check has its port in `connect`",
            );
        }
        let other = entrances.iter().find_map(|one| match one {
            ServiceMatch::Address { port, .. } => {
                Some(*port).filter(|port| *port != address.port())
            }
            ServiceMatch::Fwmark { .. } => None,
        });
        if let Some(port) = other {
            self.error(
                format!("port {} is not the service's port {port}", address.port()),
                &format!("{name} can't change the port; only NAT can"),
            );
        }
    }

    fn thresholds(&mut self, real: &RealServer) {
        if real.lthreshold > real.uthreshold {
            let (lower, upper) = (real.lthreshold, real.uthreshold);
            self.at("lthreshold", |check| {
                check.error(
                    format!("lthreshold {lower} is above uthreshold, {upper}"),
                    "the kernel refuses it: lthreshold is where new connections begin again",
                );
            });
        }
    }
}
