//! A director that returns takes its VIP back only when it knows which real servers are down.

use leasehold_lab::Result;
use leasehold_lab::cluster::Cluster;
use leasehold_lab::site::{NatSite, ask_often};

fn is_down(cluster: &Cluster, director: usize) -> Option<bool> {
    Some(cluster.status(director)?["virtual_servers"][0]["real_servers"][0]["state"] == "down")
}

#[test]
fn a_returning_director_sends_no_client_to_a_dead_real_server() -> Result<()> {
    let mut site = NatSite::start()?;
    let preferred = format!("director.{}.priority = 150\n", site.cluster.nodes()[0].name);
    let config = NatSite::config("rr", [1, 1, 1], "")
        .replace("weight = 1", "check = [{ type = \"tcp\", connect_timeout_ms = 5000 }]")
        .replace("[[virtual_server]]", &(preferred + "[[virtual_server]]"));
    // Without a route back, the server answers ARP but no check, so a check takes its whole timeout.
    site.real[0].host.ip("route add blackhole 10.9.0.11/32")?;
    site.real[0].stop();
    let cluster = &mut site.cluster;
    cluster.apply("toml", &config)?;
    cluster.settled_on(NatSite::INSTANCE, 0)?;
    cluster.stop(0)?;
    let holder = cluster.settled(NatSite::INSTANCE)?;
    cluster.eventually(
        "the holder's check",
        || is_down(cluster, holder),
        |is| *is == Some(true),
    )?;

    cluster.run(0)?;
    let why = "once it finds the real servers down that the holder does";
    cluster.eventually_prints(holder, &["explain", NatSite::INSTANCE], why)?;
    cluster.settled_on(NatSite::INSTANCE, 0)?;
    assert_eq!(is_down(cluster, 0), Some(true));
    ask_often(&cluster.client, NatSite::VIP, 6).map(drop)
}
