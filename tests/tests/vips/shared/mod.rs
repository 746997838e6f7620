//! One VIP on several directors at once.

mod ecmp;
mod load;

use std::net::IpAddr;

use leasehold_lab::cluster::{Cluster, Plan};
use leasehold_lab::peers::web::{Web, ask};
use leasehold_lab::{Result, find_binary};

const VIP: &str = "192.0.2.50";
const ALL: [usize; 3] = [0, 1, 2];

fn instance(interface: &str, shared: bool) -> String {
    format!(
        "[instance.WEB]\nvirtual_router_id = 51\ninterface = \"{interface}\"\nshared = {shared}\n\
         virtual_ipaddress = [\"{VIP}/32\"]\n"
    )
}

/// Starts three directors, each with a web server that replies with the director's name.
fn start() -> Result<(Cluster, Vec<Web>)> {
    let cluster = Cluster::start(&Plan::new(find_binary()?))?;
    let webs = cluster.nodes().iter().map(|node| Web::start(&node.host)).collect::<Result<_>>()?;
    Ok((cluster, webs))
}

fn bound(cluster: &Cluster) -> Option<Vec<usize>> {
    let mut all = Vec::new();
    for (index, node) in cluster.nodes().iter().enumerate() {
        all.extend(node.host.ip("-4 address show").ok()?.contains(VIP).then_some(index));
    }
    Some(all)
}

/// Whether the director replies when the client routes the VIP through it.
fn answers(cluster: &Cluster, director: usize) -> bool {
    let (node, vip) = (&cluster.nodes()[director], VIP.parse::<IpAddr>().expect("an address"));
    let via = node.port.v4.expect("directors have IPv4");
    cluster.client.ip(&format!("route replace {VIP} via {via}")).is_ok()
        && ask(&cluster.client, vip).as_ref() == Some(&node.name)
}

fn wait_for_servers(cluster: &Cluster, wanted: &[usize]) -> Result<()> {
    cluster.wait_for(&format!("only the directors {wanted:?} to serve"), |this| {
        (bound(this)? == wanted && wanted.iter().all(|index| answers(this, *index))).then_some(())
    })
}

fn wait_for_output(cluster: &Cluster, command: &[&str], expected: &str) -> Result<()> {
    cluster.wait_for(&format!("{command:?} to say {expected:?}"), |this| {
        this.cli(0, command).ok()?.contains(expected).then_some(())
    })
}

#[test]
fn every_eligible_director_serves_and_is_listed() -> Result<()> {
    let (mut cluster, mut webs) = start()?;
    for node in cluster.nodes() {
        node.host.ip("link add inside0 up type veth peer name beyond0")?;
        node.host.ip("link set beyond0 up")?;
    }
    cluster.apply("toml", &(instance("lo", true) + "track_interface.inside0 = {}\n"))?;
    wait_for_servers(&cluster, &ALL)?;
    wait_for_output(&cluster, &["status"], "ds1,ds2,ds3")?;
    wait_for_output(&cluster, &["explain", "WEB"], "WEB is shared by ds1, ds2, ds3")?;
    let refused = cluster.cli(0, &["move", "WEB", "--to", "ds2"]).expect_err("it is shared");
    assert!(refused.to_string().contains("WEB is shared"), "{refused}");

    cluster.cli(0, &["drain", "ds2"])?;
    wait_for_servers(&cluster, &[0, 2])?;
    wait_for_output(&cluster, &["events", "--instance", "WEB"], "ds2 stopped serving WEB")?;
    cluster.cli(0, &["undrain", "ds2"])?;
    cluster.nodes()[2].host.ip("link set beyond0 down")?;
    wait_for_servers(&cluster, &[0, 1])?;
    cluster.nodes()[2].host.ip("link set beyond0 up")?;
    wait_for_servers(&cluster, &ALL)?;

    cluster.daemon(1)?.kill_tree()?;
    cluster.mark_down(1);
    wait_for_servers(&cluster, &[0, 2])?;
    wait_for_output(&cluster, &["status"], "ds1,ds3")?;
    cluster.run(1)?;
    wait_for_servers(&cluster, &ALL)?;
    let output = cluster.daemon(1)?.output().join("\n");
    assert!(!output.contains("has neighbours"), "{output}");
    let events = cluster.cli(0, &["events"])?;
    assert!(!events.contains("ds1 stopped serving"), "{events}");

    let new = cluster.add("ds4", "director", "relaxed")?;
    let host = &cluster.nodes()[new].host;
    webs.push(Web::start(host)?);
    host.ip("link add inside0 up type veth peer name beyond0")?;
    host.ip("link set beyond0 up")?;
    wait_for_servers(&cluster, &[0, 1, 2, new])
}

#[test]
fn on_a_link_with_neighbours_a_shared_vip_is_not_served() -> Result<()> {
    let (cluster, _webs) = start()?;
    cluster.apply("toml", &instance("lo", true))?;
    wait_for_servers(&cluster, &ALL)?;
    let refused =
        cluster.apply("toml", &instance("eth0", true)).expect_err("nobody could serve it");
    assert!(refused.to_string().contains("WEB is shared, but eth0 has neighbours"), "{refused}");

    // Move the VIP of ds1 and ds3 to eth0 while they hold leases. eth0 has neighbours.
    let apart = &cluster.nodes()[1].host;
    apart.ip("link add vips0 up arp off type veth peer name vips1")?;
    apart.ip("link set vips1 up")?;
    let text = instance("eth0", true) + "director.ds2.interface = \"vips0\"\n";
    cluster.apply("toml", &text)?;
    wait_for_servers(&cluster, &[1])?;

    apart.ip("link del vips0")?;
    wait_for_servers(&cluster, &[])?;
    wait_for_output(&cluster, &["status"], "eth0 has neighbours")?;
    wait_for_output(&cluster, &["explain", "WEB"], "WEB is shared, but no director serves it")?;
    wait_for_output(&cluster, &["events"], "stopped serving WEB, and no director is left")
}

#[test]
fn a_vip_goes_from_one_holder_to_all_and_back() -> Result<()> {
    let (cluster, _webs) = start()?;
    let exclusive = instance("lo", false) + "director.ds2.priority = 150\n";
    for _ in 0..2 {
        cluster.apply("toml", &exclusive)?;
        wait_for_servers(&cluster, &[1])?;
        cluster.apply("toml", &instance("lo", true))?;
        wait_for_servers(&cluster, &ALL)?;
    }
    let output = cluster.apply_with("toml", &exclusive.replace("WEB", "ONE"), &["--dry-run"])?;
    assert!(
        output.contains(&format!(
            "{VIP}: the sharing directors -> ds2 (moves from instance WEB to ONE"
        )),
        "{output}"
    );
    Ok(())
}

#[test]
fn no_director_answers_arp_for_a_shared_vip() -> Result<()> {
    let (cluster, _webs) = start()?;
    // With `arp_ignore` set to 3 on eth0, the kernel replies to ARP for the addresses of other
    // interfaces. The value in `conf.all` makes no difference.
    let (odd, setting) = (&cluster.nodes()[1].host, "net.ipv4.conf.eth0.arp_ignore");
    odd.sysctl(setting, "3")?;
    let vip = VIP.parse::<IpAddr>().expect("an address");
    let observer = cluster.lan.observe(&cluster.client, &[vip])?;
    cluster.apply("toml", &instance("lo", true))?;
    wait_for_output(&cluster, &["explain", "WEB"], "would reply to ARP for it on eth0")?;
    wait_for_servers(&cluster, &[0, 2])?;
    odd.sysctl(setting, "0")?;
    wait_for_servers(&cluster, &ALL)?;
    let seen = observer.stop()?;
    assert!(!seen.records[&vip].sent_ns.is_empty());
    assert_eq!(seen.reply_runs(vip), []);
    Ok(())
}
