//! Commands as an operator types them without reading the manual.

use std::net::{IpAddr, Ipv4Addr};

use leasehold_lab::cluster::{Cluster, Plan, instance};
use leasehold_lab::{Result, find_binary};
use leasehold_tests::INSTANCE;

const VIP: IpAddr = IpAddr::V4(Ipv4Addr::new(192, 168, 1, 100));

#[test]
fn commands_take_what_an_operator_would_guess() -> Result<()> {
    let cluster =
        Cluster::start(&Plan { directors: 2, witness: true, ..Plan::new(find_binary()?) })?;
    cluster.apply("toml", &(instance(INSTANCE, 88, &[VIP]) + "director.ds1.priority = 150\n"))?;
    cluster.settled_on(INSTANCE, 0)?;
    cluster.cli(0, &["move", &VIP.to_string(), "--to", "ds2"])?;
    cluster.settled_on(INSTANCE, 1)?;
    cluster.cli(0, &["unpin", &format!("{VIP}/24")])?;
    cluster.settled_on(INSTANCE, 0)?;
    cluster.cli(0, &["timing", "3s"])?;
    cluster.eventually_prints(0, &["timing"], "ttl 3000 ms")?;

    let refusal = |words: &[&str]| cluster.cli(0, words).expect_err("a refusal").to_string();
    assert!(refusal(&["unpin", "192.168.1.9"]).contains("no instance has the VIP"));
    assert!(refusal(&["timing", "3"]).contains("a ttl such as"));
    let logs = refusal(&["logs", "-f"]);
    assert!(logs.contains("`journalctl -u leasehold`") && !logs.contains("close"), "{logs}");
    assert!(refusal(&["stop"]).contains("`systemctl stop leasehold`"));
    assert!(!refusal(&["rs", "stop"]).contains("systemctl"));
    Ok(())
}
