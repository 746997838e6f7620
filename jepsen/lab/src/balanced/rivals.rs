//! Sites that run keepalived, with IPVS or with HAProxy.

use std::fs;

use super::layout::INSTANCE;
use super::{Layout, Method, Site, System};
use crate::cluster::{Cluster, Pair, Router};
use crate::{LabError, Program, Result};

impl Site {
    /// With IPVS and its sync daemon. For source NAT, it has the usual rule of an operator.
    pub fn keepalived(layout: Layout) -> Result<Site> {
        let site = Site::at_rest(layout, Layout::keepalived)?;
        for node in site.cluster.nodes() {
            for (address, protocol, method, _) in site.layout.balanced() {
                let translation = match method {
                    Method::SourceNat => "masquerade".to_owned(),
                    Method::SourceVip => format!("snat to {}", address.ip()),
                    Method::Local | Method::Nat | Method::Direct | Method::Tunnel => continue,
                };
                node.host.sysctl("net.ipv4.vs.conntrack", "1")?;
                let table = format!(
                    "table ip operator {{ chain out {{ type nat hook postrouting priority srcnat; \
                     {protocol} dport {} {translation}; }}; }}",
                    address.port()
                );
                node.host.feed("nft", &["-f", "-"], &table)?;
            }
        }
        site.launch(System::Keepalived)
    }

    /// HAProxy runs on both hosts, and keepalived only moves the VIP. It balances no UDP.
    pub fn haproxy(layout: Layout) -> Result<Site> {
        const FILE: &str = "/run/haproxy.cfg";
        let site = Site::at_rest(Layout { has_udp: false, ..layout }, Layout::keepalived_vips)?;
        let start = |node: &crate::cluster::Node| {
            fs::write(node.host.file(FILE), site.layout.haproxy())
                .map_err(LabError::system(FILE))?;
            Program::new("haproxy", "haproxy").args(["-f", FILE]).start(&node.host)
        };
        let _processes = site.cluster.nodes().iter().map(start).collect::<Result<_>>()?;
        site.launch(System::Haproxy { _processes })
    }

    fn at_rest(layout: Layout, configure: fn(&Layout, &str) -> String) -> Result<Site> {
        let routers = vec![Router { name: INSTANCE.to_owned(), vrid: 51, vip: layout.vip() }];
        let pair = Pair { version: 2, advert_int: 1.0, routers, logs: None };
        let site = Site::around(Cluster::pair_at_rest(pair)?, 2, layout)?;
        for node in site.cluster.nodes() {
            let file = node.data_dir.join("keepalived.conf");
            fs::read_to_string(&file)
                .and_then(|config| fs::write(&file, configure(&site.layout, &config)))
                .map_err(LabError::system(file.display().to_string()))?;
        }
        Ok(site)
    }

    fn launch(mut self, system: System) -> Result<Site> {
        self.system = system;
        (0..2).try_for_each(|index| self.cluster.launch_again(index)).map(|()| self)
    }
}
