//! The default route is on a management network, and a rule routes the VIP's replies.

use std::time::Duration;

use leasehold_lab::cluster::{Cluster, Plan};
use leasehold_lab::site::NatSite;
use leasehold_lab::{Lan, Result, find_binary};

use super::clients::NginxCluster;
use super::views::wait_for;

const REMOTE_CLIENT: &str = "198.18.0.9";

/// The client is also the router. `selector` is that of the rule.
fn start(selector: &str) -> Result<(NginxCluster, Lan)> {
    let cluster = Cluster::start(&Plan::new(find_binary()?))?;
    let management = Lan::new("management", "10.98.0.0/24", None)?;
    let router = cluster.lan.port(&cluster.client)?.v4.expect("an address");
    cluster.client.add_address("lo", &format!("{REMOTE_CLIENT}/32"))?;
    cluster.client.sysctl("net.ipv4.conf.all.arp_announce", "2")?;
    for (node, nth) in cluster.nodes().iter().zip(1..) {
        management.attach(&node.host, "eth1", nth)?;
        node.host.ip("route replace default via 10.98.0.254")?;
        node.host.ip("route add 192.168.1.0/24 dev eth0 table 100")?;
        node.host.ip(&format!("route add default via {router} table 100"))?;
        node.host.ip(&format!("rule add {selector} lookup 100"))?;
        node.host.sysctl("net.ipv4.conf.eth0.rp_filter", "0")?;
        node.host.sysctl("net.ipv4.conf.all.rp_filter", "1")?;
    }
    Ok((NginxCluster::of(cluster, "")?, management))
}

fn ping_from_afar(cluster: &Cluster) -> Result<()> {
    cluster.client.run("ping", &["-c", "1", "-W", "2", "-I", REMOTE_CLIENT, NatSite::VIP]).map(drop)
}

#[test]
fn a_rule_by_source_is_no_fault_and_its_loss_moves_the_vip() -> Result<()> {
    for selector in ["from 192.168.1.0/24", "from 192.168.1.100"] {
        let (site, _management) = start(selector)?;
        ping_from_afar(&site.cluster)?;
        let status = site.cluster.cli(1, &["status", "--all"])?;
        assert!(!status.contains("client_network"), "{status}");
        site.host(0).ip(&format!("rule del {selector}"))?;
        site.cluster.wait_for("a reply from another director", |this| {
            this.holder("web").filter(|holder| *holder != 0).and_then(|_| ping_from_afar(this).ok())
        })?;
    }
    Ok(())
}

#[test]
fn a_spare_that_only_looks_better_takes_nothing() -> Result<()> {
    let (site, _management) = start("to 198.18.0.0/15")?;
    let epoch = site.epoch();
    site.cluster.eventually_prints(1, &["status", "--all"], "rp_filter is strict")?;
    // After that time, the finding is not new.
    site.assert_steady("ok", Duration::from_secs(7));
    site.host(2).sysctl("net.ipv4.conf.all.rp_filter", "2")?;
    site.host(2).ip("rule del lookup 100")?;
    wait_for(&site.cluster, "degraded", "client_network")?;
    site.assert_steady("degraded", Duration::from_secs(2));
    ping_from_afar(&site.cluster)?;

    (0..2).try_for_each(|member| site.host(member).sysctl("net.ipv4.conf.all.rp_filter", "2"))?;
    wait_for(&site.cluster, "ok", "")?;
    assert_eq!(site.epoch(), epoch);
    Ok(())
}
