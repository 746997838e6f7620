//! Leadership and membership changes while members are unreachable.

use std::time::Duration;

use leasehold_lab::cluster::{Cluster, Fault, SOON};
use leasehold_lab::{Result, Returns, now_ns};
use leasehold_tests::{INSTANCE, assert_outages_below, serving};
use serde_json::Value;

/// Three ttls, plus a margin for a busy machine with two cores.
const MAX_OUTAGE: Duration = Duration::from_secs(5);

fn leader(status: &Value) -> Option<&str> {
    status["cluster"]["leader"].as_str()
}

/// A firewall blocks the leader's peer port. The leader's outgoing connections still work, but the
/// other members cannot connect to it.
#[test]
fn an_unreachable_leader_transfers_leadership() -> Result<()> {
    let (cluster, vip) = serving()?;
    let blocked = cluster.wait_for("a leader", Cluster::leader)?;
    let name = cluster.nodes()[blocked].name.clone();
    cluster.cli(blocked, &["drain", &name])?;
    cluster.settled(INSTANCE)?;
    let others: Vec<usize> = (0..3).filter(|index| *index != blocked).collect();
    let observer = cluster.lan.observe(&cluster.client, &[vip])?;
    observer.wait_for(vip, None, SOON)?;
    let begun = now_ns();
    let host = &cluster.nodes()[blocked].host;
    host.run("nft", &["add table ip shut"])?;
    host.run("nft", &["add chain ip shut input { type filter hook input priority 0; }"])?;
    host.run("nft", &["add rule ip shut input tcp dport 7400 drop"])?;
    let next = cluster.wait_for("another leader, which all agree on", |this| {
        let statuses: Vec<_> = (0..3).map(|index| this.status(index)).collect::<Option<_>>()?;
        let first = leader(&statuses[0])?.to_owned();
        let agreed = statuses.iter().all(|status| leader(status) == Some(&first));
        (agreed && first != name).then_some(first)
    })?;
    observer.wait_for(vip, None, SOON)?;
    for index in 0..3 {
        cluster.eventually_prints(index, &["explain", INSTANCE], "is held by")?;
    }
    // Watch for as long as two attempts to rebalance the leadership would take.
    observer.wait_for_outage(vip, Duration::from_secs(2), Duration::from_secs(4)).unwrap_err();
    let status = cluster.status(others[0]).expect("it answers");
    assert_ne!(leader(&status), Some(name.as_str()), "after {next}");
    let seen = observer.stop()?;
    assert_outages_below(&seen, begun, MAX_OUTAGE);
    assert_eq!(seen.duplicates(vip, Returns::AtMost(1)), []);
    Ok(())
}

/// After the partition the member asks its peers who leads, as does a member that can't reach the
/// leader.
#[test]
fn a_member_that_dies_just_after_a_partition_deposes_no_leader() -> Result<()> {
    let (cluster, _) = serving()?;
    let leader = cluster.wait_for("a leader", Cluster::leader)?;
    let member = 3 - leader - cluster.settled(INSTANCE)?;
    let state = || cluster.status(leader).unwrap_or_default()["nodes"][member]["state"].clone();
    Fault::Partition.inject(&cluster, INSTANCE, member)?;
    cluster.eventually("the leader to miss it", state, |state| state == "silent")?;
    cluster.eventually_prints(member, &["status"], "no quorum since")?;
    cluster.lan.heal_all()?;
    cluster.eventually("its return", state, |state| state == "up")?;
    cluster.daemon(member)?.kill_tree()?;
    // Watch for longer than the peers report a query.
    let blamed =
        cluster.daemon(leader)?.wait_for_line("cannot reach this leader", Duration::from_secs(6));
    assert!(blamed.is_err(), "{blamed:?}");
    Ok(())
}

#[test]
fn members_are_added_and_removed_while_one_is_down() -> Result<()> {
    let (mut cluster, _) = serving()?;
    // ds4 joins but never starts. Members that join later must still become voters.
    let late = cluster.admit("ds4", "director", "relaxed")?;
    let after = cluster.admit("ds5", "director", "relaxed")?;
    cluster.run(after)?;
    let votes = |this: &Cluster, name: &str| {
        let status = this.status(0)?;
        let nodes = status["nodes"].as_array()?;
        nodes.iter().find(|node| node["name"] == name).map(|node| node["voter"] == true)
    };
    cluster.wait_for("ds5 to vote", |this| votes(this, "ds5").filter(|votes| *votes))?;
    assert_eq!(votes(&cluster, "ds4"), Some(false));
    cluster.cli(0, &["member", "rm", "ds4"])?;
    cluster.mark_down(late);

    // A holder that is removed hands over its VIP first, and is notified of its removal.
    let holder = cluster.settled(INSTANCE)?;
    let name = cluster.nodes()[holder].name.clone();
    let other = (0..3).find(|index| *index != holder).expect("there are three");
    cluster.cli(other, &["member", "remove", &name])?;
    let cause = || cluster.status(other).unwrap_or_default()["instances"][0]["cause"].clone();
    cluster.eventually("a handover", cause, |cause| cause == "drained")?;
    cluster.wait_for("the removed one to say so", |this| {
        (this.status(holder)?["node"]["removed"] == true).then_some(())
    })?;

    // While one of three voters is down, no other voter can be removed.
    let stays: Vec<usize> = [0, 1, 2, after].into_iter().filter(|index| *index != holder).collect();
    cluster.daemon(stays[2])?.kill_tree()?;
    cluster.mark_down(stays[2]);
    let unreachable = &cluster.nodes()[stays[2]].name;
    cluster.wait_for("the leader to miss it", |this| {
        let statuses = stays[..2].iter().filter_map(|index| this.status(*index));
        statuses
            .flat_map(|status| status["nodes"].as_array().cloned().unwrap_or_default())
            .find(|node| node["name"] == unreachable.as_str() && node["state"] == "silent")
    })?;
    let name = cluster.nodes()[stays[1]].name.clone();
    let refused = cluster
        .wait_for("a refusal", |this| this.cli(stays[0], &["member", "remove", &name]).err())?;
    assert!(
        refused.to_string().contains(&format!("start or remove {unreachable} first")),
        "{refused}"
    );
    cluster.cli(stays[0], &["member", "remove", unreachable])?;
    Ok(())
}
