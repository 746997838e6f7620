//! The director's unit: stops, crashes, reloads, signals and the journal.

use std::net::IpAddr;

use leasehold_lab::Result;
use leasehold_lab::cluster::{SOON, instance};
use leasehold_tests::assert_outages_below;
use leasehold_tests::booted::{BootedHost, BootedHosts};
use leasehold_tests::recipes::VIP;

use super::{
    FILE, HANDOVER_MAX, assert_hands_over, assert_prints, assert_refuses, processes,
    send_harmless_signals, three_directors, wait_until_served_by,
};

#[test]
fn a_stop_a_crash_and_a_reboot_hand_the_vip_over() -> Result<()> {
    let site = three_directors()?;
    for commands in [
        "systemctl stop leasehold; if pgrep -a leasehold; then false; fi; systemctl start leasehold",
        "systemctl kill --kill-whom=main -s KILL leasehold",
        "systemctl kill -s KILL leasehold",
    ] {
        assert_hands_over(&site, |ds1| ds1.try_run(commands).map(drop))?;
    }
    let ds1 = site.host("ds1");
    assert_prints(ds1, "journalctl -o cat -p warning -t leasehold", "died or hung");
    assert_hands_over(&site, BootedHost::reboot)?;

    let epoch =
        ds1.run("journalctl -o cat NODE=ds1 INSTANCE=VI_1 --output-fields=EPOCH | tail -n 1");
    assert!(epoch.trim().parse::<u64>().is_ok(), "{epoch}");
    assert_prints(ds1, "journalctl -n 5 INSTANCE=VI_1", "MASTER");
    Ok(())
}

#[test]
fn a_wiped_host_joins_again_with_a_token() -> Result<()> {
    let site = three_directors()?;
    assert_hands_over(&site, |ds1| {
        ds1.run("systemctl stop leasehold; rm -r /var/lib/leasehold /etc/leasehold/*");
        site.on("ds2", "leasehold member remove ds1");
        let token = site.on("ds2", "leasehold token create");
        ds1.run(&format!("leasehold join --token {} 192.168.1.182", token.trim()));
        ds1.try_run("systemctl start leasehold").map(drop)
    })
}

#[test]
fn reloads_and_signals_apply_edits_and_interrupt_nothing() -> Result<()> {
    let site = three_directors()?;
    let ds1 = site.host("ds1");
    let added: [IpAddr; 2] = [[192, 168, 1, 98].into(), [192, 168, 1, 99].into()];
    let state = || {
        let status: serde_json::Value =
            serde_json::from_str(&ds1.run("leasehold status --json")).expect("JSON");
        let mut instances = status["instances"].as_array().into_iter().flatten();
        let first = instances.find(|instance| instance["name"] == "VI_1").expect("the instance");
        (processes(ds1, "leasehold"), first["epoch"].as_u64().expect("an epoch"))
    };
    let before = state();
    let observer = site.observe(&[VIP])?;
    observer.wait_for_all(SOON)?;

    ds1.append(FILE, &instance("BY_RELOAD", 89, &added[..1]));
    assert_prints(ds1, "systemctl reload leasehold; leasehold export", "BY_RELOAD");
    // An unchanged file and an invalid file make no revision.
    let history = ds1.run("leasehold history");
    let valid = ds1.read(FILE);
    ds1.run("systemctl reload leasehold");
    ds1.append(FILE, "mistyped_key = 1\n");
    assert_refuses(ds1, "systemctl reload leasehold", "failed");
    let journal = ds1.wait_for(
        "journalctl -o cat -t leasehold >log; grep -q 'invalid and not applied' log; cat log",
    );
    // A misplaced word may be a password, so only a terminal or a pipe gets it.
    assert!(!journal.contains("mistyped_key"), "{journal}");
    assert_prints(ds1, "leasehold reload 2>&1 | cat", "mistyped_key");
    assert_eq!(ds1.run("leasehold history"), history);

    ds1.write(FILE, &(valid + &instance("BY_SIGNAL", 90, &added[1..])));
    send_harmless_signals(ds1, "leasehold");
    ds1.wait_for("leasehold export | grep BY_SIGNAL");

    assert_eq!(state(), before);
    assert_outages_below(&observer.stop()?, 0, HANDOVER_MAX);
    site.observe(&added)?.wait_for_all(SOON).map(drop)
}

/// The everyday commands of the manual, the last of which hand the VIP to keepalived.
#[test]
fn a_cluster_of_one_is_operated_and_left() -> Result<()> {
    let site = BootedHosts::start("ds1")?;
    let ds1 = site.host("ds1");
    site.install("ds1");
    super::packages::create_cluster(&site)?;
    ds1.run("leasehold export >cluster.toml; leasehold apply cluster.toml");
    ds1.run("leasehold member address ds1 192.168.1.181:7401; leasehold ca new /run/new-ca.pem");
    for round in ["trust /run/new-ca.pem", "adopt /run/new-ca.pem", "forget"] {
        ds1.run(&format!(
            "systemctl stop leasehold; leasehold ca {round}; systemctl start leasehold"
        ));
    }
    wait_until_served_by(&site, "ds1")?;
    ds1.run("leasehold export --keepalived ds1 >/etc/keepalived/keepalived.conf; leasehold leave");
    ds1.wait_for("systemctl is-active leasehold | grep -x inactive");
    ds1.run("systemctl enable --now keepalived");
    wait_until_served_by(&site, "ds1")?;
    assert_prints(ds1, "dpkg --purge leasehold", "keys of a former cluster");
    Ok(())
}

#[test]
fn a_firewall_that_was_saved_with_the_balancers_tables_restarts() -> Result<()> {
    let site = three_directors()?;
    site.all().for_each(|host| drop(host.run("sysctl -w net.ipv4.ip_forward=1")));
    let ds1 = site.host("ds1");
    ds1.run(&format!(
        "leasehold vs add {VIP}:80 source_nat=true; leasehold rs add {VIP}:80 192.168.1.9:80"
    ));
    ds1.wait_for("test $(nft list tables | grep -c -- -copy) = 2");
    ds1.run("systemctl start nftables; nft add table inet mine");
    for _ in 0..5 {
        ds1.wait_for("nft list table inet leasehold && nft list table inet leasehold-rules");
        ds1.run("nft list ruleset >/etc/nftables.conf; systemctl restart nftables");
        ds1.run("grep -q 'flags owner' /etc/nftables.conf; nft list table inet mine");
        // The unit would refuse so many starts in a row.
        ds1.run("systemctl reset-failed nftables");
    }
    ds1.wait_for("test $(nft list chain inet leasehold prerouting | grep -c goto) = 1");
    assert_prints(ds1, "leasehold events", "written again");
    Ok(())
}
