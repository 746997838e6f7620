//! `--fence address-lifetime` needs no BPF. It is slower, but still only one director replies for a
//! VIP.

use std::net::IpAddr;
use std::time::Duration;

use leasehold_lab::cluster::{Cluster, Fault, Plan, SOON, instance, measure_fault};
use leasehold_lab::{Result, find_binary};
use leasehold_tests::proven_ms;

const INSTANCE: &str = "VI_1";

/// A timing profile whose ttl is long enough for this fence.
const PROFILE: &str = "lifetime";

#[test]
fn an_expiring_address_has_one_answerer() -> Result<()> {
    let vip: IpAddr = "192.168.1.100".parse().expect("an address");
    let run = vec!["--fence", "address-lifetime"];
    let mut cluster = Cluster::start(&Plan { profile: PROFILE, run, ..Plan::new(find_binary()?) })?;
    cluster.apply("toml", &instance(INSTANCE, 88, &[vip]))?;
    let loss = measure_fault(&mut cluster, Fault::KillLeader, INSTANCE, vip)?;
    assert_eq!((&loss.before, loss.duplicates), (&loss.after, 0), "{loss:?}");
    assert!(
        proven_ms(&loss.outage) < 1000.0,
        "a leader's loss costs no holder its address: {loss:?}"
    );
    for fault in [Fault::Move, Fault::KillDaemon, Fault::KillAll, Fault::Partition] {
        let outcome = measure_fault(&mut cluster, fault, INSTANCE, vip)?;
        assert_eq!(outcome.duplicates, 0, "{outcome:?}");
        assert_ne!(outcome.before, outcome.after, "{outcome:?}");
    }
    let programs = std::fs::read_dir("/sys/fs/bpf/leasehold").into_iter().flatten().flatten();
    let settings =
        std::fs::read_to_string(cluster.nodes()[0].data_dir.join("node.json")).expect("node.json");
    let ours = programs.filter(|entry| {
        let name = entry.file_name();
        let cluster = name.to_string_lossy().split('-').next().map(str::to_owned);
        cluster.is_some_and(|cluster| settings.contains(&cluster))
    });
    assert_eq!(ours.count(), 0, "no program is loaded");
    Ok(())
}

#[test]
fn the_bpf_fence_of_an_earlier_run_is_removed() -> Result<()> {
    let vip: IpAddr = "192.168.1.100".parse().expect("an address");
    let plan = Plan { directors: 1, profile: PROFILE, ..Plan::new(find_binary()?) };
    let mut cluster = Cluster::start(&plan)?;
    cluster.apply("toml", &instance(INSTANCE, 88, &[vip]))?;
    let mac = Some(cluster.nodes()[0].port.mac);
    let observer = cluster.lan.observe(&cluster.client, &[vip])?;
    observer.wait_for(vip, mac, SOON)?;
    cluster.daemon(0)?.kill_tree()?;
    cluster.mark_down(0);
    assert!(cluster.pin_dir(0)?.exists(), "the fence is left");
    observer.wait_for_outage(vip, Duration::from_secs(1), SOON)?;
    cluster.run_with(0, &["--fence", "address-lifetime"])?;
    assert!(!cluster.pin_dir(0)?.exists(), "the fence is taken down");
    observer.wait_for(vip, mac, SOON)?;
    drop(observer.stop()?);
    Ok(())
}

#[test]
fn close_unbinds_leftover_vips_even_if_pins_are_missing() -> Result<()> {
    let vip: IpAddr = "192.168.1.100".parse().expect("an address");
    let mut cluster = Cluster::start(&Plan { directors: 1, ..Plan::new(find_binary()?) })?;
    cluster.apply("toml", &instance(INSTANCE, 88, &[vip]))?;
    cluster.settled(INSTANCE)?;
    cluster.daemon(0)?.kill_tree()?;
    cluster.mark_down(0);
    // Simulate a process that was killed before it had pinned its maps.
    let pins = cluster.pin_dir(0)?;
    let layouts = std::fs::read_dir(&pins).expect("pins");
    let layout = layouts.flatten().find(|entry| entry.path().is_dir()).expect("a layout").path();
    let maps = std::fs::read_dir(&layout).expect("maps").flatten();
    for map in maps.filter(|entry| entry.path().is_file()) {
        std::fs::remove_file(map.path()).expect("an unpinned map");
    }
    let host = &cluster.nodes()[0].host;
    let bound = format!("{vip}/24");
    // Bind the address with a lifetime, as a director does. The daemon would treat a permanent
    // address as the machine's own.
    host.ip(&format!("addr replace {bound} dev eth0 valid_lft 30 preferred_lft 30"))?;
    cluster.cli(0, &["close"])?;
    let left = host.run("ip", &["addr", "show", "dev", "eth0"])?;
    assert!(!left.contains(&bound), "{left}");
    Ok(())
}

#[test]
fn a_ttl_that_is_too_short_is_refused() -> Result<()> {
    let mut cluster = Cluster::start(&Plan { directors: 1, ..Plan::new(find_binary()?) })?;
    cluster.daemon(0)?.kill_tree()?;
    cluster.mark_down(0);
    let refused = cluster.wait_for("the guard to be gone, and then a refusal", |this| {
        let refused = this.cli(0, &["run", "--fence", "address-lifetime"]).err()?.to_string();
        refused.contains("needs a ttl of at least").then_some(refused)
    })?;
    assert!(refused.contains("`leasehold init --profile lifetime`"), "{refused}");
    // The daemon still starts with the BPF fence.
    cluster.run(0)?;
    cluster.wait_for_voters()?;
    Ok(())
}
