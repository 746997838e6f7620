//! Only one director replies for a VIP, whatever happens to the holder. A client on the link checks
//! this.
//!
//! No duplicate reply is tolerated. The limits on outages are loose, so that the tests pass on a
//! loaded machine with two cores. The benchmarks measure the real outages.

use std::net::IpAddr;
use std::os::unix::process::ExitStatusExt;
use std::time::Duration;

use leasehold_lab::cluster::{
    Cluster, FLOWS_INSTANCE, FLOWS_VIPS, Fault, Plan, SOON, instance, measure_fault,
};
use leasehold_lab::{Result, Returns, Signal, find_binary};
use leasehold_tests::{INSTANCE, assert_outages_below, proven_ms, serving};

/// The longest outage allowed. It is well above a ttl plus an election, even on a loaded machine.
const MAX_OUTAGE_MS: f64 = 5000.0;

/// Injects each fault while connections are open, and checks every frame against the grants.
fn assert_survives(faults: &[Fault]) -> Result<()> {
    let mut cluster = Cluster::with_flows(&Plan::new(find_binary()?))?;
    for fault in faults {
        let outcome = measure_fault(&mut cluster, *fault, FLOWS_INSTANCE, FLOWS_VIPS[0])?;
        assert!(outcome.ungranted.is_empty(), "{outcome:#?}");
        assert_eq!(outcome.duplicates, 0, "{outcome:?}");
        assert!(proven_ms(&outcome.outage) < MAX_OUTAGE_MS, "{outcome:?}");
        assert_eq!(outcome.before != outcome.after, fault.moves(), "{outcome:?}");
    }
    Ok(())
}

#[test]
fn one_answerer_when_processes_die_or_freeze() -> Result<()> {
    assert_survives(&[Fault::KillDaemon, Fault::KillAll, Fault::Freeze(Duration::from_secs(4))])
}

#[test]
fn one_answerer_when_the_network_breaks() -> Result<()> {
    assert_survives(&[Fault::CutLink, Fault::Partition, Fault::PartitionOut, Fault::PartitionIn])
}

#[test]
fn one_answerer_in_every_planned_handover() -> Result<()> {
    assert_survives(&[Fault::Move, Fault::Terminate, Fault::Drain])
}

/// A director binds nothing for 0.8 s after its start.
#[test]
fn a_holders_stop_waits_for_a_standby_that_has_just_started() -> Result<()> {
    let vip: IpAddr = "192.168.1.100".parse().expect("an address");
    let mut cluster =
        Cluster::start(&Plan { directors: 2, witness: true, ..Plan::new(find_binary()?) })?;
    cluster.apply("toml", &(instance(INSTANCE, 88, &[vip]) + "director.ds1.priority = 150\n"))?;
    cluster.settled_on(INSTANCE, 0)?;
    cluster.stop(1)?;
    let observer = cluster.lan.observe(&cluster.client, &[vip])?;
    observer.wait_for(vip, None, SOON)?;
    cluster.launch_again(1)?;
    let standby = cluster.wait_for("the standby's first answer", |this| this.status(1))?;
    assert_eq!(standby["node"]["starting"], true);
    cluster.stop(0)?;
    observer.wait_for(vip, Some(cluster.nodes()[1].port.mac), SOON)?;
    assert_outages_below(&observer.stop()?, 0, Duration::from_millis(250));
    Ok(())
}

#[test]
fn the_vip_does_not_move_when_the_leader_dies_and_another_holds() -> Result<()> {
    assert_survives(&[Fault::KillLeader, Fault::KillLeader])
}

#[test]
fn a_minority_holds_nothing_and_a_majority_serves_again() -> Result<()> {
    let (mut cluster, vip) = serving()?;
    let holder = cluster.settled(INSTANCE)?;
    let observer = cluster.lan.observe(&cluster.client, &[vip])?;
    observer.wait_for(vip, None, SOON)?;
    let others: Vec<usize> = (0..3).filter(|index| *index != holder).collect();
    for index in &others {
        cluster.daemon(*index)?.kill_tree()?;
    }
    observer.wait_for_outage(vip, Duration::from_secs(1), SOON)?;
    cluster.mark_down(others[0]);
    cluster.run(others[0])?;
    observer.wait_for(vip, None, SOON)?;
    let seen = observer.stop()?;
    assert_eq!(seen.duplicates(vip, Returns::AtMost(1)), []);
    Ok(())
}

/// Otherwise the daemon could wake up after the guard has released its leases.
#[test]
fn the_guard_kills_a_hung_daemon() -> Result<()> {
    let (cluster, _) = serving()?;
    let daemon = cluster.daemon(cluster.settled(INSTANCE)?)?;
    assert_eq!(daemon.freeze_some(&[daemon.pid()])?, [daemon.pid()]);
    assert_eq!(daemon.wait(SOON)?.signal(), Some(Signal::SIGKILL as i32));
    Ok(())
}

/// Simulates a pause of the host that runs all the virtual machines. Each guard resumes together
/// with its daemon, and every clock shows that the daemon was unresponsive for a long time.
#[test]
fn a_pause_of_all_ends_no_daemon() -> Result<()> {
    let (cluster, vip) = serving()?;
    for _ in 0..3 {
        // Each round has its own observer, because the next leader may move the lease away and
        // back.
        let observer = cluster.lan.observe(&cluster.client, &[vip])?;
        observer.wait_for(vip, None, SOON)?;
        for index in 0..3 {
            cluster.daemon(index)?.freeze_tree()?;
        }
        // With all processes frozen, only the kernel's fence can stop the replies. Waiting for the
        // outage also makes the pause much longer than the guard's timeout.
        observer.wait_for_outage(vip, Duration::from_secs(1), SOON)?;
        for index in 0..3 {
            cluster.daemon(index)?.thaw_tree();
        }
        observer.wait_for(vip, None, SOON)?;
        cluster.wait_for_voters()?;
        for index in 0..3 {
            assert!(cluster.is_up(index), "{:?}", cluster.daemon(index)?.output());
        }
        let seen = observer.stop()?;
        assert_eq!(seen.duplicates(vip, Returns::AtMost(1)), []);
    }
    Ok(())
}

#[test]
fn two_directors_and_a_witness_survive_the_loss_of_any_one() -> Result<()> {
    let vip: IpAddr = "192.168.1.100".parse().expect("an address");
    let plan = Plan { directors: 2, witness: true, ..Plan::new(find_binary()?) };
    let mut cluster = Cluster::start(&plan)?;
    cluster.apply("toml", &instance(INSTANCE, 88, &[vip]))?;
    cluster.settled(INSTANCE)?;
    let observer = cluster.lan.observe(&cluster.client, &[vip])?;
    for lost in 0..3 {
        cluster.daemon(lost)?.kill_tree()?;
        cluster.mark_down(lost);
        // The killed holder's kernel may reply until the ttl ends, so wait for the next holder.
        let holder = cluster.wait_for("a holder that is up", |this| {
            this.holder(INSTANCE).filter(|holder| *holder != lost)
        })?;
        assert_ne!(cluster.nodes()[holder].name, "w1", "a witness never holds");
        observer.wait_for(vip, Some(cluster.nodes()[holder].port.mac), SOON)?;
        cluster.run(lost)?;
        cluster.wait_for_voters()?;
    }
    let seen = observer.stop()?;
    assert_eq!(seen.duplicates(vip, Returns::AtMost(2)), []);
    Ok(())
}

#[test]
fn an_address_that_changes_groups_has_one_answerer() -> Result<()> {
    let vip: IpAddr = "192.168.1.100".parse().expect("an address");
    let other_vip: IpAddr = "192.168.1.101".parse().expect("an address");
    let cluster = Cluster::start(&Plan::new(find_binary()?))?;
    let pair =
        |first: &[IpAddr], second: &[IpAddr]| instance("a", 1, first) + &instance("b", 2, second);
    let (third, fourth) =
        ("192.168.1.102".parse().expect("an address"), "192.168.1.103".parse().unwrap());
    cluster.apply("toml", &pair(&[vip, third], &[other_vip, fourth]))?;
    let (a, b) = (cluster.settled("a")?, cluster.settled("b")?);
    assert_ne!(a, b, "equal priorities are spread");
    let observer = cluster.lan.observe(&cluster.client, &[vip, other_vip])?;
    observer.wait_for(vip, Some(cluster.nodes()[a].port.mac), SOON)?;
    // The two addresses swap instances, so each moves to the other instance's holder.
    cluster.apply("toml", &pair(&[other_vip, third], &[vip, fourth]))?;
    observer.wait_for(vip, Some(cluster.nodes()[b].port.mac), SOON)?;
    observer.wait_for(other_vip, Some(cluster.nodes()[a].port.mac), SOON)?;
    let seen = observer.stop()?;
    for address in [vip, other_vip] {
        assert_eq!(seen.duplicates(address, Returns::AtMost(0)), []);
    }
    Ok(())
}

#[test]
fn an_ipv6_vip_moves_like_any_other() -> Result<()> {
    let vip: IpAddr = "fd77::100".parse().expect("an address");
    let plan = Plan { subnet6: Some("fd77::/64"), ..Plan::new(find_binary()?) };
    let mut cluster = Cluster::start(&plan)?;
    cluster.apply("toml", &instance(INSTANCE, 6, &[vip]).replace("/24", "/64"))?;
    cluster.settled(INSTANCE)?;
    for fault in [Fault::KillDaemon, Fault::KillAll, Fault::Move] {
        let outcome = measure_fault(&mut cluster, fault, INSTANCE, vip)?;
        assert_eq!(outcome.duplicates, 0, "{outcome:?}");
        assert!(proven_ms(&outcome.outage) < MAX_OUTAGE_MS, "{outcome:?}");
    }
    Ok(())
}

/// In the default profile, renewals replace heartbeats. The other tests do not cover this, because
/// they use the profile `relaxed`.
#[test]
fn the_default_profile_survives_a_link_cut() -> Result<()> {
    let mut cluster = Cluster::start(&Plan::as_shipped(find_binary()?))?;
    let vip = IpAddr::from([192, 168, 1, 100]);
    cluster.apply("toml", &(instance("web", 88, &[vip]) + "preempt = false\n"))?;
    let outcome = measure_fault(&mut cluster, Fault::CutLink, "web", vip)?;
    assert!(proven_ms(&outcome.outage) < MAX_OUTAGE_MS && outcome.duplicates == 0, "{outcome:?}");
    Ok(())
}

#[test]
fn a_killed_holder_answers_until_a_long_lease_ends() -> Result<()> {
    let mut cluster = Cluster::start(&Plan { profile: "wan", ..Plan::new(find_binary()?) })?;
    let vip = IpAddr::from([192, 168, 1, 100]);
    cluster.apply("toml", &instance("web", 88, &[vip]))?;
    let outcome = measure_fault(&mut cluster, Fault::KillAll, "web", vip)?;
    assert!(proven_ms(&outcome.outage) < 1500.0 && outcome.duplicates == 0, "{outcome:?}");
    Ok(())
}
