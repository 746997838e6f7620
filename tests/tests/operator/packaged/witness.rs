//! The witness's unit, on a host where no director has ever run.

use leasehold_lab::Result;
use leasehold_tests::booted::BootedHosts;
use leasehold_tests::recipes::Page;

use super::{
    FILE, PAIR, assert_ds2_takes_over, assert_prints, assert_refuses, cluster_file, processes,
    send_harmless_signals,
};

const UNIT: &str = "leasehold-witness@shop";
const WITNESS_FILE: &str = "/etc/leasehold/shop/cluster.toml";

/// Starts a pair and its witness without ssh, with the commands of the manual.
fn start() -> Result<BootedHosts> {
    let site = BootedHosts::start("ds1 ds2 web1")?;
    site.install("ds1 ds2 web1");
    let file = cluster_file(&format!("{PAIR}\nwitnesses.web1 = '192.168.1.184'"));
    site.on("ds1", "leasehold secret create");
    copy_secret_to_ds2(&site);
    for director in &site.hosts[..2] {
        director.write(FILE, &file);
        director.run("systemctl enable --now leasehold");
    }
    let page = Page::read("reference/cluster-file.md");
    let commands = page.commands("leasehold secret witness").split_once("# on the witness\n");
    let (on_director, on_witness) = commands.expect("commands for both hosts");
    site.on("ds1", &format!("{on_director}scp witness-secret {FILE} web1:"));
    site.on("web1", &format!("{on_witness}; leasehold wait"));
    Ok(site)
}

fn copy_secret_to_ds2(site: &BootedHosts) {
    site.on("ds1", "scp -p /etc/leasehold/secret ds2:/etc/leasehold");
}

#[test]
fn it_takes_a_new_secret_ignores_reloads_and_carries_a_failover() -> Result<()> {
    let site = start()?;
    let witness = site.host("web1");
    let first = processes(witness, UNIT);
    assert!(first.contains("NRestarts=0"), "{first}");

    // The witness reads its secret only when the unit starts.
    site.on("ds1", "leasehold secret rotate");
    copy_secret_to_ds2(&site);
    witness.wait_for("leasehold status | grep 'the secret differs from that of ds1, ds2'");
    assert_eq!(processes(witness, UNIT), first);
    witness.write("/etc/leasehold/shop/secret", &site.on("ds1", "leasehold secret witness"));
    witness.run(&format!("systemctl restart {UNIT}; leasehold wait"));
    witness.wait_for("leasehold status >status; ! grep 'secret differs' status");

    let state = || (processes(witness, UNIT), witness.run("leasehold history"));
    let before = state();
    witness.append(WITNESS_FILE, "director.ds2.priority = 200\n");
    witness.run(&format!("systemctl reload {UNIT}"));
    send_harmless_signals(witness, UNIT);
    witness.run("leasehold wait");
    assert_ds2_takes_over(&site)?;
    assert_eq!(state(), before);
    Ok(())
}

#[test]
fn it_has_no_privileges_restarts_with_its_package_and_leaves() -> Result<()> {
    let site = start()?;
    let witness = site.host("web1");
    let status = format!("/proc/$(systemctl show -p MainPID --value {UNIT})/status");
    assert_prints(witness, &format!("grep CapEff {status}"), "0000000000000000");
    witness.run("test ! -e /run/leasehold; test ! -e /var/lib/leasehold/node.json");
    assert_refuses(witness, "leasehold token create", "a witness may not");

    let before = processes(witness, UNIT);
    site.install("web1");
    assert_ne!(processes(witness, UNIT), before);
    witness.run("leasehold wait");

    let leave = "leasehold --data-dir /var/lib/leasehold-witness/shop leave";
    let refusal = format!("{WITNESS_FILE} lists web1");
    assert_refuses(witness, leave, &refusal);
    witness.run(&format!("systemctl stop {UNIT}"));
    assert_refuses(witness, leave, &refusal);
    assert_prints(
        witness,
        "dpkg --purge leasehold",
        "not deleting /var/lib/private/leasehold-witness/shop",
    );
    site.install("web1");
    witness.run(&format!("systemctl start {UNIT}; leasehold wait; rm -r /etc/leasehold/shop"));
    assert_prints(witness, leave, "web1 has left");
    assert_prints(site.host("ds1"), "dpkg --purge leasehold", "not deleting /etc/leasehold/secret");
    Ok(())
}
