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

pub(super) struct DemoCluster {
    _real_servers: (Lan, Vec<Web>),
    pub(super) cluster: Cluster,
}

impl DemoCluster {
    /// Returns once the client gets an answer from the VIP.
    pub(super) fn start(binary: &Path, is_privileged: bool) -> anyhow::Result<DemoCluster> {
        let mut plan = Plan::as_shipped(binary.to_owned());
        let mut configuration = configuration();
        if !is_privileged {
            plan.profile = "lifetime";
            plan.run = vec!["--fence", "address-lifetime"];
            // The kernel may have IPVS, but its netlink commands need the real root.
            configuration.push_str("[global]\ndataplane = \"nftables\"\n");
        }
        let cluster = Cluster::start(&plan)?;
        let real_servers = real_servers(&cluster)?;
        cluster.apply("toml", &configuration)?;
        cluster.wait_for_holder(INSTANCE)?;
        cluster.wait_for("the first answer", |cluster| web::ask(&cluster.client, VIP))?;
        Ok(DemoCluster { _real_servers: real_servers, cluster })
    }
}

/// Creates the back-end network, with three hosts that each run a web server.
fn real_servers(cluster: &Cluster) -> anyhow::Result<(Lan, Vec<Web>)> {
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
        servers.push(Web::start(&host)?);
    }
    Ok((back, servers))
}

fn configuration() -> String {
    let real = |nth| format!("    \"10.9.0.{nth}:80\",\n");
    let real: String = (1..=3).map(real).collect();
    format!(
        "[instance.{INSTANCE}]\nvirtual_router_id = 88\ninterface = \"eth0\"\npriority = 100\n\
         virtual_ipaddress = [\"{VIP}/24\", {{ address = \"{GATEWAY}/24\", dev = \"eth1\" }}]\n\
         [[virtual_server]]\naddress = \"{VIP}:80\"\nlb_algo = \"rr\"\n\
         real_server = [\n{real}]\n"
    )
}
