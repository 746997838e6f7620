//! Directors that share their machine or their link with containers, other BPF programs, keepalived
//! and other clusters.

mod containers;
mod other_clusters;
mod other_programs;

use std::net::IpAddr;

use leasehold_lab::cluster::{Cluster, Plan};
use leasehold_lab::{Host, Result, find_binary};

const VIP: &str = "192.168.1.100";
const VIP6: &str = "fd77::100";

/// ds1 has the highest priority.
const CONFIG: &str = r#"
[instance.VI_1]
virtual_router_id = 88
interface = "eth0"
priority = 100
virtual_ipaddress = ["192.168.1.100/24"]
virtual_ipaddress_excluded = ["fd77::100/64"]

[instance.VI_1.director.ds1]
priority = 150
"#;

fn vip() -> IpAddr {
    VIP.parse().expect("an address")
}

/// A cluster in which ds1 serves both VIPs.
fn serving(directors: usize) -> Result<Cluster> {
    let plan = Plan { directors, subnet6: Some("fd77::/64"), ..Plan::new(find_binary()?) };
    let cluster = Cluster::start(&plan)?;
    cluster.apply("toml", CONFIG)?;
    cluster.settled_on("VI_1", 0)?;
    wait_until_reached(&cluster, &cluster.client)?;
    Ok(cluster)
}

fn wait_for_holder(cluster: &Cluster, index: usize) -> Result<()> {
    let what = format!("{} to hold the VIPs", cluster.nodes()[index].name);
    cluster.wait_for(&what, |this| (this.holder("VI_1") == Some(index)).then_some(()))
}

fn reaches(client: &Host, vip: &str) -> bool {
    client.run("ping", &["-c", "1", "-W", "0.5", vip]).is_ok()
}

fn wait_until_reached(cluster: &Cluster, client: &Host) -> Result<()> {
    let what = format!("{} to reach both VIPs", client.label());
    cluster.wait_for(&what, |_| (reaches(client, VIP) && reaches(client, VIP6)).then_some(()))
}
