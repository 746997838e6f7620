//! Who votes: three members, a pair, and the last director of a dynamic quorum.

use std::net::IpAddr;
use std::time::Duration;

use leasehold_lab::cluster::{Cluster, Plan, SOON, instance};
use leasehold_lab::{Observer, PinDir, Result, Returns, Signal, find_binary, now_ns};
use leasehold_tests::{INSTANCE, assert_outages_below, serving};

/// Less than the ttl of the tests, so a lease that expired would show.
const MAX_GAP: Duration = Duration::from_millis(900);

fn pair() -> Result<(Cluster, IpAddr)> {
    let vip: IpAddr = "192.168.1.100".parse().expect("an address");
    let cluster = Cluster::start(&Plan { directors: 2, ..Plan::new(find_binary()?) })?;
    let preferred = format!("[instance.{INSTANCE}.director.ds1]\npriority = 150\n");
    cluster.apply("toml", &(instance(INSTANCE, 88, &[vip]) + &preferred))?;
    cluster.cli(1, &["wait"])?;
    wait_for_voters(&cluster, &["ds1"])?;
    Ok((cluster, vip))
}

fn wait_for_voters(cluster: &Cluster, names: &[&str]) -> Result<()> {
    cluster.wait_for(&format!("the voters {names:?}"), |this| {
        let status = this.status(this.leader()?)?;
        let voters = status["nodes"].as_array()?.iter().filter(|node| node["has_vote"] == true);
        let is_right = voters.map(|node| &node["name"]).eq(names);
        (is_right && status["cluster"]["voters_settled"] == true).then_some(())
    })
}

/// Runs `faults`, and asserts that a client was answered throughout, by one director at a time.
fn assert_served(
    cluster: &mut Cluster,
    vip: IpAddr,
    faults: fn(&mut Cluster) -> Result<()>,
) -> Result<()> {
    let observer: Observer = cluster.lan.observe(&cluster.client, &[vip])?;
    observer.wait_for(vip, None, SOON)?;
    let begun = now_ns();
    faults(cluster)?;
    observer.wait_for(vip, None, SOON)?;
    let seen = observer.stop()?;
    assert_eq!(seen.duplicates(vip, Returns::AtMost(4)), []);
    assert_outages_below(&seen, begun, MAX_GAP);
    Ok(())
}

#[test]
fn a_pair_serves_through_clean_stops_a_crash_of_the_standby_and_a_partition() -> Result<()> {
    let (mut cluster, vip) = pair()?;
    let health = cluster.wait_for("the verdict ok", |this| this.cli(1, &["health"]).ok())?;
    assert!(health.starts_with("OK") && health.contains("a pair needs a witness"), "{health}");
    assert_served(&mut cluster, vip, |cluster| {
        for (member, other) in [(1, "ds1"), (0, "ds2")] {
            cluster.stop(member)?;
            wait_for_voters(cluster, &[other])?;
            cluster.run(member)?;
            wait_for_voters(cluster, &["ds1"])?;
        }
        cluster.daemon(1)?.kill_tree()?;
        cluster.mark_down(1);
        let said =
            cluster.cli(0, &["instance", "set", INSTANCE, "advert_int_ms=2000", "--json"])?;
        assert!(
            said.contains("ds1 has the only vote, and only its disk has this change"),
            "{said}"
        );
        cluster.run(1)?;
        cluster.cli(1, &["wait"])?;
        cluster.lan.partition(&[&cluster.nodes()[0].host], &[&cluster.nodes()[1].host])?;
        cluster.wait_for("the standby to miss the quorum", |this| {
            (!this.status(1)?["cluster"]["no_quorum"].is_null()).then_some(())
        })
    })
}

#[test]
fn the_standby_recovers_every_acknowledged_change_after_the_voters_death() -> Result<()> {
    let (mut cluster, vip) = pair()?;
    let observer = cluster.lan.observe(&cluster.client, &[vip])?;
    cluster.cli(0, &["instance", "set", INSTANCE, "advert_int_ms=3000"])?;
    cluster.daemon(0)?.kill_tree()?;
    cluster.mark_down(0);
    cluster.wait_for("the advice", |this| {
        this.cli(1, &["status"]).ok()?.contains("leasehold recover").then_some(())
    })?;
    cluster.stop(1)?;
    cluster.member_cli(1).feed(&["recover"], "ds1\n")?;
    let _pins = PinDir::new(cluster.pin_dir(1)?)?;
    cluster.run(1)?;
    observer.wait_for(vip, Some(cluster.nodes()[1].port.mac), SOON)?;
    assert!(cluster.cli(1, &["export"])?.contains("advert_int_ms = 3000"));
    Ok(())
}

#[test]
fn the_voter_of_a_pair_can_leave() -> Result<()> {
    let (mut cluster, vip) = pair()?;
    assert_served(&mut cluster, vip, |cluster| {
        cluster.cli(0, &["leave"])?;
        cluster.mark_down(0);
        wait_for_voters(cluster, &["ds2"])
    })
}

#[test]
fn the_last_director_serves_when_two_stop_together() -> Result<()> {
    let (mut cluster, vip) = serving()?;
    assert!(cluster.cli(0, &["quorum", "dynamic"])?.contains("can leave a single vote"));
    (0..3).try_for_each(|member| {
        cluster.eventually_prints(member, &["status"], "leasehold quorum auto").map(drop)
    })?;
    assert_served(&mut cluster, vip, |cluster| {
        (0..2).try_for_each(|member| cluster.daemon(member)?.kill(Signal::SIGTERM))?;
        for member in 0..2 {
            assert!(cluster.daemon(member)?.wait(SOON)?.success());
            cluster.mark_down(member);
        }
        wait_for_voters(cluster, &["ds3"])?;
        cluster.run(1)?;
        cluster.wait_for("ds2 to be a standby", |this| {
            let ds2 = &this.status(2)?["nodes"][1];
            (ds2["state"] == "up" && ds2["voter"] == true && ds2["has_vote"] == false).then_some(())
        })?;
        cluster.run(0)?;
        wait_for_voters(cluster, &["ds1", "ds2", "ds3"])
    })
}

#[test]
fn with_a_fixed_quorum_both_members_of_a_pair_vote() -> Result<()> {
    let (cluster, _) = pair()?;
    assert_eq!(cluster.cli(1, &["quorum"])?, "dynamic\n");
    assert!(cluster.cli(1, &["quorum", "fixed", "--json"])?.contains(r#""changed":true"#));
    wait_for_voters(&cluster, &["ds1", "ds2"])?;
    assert!(cluster.cli(1, &["quorum", "fixed", "--json"])?.contains(r#""changed":false"#));
    cluster.cli(1, &["quorum", "auto"])?;
    wait_for_voters(&cluster, &["ds1"])
}

#[test]
fn any_two_of_three_serve_after_a_shutdown_and_a_removal_makes_them_a_pair() -> Result<()> {
    let (mut cluster, vip) = serving()?;
    assert_eq!(cluster.cli(0, &["quorum"])?, "fixed\n");
    (0..3).try_for_each(|member| cluster.stop(member))?;
    let observer = cluster.lan.observe(&cluster.client, &[vip])?;
    (0..2).try_for_each(|member| cluster.run(member))?;
    observer.wait_for(vip, None, SOON)?;
    cluster.cli(0, &["member", "remove", "ds3"])?;
    cluster.cli(0, &["move", INSTANCE, "--to", "ds2"])?;
    wait_for_voters(&cluster, &["ds2"])
}

#[test]
fn a_member_that_was_off_when_the_third_joined_is_part_of_a_majority() -> Result<()> {
    for role in ["director", "witness"] {
        let (mut cluster, vip) = pair()?;
        cluster.stop(1)?;
        cluster.add("third", role, "relaxed")?;
        wait_for_voters(&cluster, &["ds1", "ds2", "third"])?;
        cluster.switch_off(0)?;
        let observer = cluster.lan.observe(&cluster.client, &[vip])?;
        cluster.run(1)?;
        observer.wait_for(vip, None, SOON)?;
        cluster.cli(1, &["instance", "set", INSTANCE, "advert_int_ms=2000"])?;
    }
    Ok(())
}
