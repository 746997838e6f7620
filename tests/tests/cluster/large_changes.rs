//! Large configurations on slow links.

use std::net::IpAddr;
use std::time::Duration;

use leasehold_lab::cluster::{Cluster, SOON, instance};
use leasehold_lab::{Result, Returns};
use leasehold_tests::{INSTANCE, serving};
use serde_json::Value;

/// A document with 4000 virtual servers. Their instance uses an interface that no director has, so
/// no director programs them into its kernel.
pub(super) fn document(vip: IpAddr, host: &str) -> String {
    let idle = instance("idle", 9, &[[192, 0, 2, 1].into()]).replace("eth0", "none");
    let server = |port| {
        format!(
            "[[virtual_server]]\naddress = \"192.0.2.1:{port}\"\nlb_algo = \"rr\"\n\
             virtualhost = \"{host}\"\nreal_server = [{{ address = \"192.0.2.7:{port}\" }}]\n"
        )
    };
    instance(INSTANCE, 88, &[vip]) + &idle + &(1..=4000).map(server).collect::<String>()
}

fn apply(cluster: &Cluster, at: usize, text: &str) -> Result<String> {
    let file = cluster.nodes()[at].data_dir.with_file_name("large.toml");
    std::fs::write(&file, text).expect("a file");
    cluster.cli(at, &["apply", &file.display().to_string()])
}

fn sent(cluster: &Cluster, index: usize) -> Result<u64> {
    let link = cluster.nodes()[index].host.ip("-json -stats link show eth0")?;
    let link: Value = serde_json::from_str(&link).expect("JSON");
    Ok(link[0]["stats64"]["tx"]["bytes"].as_u64().expect("a counter"))
}

/// The number of packets dropped because the queue of the member's link was full.
fn dropped(cluster: &Cluster, index: usize) -> Result<u64> {
    let queues = cluster.nodes()[index]
        .host
        .run("tc", &["-json", "-stats", "qdisc", "show", "dev", "eth0"])?;
    let queues: Value = serde_json::from_str(&queues).expect("JSON");
    Ok(queues[0]["drops"].as_u64().expect("a counter"))
}

#[test]
fn megabytes_over_five_mbit_cost_no_lease_and_reach_a_member_that_was_away() -> Result<()> {
    let (mut cluster, vip) = serving()?;
    cluster.stop(2)?;
    for node in cluster.nodes() {
        let args = "qdisc add dev eth0 root tbf rate 5mbit burst 64kb latency 50ms";
        node.host.run("tc", &args.split(' ').collect::<Vec<_>>())?;
    }
    cluster.settled(INSTANCE)?;
    // A full queue delays a reply by 150 ms.
    let observer = cluster.lan.observe_delayed(&cluster.client, &[vip], Duration::from_secs(1))?;
    observer.wait_for(vip, None, SOON)?;
    let epoch = |cluster: &Cluster| cluster.instance(INSTANCE).expect("a status")["epoch"].clone();
    let before = epoch(&cluster);

    // Apply on the leader and on the follower. The four changes are large enough to trigger a
    // snapshot.
    for (at, letter) in [(0, "a"), (1, "b"), (0, "c"), (1, "d")] {
        apply(&cluster, at, &document(vip, &letter.repeat(200)))?;
    }
    let snapshot = |index: usize| cluster.nodes()[index].data_dir.join("store/raft/snapshot");
    cluster.wait_for("a snapshot", |_| snapshot(0).exists().then_some(()))?;

    let so_far = sent(&cluster, 0)? + sent(&cluster, 1)?;
    cluster.cli(0, &["rs", "set", "192.0.2.1:77", "192.0.2.7", "weight=9"])?;
    cluster.cli(1, &["rs", "set", "192.0.2.1:78", "192.0.2.7", "weight=9"])?;
    let bytes = sent(&cluster, 0)? + sent(&cluster, 1)? - so_far;
    // Most of these bytes are heartbeats and replies to the observer.
    assert!(bytes < 500_000, "two weights took {bytes} bytes");
    let exported = cluster.cli(0, &["export"])?;
    assert_eq!(exported.matches("weight = 9").count(), 2);
    assert!(cluster.cli(1, &["export"])? == exported);
    assert_eq!(epoch(&cluster), before);

    let drops = [dropped(&cluster, 0)?, dropped(&cluster, 1)?];
    cluster.run(2)?;
    let history = |index| cluster.cli(index, &["history", "--local", "--json"]).ok();
    cluster.wait_for("ds3 to catch up", |_| (history(2)? == history(0)?).then_some(()))?;
    assert!(cluster.cli(2, &["export", "--local"])? == exported);
    assert_eq!([dropped(&cluster, 0)?, dropped(&cluster, 1)?], drops);
    assert_eq!(observer.stop()?.duplicates(vip, Returns::AtMost(0)), []);
    Ok(())
}

#[test]
fn changes_from_all_members_at_once_are_all_made_and_can_be_rolled_back() -> Result<()> {
    let (cluster, vip) = serving()?;
    let applied = apply(&cluster, 0, &document(vip, "a"))?;
    let revision = applied.split(' ').nth(1).expect("revision N is now active");
    let first = cluster.cli(0, &["export"])?;
    let set = |nth: usize| {
        let server = format!("192.0.2.1:{}", nth + 1);
        cluster.member_cli(nth % 3).run_in_background(&[
            "rs",
            "set",
            &server,
            "192.0.2.7",
            "weight=9",
        ])
    };
    for command in (0..40).map(set).collect::<Vec<_>>() {
        command.result(SOON).expect("in time")?;
    }
    assert_eq!(cluster.cli(1, &["export"])?.matches("weight = 9").count(), 40);
    let late =
        cluster.apply_with("toml", &first, &["--if-revision", revision]).expect_err("a conflict");
    assert!(late.to_string().contains(&format!("not {revision}")), "{late}");
    cluster.cli(2, &["rollback", revision])?;
    assert!(cluster.cli(1, &["export"])? == first);
    Ok(())
}
