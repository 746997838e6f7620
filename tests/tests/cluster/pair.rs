//! A pair's handovers: once a command has returned, the new holder needs no other machine.

use std::net::{IpAddr, Ipv4Addr};
use std::time::Duration;

use leasehold_lab::cluster::{Cluster, Fault, Plan, SOON, instance};
use leasehold_lab::{Result, Returns, find_binary, now_ns};
use leasehold_tests::http::wait_for_metric;
use leasehold_tests::{INSTANCE, assert_outages_below, longest_outage, wait_for_recorded_outage};

const VIP: IpAddr = IpAddr::V4(Ipv4Addr::new(192, 168, 1, 100));
const TTL: Duration = Duration::from_millis(560);

/// A pair with the defaults, in which ds1 has the higher priority, the VIP and the vote.
fn pair() -> Result<Cluster> {
    let cluster = Cluster::start(&Plan { directors: 2, ..Plan::as_shipped(find_binary()?) })?;
    cluster.apply("toml", &(instance(INSTANCE, 88, &[VIP]) + "director.ds1.priority = 150\n"))?;
    cluster.settled_on(INSTANCE, 0)?;
    Ok(cluster)
}

/// Runs `commands` on each member in turn, with a new pair. The other director loses its power as soon
/// as they have returned, and `holder` must go on serving and accept a change.
fn assert_serves_alone(holder: usize, commands: &[&[&str]]) -> Result<()> {
    for member in 0..2 {
        let cluster = pair()?;
        let observer = cluster.lan.observe(&cluster.client, &[VIP])?;
        observer.wait_for(VIP, None, SOON)?;
        for command in commands {
            let output = cluster.cli(member, command)?;
            assert!(!output.contains("the quorum needs its vote"), "{output}");
        }
        let begun = now_ns();
        Fault::PowerLoss.inject(&cluster, INSTANCE, 1 - holder)?;
        // This returns once the other director has been missed for a ttl.
        cluster.cli(holder, &["instance", "set", INSTANCE, "advert_int_ms=2000"])?;
        observer.wait_for(VIP, Some(cluster.nodes()[holder].port.mac), SOON)?;
        let seen = observer.stop()?;
        assert_outages_below(&seen, begun, TTL / 2);
        assert_eq!(seen.duplicates(VIP, Returns::AtMost(1)), []);
    }
    Ok(())
}

#[test]
fn drain_returns_when_the_vote_has_moved() -> Result<()> {
    assert_serves_alone(1, &[&["drain", "ds1"]])
}

#[test]
fn move_returns_when_the_vote_has_moved() -> Result<()> {
    assert_serves_alone(1, &[&["move", INSTANCE, "--to", "ds2"]])
}

#[test]
fn undrain_returns_when_the_vote_is_back() -> Result<()> {
    assert_serves_alone(0, &[&["drain", "ds1"], &["undrain", "ds1"]])
}

#[test]
fn unpin_returns_when_the_vote_is_back() -> Result<()> {
    assert_serves_alone(0, &[&["move", INSTANCE, "--to", "ds2"], &["unpin", INSTANCE]])
}

#[test]
fn wait_returns_when_the_vote_has_followed_a_new_priority() -> Result<()> {
    assert_serves_alone(1, &[&["instance", "set", INSTANCE, "priority=200"], &["wait"]])
}

#[test]
fn commands_that_move_nothing_wait_for_no_vote() -> Result<()> {
    let cluster = pair()?;
    cluster.cli(0, &["instance", "set", INSTANCE, "preempt_delay_ms=600000"])?;
    cluster.cli(0, &["drain", "ds1"])?;
    cluster.cli(0, &["undrain", "ds1"])?;
    cluster.cli(0, &["wait"])?;
    assert_eq!(cluster.settled(INSTANCE)?, 1);
    Fault::PowerLoss.inject(&cluster, INSTANCE, 0)?;
    cluster.cli(1, &["drain", "ds1"])?;
    cluster.cli(1, &["undrain", "ds1"])?;
    cluster.cli(1, &["move", INSTANCE, "--to", "ds2"]).map(drop)
}

/// The next daemon waits for the guard, and nobody can be elected without that daemon.
#[test]
fn the_standby_does_not_hold_up_the_guard_of_the_voter() -> Result<()> {
    let mut cluster = pair()?;
    Fault::KillDaemon.inject(&cluster, INSTANCE, 0)?;
    let report = cluster.daemon(0)?.wait_for_line("that this member's daemon is dead", SOON)?;
    assert!(report.contains("notified another member"), "{report}");
    cluster.mark_down(0);
    cluster.run(0)?;
    cluster.settled_on(INSTANCE, 0)
}

/// The voter knows nothing after its reboot, and the standby only what it has saved.
#[test]
fn the_outage_of_a_dead_voter_shows_on_the_standby_and_is_recorded_whole() -> Result<()> {
    let running = format!("leasehold_instance_outage_seconds{{vrrp_instance=\"{INSTANCE}\"}}");
    let mut cluster = pair()?;
    cluster.cli(0, &["wait"])?;
    let observer = cluster.lan.observe(&cluster.client, &[VIP])?;
    observer.wait_for(VIP, None, SOON)?;
    Fault::PowerLoss.inject(&cluster, INSTANCE, 0)?;
    cluster.switch_off(0)?;
    cluster.mark_down(0);
    wait_for_metric(&cluster, 1, &running, 2.0..)?;
    cluster.stop(1)?;
    cluster.run(1)?;
    cluster.eventually_prints(1, &["status"], "VI_1: not known to be served for about ")?;

    cluster.lan.heal_all()?;
    cluster.power_on(0)?;
    cluster.run(0)?;
    observer.wait_for(VIP, None, SOON)?;
    // The event's cause varies: the voter may notice its lost link just before it is killed, and
    // grant a lease to the standby, which then expires.
    let event =
        wait_for_recorded_outage(&cluster, 1, "down for", longest_outage(&observer.stop()?))?;
    assert_eq!(event["precision"], "about");
    let seconds = event["silent_ms"].as_f64().expect("an outage") / 1000.0;
    wait_for_metric(
        &cluster,
        1,
        "leasehold_move_silence_seconds_sum",
        seconds - 0.001..seconds * 2.0,
    )?;
    wait_for_metric(&cluster, 1, &running, 0.0..=0.0)?;
    Ok(())
}
