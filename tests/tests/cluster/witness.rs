//! A witness changes nothing itself, but still passes on what the directors changed.

use std::net::{IpAddr, Ipv4Addr};

use leasehold_lab::cluster::{Cluster, Plan, SOON, instance};
use leasehold_lab::{Result, find_binary};
use leasehold_tests::INSTANCE;
use serde_json::Value;

use super::large_changes::document;

const VIP: IpAddr = IpAddr::V4(Ipv4Addr::new(192, 168, 1, 100));
const WITNESS: usize = 2;

fn start() -> Result<Cluster> {
    Cluster::start(&Plan { directors: 2, witness: true, ..Plan::new(find_binary()?) })
}

/// ds2 misses `change`, and returns after ds1 has died. It must get the change from the witness.
fn catches_up_from_the_witness(change: impl Fn(&Cluster) -> Result<()>) -> Result<Cluster> {
    let mut cluster = start()?;
    cluster.stop(1)?;
    change(&cluster)?;
    let expected = cluster.cli(0, &["export"])?;
    cluster.daemon(0)?.kill_tree()?;
    cluster.mark_down(0);
    cluster.run(1)?;
    let mac = cluster.lan.port(&cluster.nodes()[1].host)?.mac;
    cluster.lan.observe(&cluster.client, &[VIP])?.wait_for(VIP, Some(mac), SOON)?;
    cluster.wait_for("ds2 to lead", |this| this.leader().filter(|leader| *leader == 1))?;
    assert!(cluster.cli(1, &["export"])? == expected);
    Ok(cluster)
}

#[test]
fn a_director_gets_missed_entries_from_the_witness() -> Result<()> {
    catches_up_from_the_witness(|cluster| {
        cluster.apply("toml", &instance(INSTANCE, 88, &[VIP])).map(drop)
    })
    .map(drop)
}

#[test]
fn a_director_gets_a_snapshot_from_the_witness() -> Result<()> {
    let snapshot = |cluster: &Cluster, member: usize| {
        std::fs::read(cluster.nodes()[member].data_dir.join("store/raft/snapshot")).ok()
    };
    let cluster = catches_up_from_the_witness(|cluster| {
        // Together over 4 MiB, which compacts the log.
        for letter in ["a", "b", "c", "d", "e"] {
            cluster.apply("toml", &document(VIP, &letter.repeat(200)))?;
        }
        cluster.daemon(WITNESS)?.wait_for_line("replaced the Raft log", SOON).map(drop)
    })?;
    assert!(
        snapshot(&cluster, 1).is_some() && snapshot(&cluster, 1) == snapshot(&cluster, WITNESS)
    );
    Ok(())
}

#[test]
fn directors_that_are_cut_apart_still_take_changes() -> Result<()> {
    let cluster = start()?;
    cluster.lan.partition(&[&cluster.nodes()[0].host], &[&cluster.nodes()[1].host])?;
    let wait_for_witness = || {
        cluster.wait_for("the witness to lead", |this| this.leader().filter(|at| *at == WITNESS))
    };
    wait_for_witness()?;
    cluster.apply("toml", &instance(INSTANCE, 88, &[VIP]))?;
    wait_for_witness()?;
    cluster.cli(1, &["token", "create"])?;
    cluster.lan.observe(&cluster.client, &[VIP])?.wait_for(VIP, None, SOON).map(drop)
}

#[test]
fn on_a_witness_an_operator_can_only_look_and_leave() -> Result<()> {
    let cluster = start()?;
    for line in ["token create", "drain ds1", "member remove ds1", "global set drain_timeout_ms=5"]
    {
        let why =
            cluster.cli(WITNESS, &line.split(' ').collect::<Vec<_>>()).unwrap_err().to_string();
        assert!(why.contains("run this on a director"), "{why}");
    }
    assert!(cluster.cli(WITNESS, &["certificate", "create", "ops"]).is_err());
    cluster.cli(WITNESS, &["export"])?;
    cluster.cli(0, &["member", "demote", "ds2"])?;
    let why = cluster.cli(0, &["member", "demote", "ds1"]).unwrap_err().to_string();
    assert!(why.contains("the last director that votes"), "{why}");
    cluster.cli(WITNESS, &["leave"]).map(drop)
}

#[test]
fn a_demotion_during_a_removal_leaves_a_director_that_votes() -> Result<()> {
    let cluster = start()?;
    // No director can take the VIP from ds2, so its removal waits for the drain in vain.
    cluster.cli(0, &["drain", "ds1"])?;
    cluster.apply("toml", &instance(INSTANCE, 88, &[VIP]))?;
    assert_eq!(cluster.wait_for_holder(INSTANCE)?, 1);
    let removal = cluster.member_cli(0).run_in_background(&["member", "remove", "ds2"]);
    cluster.wait_for("ds2 to be drained or removed", |this| {
        let is_undrained = |node: &Value| node["name"] == "ds2" && node["drained"] == false;
        (!this.status(0)?["nodes"].as_array()?.iter().any(is_undrained)).then_some(())
    })?;
    let demotion = cluster.cli(0, &["member", "demote", "ds1"]);
    let removal = removal.result(SOON).expect("the removal ends");
    let why = removal.and(demotion).unwrap_err().to_string();
    assert!(why.contains("the last director that votes"), "{why}");
    Ok(())
}
