//! Acknowledged changes survive failed syncs, full disks, and repeated kills of all members at
//! once.

use std::cell::RefCell;
use std::net::IpAddr;
use std::os::unix::fs::MetadataExt;
use std::time::Duration;

use leasehold_lab::cluster::{Cluster, Plan, instance};
use leasehold_lab::disk::{Make, Syncs, Unsynced};
use leasehold_lab::{LabError, Result, Signal, find_binary};

/// The time that a daemon gets to notice that its disk fails.
const SOON: Duration = Duration::from_secs(30);

#[test]
fn acknowledged_changes_survive_a_kill_of_all_members() -> Result<()> {
    let mut cluster = Cluster::start(&Plan::new(find_binary()?))?;
    let mut expected = String::new();
    for round in 0..3_u8 {
        for step in 0..5_u8 {
            let vip = IpAddr::from([192, 168, 1, 100 + round * 10 + step]);
            cluster.apply("toml", &instance("VI_1", 88, &[vip]))?;
            expected = vip.to_string();
        }
        for index in 0..3 {
            cluster.daemon(index)?.kill_tree()?;
        }
        for index in 0..3 {
            cluster.mark_down(index);
            cluster.run(index)?;
        }
        cluster.wait_for_voters()?;
        let export = cluster.cli(2, &["export"])?;
        assert!(export.contains(&expected), "round {round}: {expected} is not in {export}");
        cluster.wait_for("every member to catch up", |this| {
            let has = |index| {
                let export = this.cli(index, &["export", "--local"]);
                export.is_ok_and(|export| export.contains(&expected))
            };
            (0..3).all(has).then_some(())
        })?;
    }
    Ok(())
}

/// Applies a configuration and returns its VIP. The configuration fills many database pages, so
/// that later configurations do not overwrite these pages.
fn apply(cluster: &Cluster, last: u8) -> Result<String> {
    let vip = IpAddr::from([192, 168, 1, last]);
    let mut text = instance("VI_1", 88, &[vip]);
    for port in 1000..1200 {
        text.push_str(&format!(
            "[[virtual_server]]\naddress = \"{vip}:{port}\"\nlb_algo = \"rr\"\n\
             real_server = [{{ address = \"192.168.1.7:{port}\" }}]\n"
        ));
    }
    cluster.apply("toml", &text)?;
    Ok(vip.to_string())
}

/// The disk behaves like Linux after a failed sync: the data can still be read, but a power failure
/// loses it.
#[test]
fn data_from_a_failed_sync_is_not_trusted_after_a_restart() -> Result<()> {
    let plan = Plan { disk: Some((Make::Layer, 64)), ..Plan::new(find_binary()?) };
    let mut cluster = Cluster::start(&plan)?;
    for round in 0..6_u8 {
        let victim = usize::from(round % 3);
        set_syncs(&cluster, victim, Syncs::FailPermanently)?;
        cluster.wait_longer_for("a daemon to find that its disk fails", SOON, || {
            // Ignore the result: the victim only has to attempt a write. If the victim is the
            // leader, the change may or may not succeed.
            let _ = apply(&cluster, 100 + round * 10);
            cluster.daemon(victim).ok()?.ended()
        })?;
        set_syncs(&cluster, victim, Syncs::Work)?;
        cluster.mark_down(victim);
        cluster.run(victim)?;
        cluster.wait_for_voters()?;
        let mut expected = String::new();
        for step in 1..5 {
            // Retry: leadership may move to the restarted member, which makes the outcome of a
            // pending change uncertain.
            expected = cluster.wait_longer_for("a change", SOON, || {
                apply(&cluster, 100 + round * 10 + step).ok()
            })?;
        }
        cluster.crash_disk(victim, Unsynced::Lost)?;
        cluster.mark_down(victim);
        cluster.run(victim)?;
        cluster.wait_for("the victim to catch up", |this| {
            let export = this.cli(victim, &["export", "--local"]);
            export.is_ok_and(|export| export.contains(&expected)).then_some(())
        })?;
        cluster.wait_for_voters()?;
    }
    Ok(())
}

/// While the disks are full, no lease moves by itself and `move` still works. Changes are refused
/// with a reason until space is freed.
#[test]
fn full_disks_keep_the_leases_and_refuse_changes() -> Result<()> {
    let plan = Plan { disk: Some((Make::Ext4, 64)), ..Plan::new(find_binary()?) };
    let mut cluster = Cluster::start(&plan)?;
    let acknowledged = RefCell::new(apply(&cluster, 100)?);
    let holder = cluster.settled("VI_1")?;
    let epoch = |cluster: &Cluster| cluster.instance("VI_1").map(|status| status["epoch"].clone());
    let before = epoch(&cluster);
    for disk in cluster.nodes().iter().filter_map(|node| node.disk()) {
        disk.fill()?;
    }
    let refusal = cluster.wait_for("a refusal", |this| match apply(this, 101) {
        Ok(vip) => {
            acknowledged.replace(vip);
            None
        }
        Err(error) => Some(error.to_string()),
    })?;
    assert!(refusal.contains("is too full for a configuration change: free "), "{refusal}");
    assert_eq!(epoch(&cluster), before, "no lease moved");
    for round in 1..=6 {
        let next = (holder + round) % 3;
        cluster.cli(0, &["move", "VI_1", "--to", &cluster.nodes()[next].name])?;
        cluster.wait_for("the move", |this| (this.holder("VI_1") == Some(next)).then_some(()))?;
    }
    // After a kill, the member has to rewrite its log at startup, although the disk is full.
    cluster.daemon(holder)?.kill_tree()?;
    cluster.mark_down(holder);
    cluster.run(holder)?;
    cluster.wait_for_voters()?;
    assert!(cluster.cli(0, &["export"])?.contains(&acknowledged.take()), "it was acknowledged");
    for disk in cluster.nodes().iter().filter_map(|node| node.disk()) {
        disk.free()?;
    }
    cluster.wait_for("a change", |this| apply(this, 102).ok())?;
    for index in 0..3 {
        assert!(cluster.daemon(index)?.ended().is_none(), "member {index} went on");
    }
    Ok(())
}

#[test]
fn a_cleanly_closed_log_is_not_rewritten() -> Result<()> {
    let mut cluster = Cluster::start(&Plan::new(find_binary()?))?;
    apply(&cluster, 100)?;
    let log = cluster.nodes()[0].data_dir.join("store/raft/log.redb");
    let file = || std::fs::metadata(&log).expect("a log").ino();
    let first = file();
    for (signal, is_rewritten) in [(Signal::SIGTERM, false), (Signal::SIGKILL, true)] {
        cluster.daemon(0)?.kill(signal)?;
        cluster.daemon(0)?.wait(SOON)?;
        cluster.mark_down(0);
        cluster.run(0)?;
        assert_eq!(file() != first, is_rewritten, "{signal}");
    }
    cluster.wait_for_voters()
}

fn set_syncs(cluster: &Cluster, member: usize, syncs: Syncs) -> Result<()> {
    let none = || LabError::Argument("the plan gave it no disk".to_owned());
    cluster.nodes()[member].disk().ok_or_else(none)?.fail_syncs(syncs).map(drop)
}
