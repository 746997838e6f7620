//! The demo's hosts: three directors that balance one VIP over three web servers, and a client.

use std::net::{IpAddr, Ipv4Addr};
use std::path::Path;

use leasehold_lab::cluster::{Cluster, Plan};
use leasehold_lab::peers::web::{self, Web};
use leasehold_lab::{Host, Lan};

pub(super) const INSTANCE: &str = "VI_1";
pub(super) const VIP: IpAddr = IpAddr::V4(Ipv4Addr::new(192, 168, 1, 100));

/// The real servers' default gateway; it moves with the VIP.
const GATEWAY: &str = "10.9.0.254";

pub(super) struct RealServer {
    pub(super) host: Host,
    /// As the configuration has it, with the port.
    pub(super) address: String,
    /// `None` while the web server is stopped.
    pub(super) web: Option<Web>,
}

pub(super) struct DemoCluster {
    pub(super) real_servers: Vec<RealServer>,
    /// The network between the directors and the real servers.
    pub(super) back: Lan,
    pub(super) cluster: Cluster,
}

impl DemoCluster {
    /// Returns once the client gets an answer from the VIP.
    pub(super) fn start(binary: &Path, is_privileged: bool) -> anyhow::Result<DemoCluster> {
        let mut plan = Plan::as_shipped(binary.to_owned());
        let mut global = "";
        if !is_privileged {
            plan.profile = "lifetime";
            plan.run = vec!["--fence", "address-lifetime"];
            // The kernel may have IPVS, but its netlink commands need the real root.
            global = "[global]\ndataplane = \"nftables\"\n";
        }
        let cluster = Cluster::start(&plan)?;
        let (back, real_servers) = real_servers(&cluster)?;
        cluster.apply("toml", &(configuration(&real_servers) + global))?;
        cluster.wait_for_real_servers(cluster.wait_for_holder(INSTANCE)?, real_servers.len())?;
        cluster.wait_for("the first answer", |cluster| web::ask(&cluster.client, VIP))?;
        Ok(DemoCluster { real_servers, back, cluster })
    }
}

/// Creates the back-end network, with three hosts that each run a web server.
fn real_servers(cluster: &Cluster) -> anyhow::Result<(Lan, Vec<RealServer>)> {
    let back = Lan::new("back", "10.9.0.0/24", None)?;
    for (nth, node) in (11..).zip(cluster.nodes()) {
        back.attach(&node.host, "eth1", nth)?;
        node.host.sysctl("net.ipv4.ip_forward", "1")?;
    }
    let mut servers = Vec::new();
    for nth in 1..=3 {
        let host = Host::new(&format!("rs{nth}"))?;
        back.attach(&host, "eth0", nth)?;
        host.ip(&format!("route add default via {GATEWAY}"))?;
        let web = Some(Web::start(&host)?);
        servers.push(RealServer { host, address: format!("10.9.0.{nth}:80"), web });
    }
    Ok((back, servers))
}

fn configuration(servers: &[RealServer]) -> String {
    let real = |server: &RealServer| format!("    \"{}\",\n", server.address);
    let real: String = servers.iter().map(real).collect();
    format!(
        "[instance.{INSTANCE}]\nvirtual_router_id = 88\ninterface = \"eth0\"\npriority = 100\n\
         virtual_ipaddress = [\"{VIP}/24\", {{ address = \"{GATEWAY}/24\", dev = \"eth1\" }}]\n\
         [[virtual_server]]\naddress = \"{VIP}:80\"\nlb_algo = \"rr\"\ncheck = \"tcp\"\n\
         real_server = [\n{real}]\n"
    )
}
