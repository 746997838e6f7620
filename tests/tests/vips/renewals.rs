//! A healthy holder keeps its VIP whatever happens to the leader, the disks or one path. These tests
//! use the timing that ships.

use std::net::{IpAddr, Ipv4Addr, UdpSocket};
use std::time::Duration;

use leasehold_lab::cluster::{Cluster, Fault, FaultResult, Plan, SOON, instance, measure_fault};
use leasehold_lab::disk::Make;
use leasehold_lab::{Host, Result, Returns, Traffic, find_binary, now_ns};
use leasehold_tests::{INSTANCE, assert_outages_below, proven_ms};
use serde_json::Value;

const VIP: IpAddr = IpAddr::V4(Ipv4Addr::new(192, 168, 1, 100));
const TTL: Duration = Duration::from_millis(560);
const PORT: u16 = 7400;

/// A cluster in which ds1 holds the VIP, another director leads, and all paths work.
fn serving(disk: Option<(Make, u64)>) -> Result<Cluster> {
    serving_with(&Plan { disk, ..Plan::as_shipped(find_binary()?) }, "UDP link")
}

fn serving_with(plan: &Plan, paths: &str) -> Result<Cluster> {
    let cluster = Cluster::start(plan)?;
    cluster.apply("toml", &(instance(INSTANCE, 88, &[VIP]) + "director.ds1.priority = 150\n"))?;
    cluster.settled_on(INSTANCE, 0)?;
    wait_for_paths(&cluster, paths)?;
    Ok(cluster)
}

fn other_leader(cluster: &Cluster) -> Result<usize> {
    cluster.wait_for("ds1 to hold, and another to lead", |this| {
        this.leader().filter(|leader| *leader != 0 && this.holder(INSTANCE) == Some(0))
    })
}

/// Waits until exactly these `kinds` of paths work from ds1 to both other members.
fn wait_for_paths(cluster: &Cluster, kinds: &str) -> Result<()> {
    cluster.wait_for(&format!("the paths {kinds}"), |this| {
        let status = this.status(0)?;
        let up = status["node"]["paths"].as_array()?.iter().filter(|path| path["up"] == true);
        let up: Vec<_> = up.filter_map(|path| path["path"].as_str()?.split(' ').next()).collect();
        (up.join(" ") == format!("{kinds} {kinds}")).then_some(())
    })
}

/// Injects `fault` into the holder, and returns the outage. The priorities are made
/// equal first, so that the VIP does not move back.
fn fail_over(cluster: &mut Cluster, fault: Fault) -> Result<FaultResult> {
    cluster.wait_for("equal priorities", |this| {
        this.apply("toml", &instance(INSTANCE, 88, &[VIP])).ok()
    })?;
    let failover = measure_fault(cluster, fault, INSTANCE, VIP)?;
    assert!(failover.before != failover.after && failover.duplicates == 0, "{failover:?}");
    Ok(failover)
}

fn block(cluster: &Cluster, traffic: &[Traffic]) -> Result<()> {
    let hosts: Vec<&Host> = cluster.nodes().iter().map(|node| &node.host).collect();
    traffic.iter().try_for_each(|traffic| cluster.lan.cut(&hosts, &hosts, *traffic))
}

fn epoch(cluster: &Cluster) -> Option<Value> {
    Some(cluster.status(0)?["instances"][0]["epoch"].clone())
}

/// Asserts that ds1 serves under one epoch while `fault` runs, and for four ttls after. The limit on
/// a gap allows for a client that is short of CPU time; a lost lease would show in the events.
fn assert_undisturbed(cluster: &Cluster, fault: impl FnOnce() -> Result<()>) -> Result<()> {
    let observer = cluster.lan.observe(&cluster.client, &[VIP])?;
    observer.wait_for(VIP, Some(cluster.nodes()[0].port.mac), SOON)?;
    let (before, begun) = (epoch(cluster), now_ns());
    fault()?;
    // Sleeps for long enough that a lease without renewals would have ended and moved.
    std::thread::sleep(TTL * 4);
    let seen = observer.stop()?;
    assert_outages_below(&seen, begun, TTL / 2);
    assert_eq!((seen.duplicates(VIP, Returns::AtMost(0)), epoch(cluster)), (vec![], before));
    let events = cluster.cli(0, &["events"])?;
    assert!(!events.contains("without a lease"), "{events}");
    Ok(())
}

#[test]
fn a_holder_without_a_leader_still_says_that_it_refuses_clients() -> Result<()> {
    let cluster = Cluster::start(&Plan::as_shipped(find_binary()?))?;
    let hook = "retry_notify_master = true\nnotify_master = '/bin/false'\n";
    cluster.apply("toml", &(instance(INSTANCE, 88, &[VIP]) + hook))?;
    let holder = cluster.settled(INSTANCE)?;
    cluster.eventually_prints(holder, &["status"], "notify_master exited")?;
    block(&cluster, &[Traffic::Tcp(PORT)])?;
    let status = cluster.eventually_prints(holder, &["status"], "Holders keep their VIPs")?;
    assert!(status.contains("DOWN: 1 of 1 instances held, but some or all clients"), "{status}");
    Ok(())
}

#[test]
fn the_holder_renews_over_the_vips_link_while_the_members_port_is_blocked() -> Result<()> {
    let cluster = serving(None)?;
    assert_undisturbed(&cluster, || block(&cluster, &[Traffic::Tcp(PORT), Traffic::Udp(PORT)]))?;
    wait_for_paths(&cluster, "link")?;
    // The quorum counts as lost only when an election would have ended.
    for text in [
        "Holders keep their VIPs. The others may have a leader",
        "reach ds2 over UDP 192.168.1.2:7400, only over link eth0",
    ] {
        cluster.eventually_prints(0, &["status"], text)?;
    }
    let has_event = |text| cluster.eventually_prints(0, &["events"], text).map(drop);
    has_event("ds1 does not reach ds2 over UDP 192.168.1.2:7400")?;
    assert_undisturbed(&cluster, || cluster.lan.heal_all())?;
    has_event("ds1 reaches ds2 over UDP 192.168.1.2:7400 again")
}

#[test]
fn a_failover_works_on_the_spare_addresses() -> Result<()> {
    let plan = Plan { spare_port: Some(PORT + 1), ..Plan::as_shipped(find_binary()?) };
    let mut cluster = serving_with(&plan, "UDP UDP link")?;
    let first = [Traffic::Tcp(PORT), Traffic::Udp(PORT), Traffic::EtherType(0x88b5)];
    assert_undisturbed(&cluster, || block(&cluster, &first))?;
    wait_for_paths(&cluster, "UDP")?;
    // This also restarts ds1, which has only the spare addresses to find the others.
    assert!(proven_ms(&fail_over(&mut cluster, Fault::KillAll)?.outage) < 2000.0);
    Ok(())
}

#[test]
fn renewals_use_tls_where_no_datagram_passes() -> Result<()> {
    let mut cluster = serving(None)?;
    let datagrams = [Traffic::Udp(PORT), Traffic::EtherType(0x88b5)];
    assert_undisturbed(&cluster, || block(&cluster, &datagrams))?;
    wait_for_paths(&cluster, "TLS")?;
    // `doctor` may also fail for the kernel of the test machine.
    cluster.wait_for("doctor's advice", |this| {
        let doctor = this.cli(0, &["doctor"]).unwrap_or_else(|error| error.to_string());
        doctor.contains("only over TLS; check the network, and allow UDP").then_some(())
    })?;
    assert!(proven_ms(&fail_over(&mut cluster, Fault::KillAll)?.outage) < 2000.0);
    Ok(())
}

#[test]
fn the_holder_keeps_its_vip_while_all_disks_stall_under_a_change() -> Result<()> {
    let cluster = serving(Some((Make::Layer, 64)))?;
    let disks = || cluster.nodes().iter().map(|node| node.disk().expect("the plan gave it one"));
    let stalled = assert_undisturbed(&cluster, || {
        disks().try_for_each(|disk| disk.stall())?;
        let change = cluster.cli(1, &["drain", "ds3"]);
        assert!(change.is_err(), "{change:?}");
        Ok(())
    });
    let thawed = assert_undisturbed(&cluster, || disks().try_for_each(|disk| disk.thaw()));
    stalled.and(thawed)
}

#[test]
fn with_slow_disks_a_failover_to_the_leader_takes_few_syncs() -> Result<()> {
    const SYNC: Duration = Duration::from_secs(1);
    let cluster = serving(Some((Make::Layer, 64)))?;
    let leader = &cluster.nodes()[other_leader(&cluster)?];
    let priorities =
        format!("director.ds1.priority = 150\ndirector.{}.priority = 120\n", leader.name);
    cluster.apply("toml", &(instance(INSTANCE, 88, &[VIP]) + &priorities))?;
    let observer = cluster.lan.observe(&cluster.client, &[VIP])?;
    // Sleeps until the leader would move the leadership as soon as it holds a lease.
    std::thread::sleep(Duration::from_secs(2));
    let mut disks = cluster.nodes().iter().filter_map(|node| node.disk());
    disks.try_for_each(|disk| disk.slow_syncs(SYNC))?;
    let begun = now_ns();
    Fault::Partition.inject(&cluster, INSTANCE, 0)?;
    observer.wait_for(VIP, Some(leader.port.mac), SOON)?;
    let took = Duration::from_nanos(now_ns() - begun);
    assert!(took < TTL + SYNC * 4, "the leader served after {took:?}");
    Ok(())
}

#[test]
fn the_holder_keeps_its_vip_when_the_leader_is_frozen_or_cut_off() -> Result<()> {
    let cluster = serving(None)?;
    for fault in [Fault::Freeze(TTL), Fault::Partition, Fault::PartitionIn] {
        let leader = other_leader(&cluster)?;
        assert_undisturbed(&cluster, || fault.inject(&cluster, INSTANCE, leader))?;
        assert_undisturbed(&cluster, || fault.heal(&cluster, leader))?;
    }
    Ok(())
}

#[test]
fn the_holder_keeps_its_vip_when_it_is_cut_off_from_the_leader_alone() -> Result<()> {
    let cluster = serving(None)?;
    let [holder, leader] = [0, other_leader(&cluster)?].map(|index| &cluster.nodes()[index].host);
    // Sleeps until the directors have listened for long enough to report whom they hear.
    std::thread::sleep(Duration::from_secs(3));
    assert_undisturbed(&cluster, || {
        cluster.lan.cut(&[holder], &[leader], Traffic::All)?;
        cluster.lan.cut(&[leader], &[holder], Traffic::All)?;
        // Sleeps until the holder has missed the leader's hellos, which changes its report.
        std::thread::sleep(Duration::from_secs(3));
        Ok(())
    })
}

#[test]
fn junk_on_the_members_port_changes_nothing() -> Result<()> {
    let cluster = serving(None)?;
    let socket = cluster.client.enter(|| UdpSocket::bind("0.0.0.0:0"))?.expect("a free port");
    assert_undisturbed(&cluster, || {
        for count in 0..30_000_usize {
            // The right version and kind of message, so that the tag decides.
            let junk = vec![1; count % 1400];
            let to = cluster.peer_address(count % 3)?;
            socket.send_to(&junk, to).expect("the datagram is sent");
        }
        Ok(())
    })?;
    socket.set_nonblocking(true).expect("a socket");
    assert!(socket.recv(&mut [0; 100]).is_err(), "a member replied to junk");
    Ok(())
}

#[test]
fn any_ttl_can_be_set_and_decides_how_long_a_power_loss_takes() -> Result<()> {
    let mut cluster = serving(None)?;
    let refusal = cluster.cli(0, &["timing", "10ms"]).unwrap_err().to_string();
    assert!(refusal.contains("ttl is 10ms, but must be from 30ms to 600s"), "{refusal}");
    // The ttl runs from the last renewal, and with 3 s the renewals are 300 ms apart.
    for (ttl, outage_ms) in [("3s", 2600.0..4500.0), ("300ms", 200.0..1500.0)] {
        let output = cluster.wait_for("the change", |this| this.cli(1, &["timing", ttl]).ok())?;
        assert!(output.starts_with("the timing is custom (ttl 300"), "{output}");
        let loss = fail_over(&mut cluster, Fault::PowerLoss)?;
        assert!(
            loss.outage_ms() >= outage_ms.start && proven_ms(&loss.outage) < outage_ms.end,
            "{loss:?}"
        );
    }
    Ok(())
}

#[test]
fn a_new_timing_needs_no_election() -> Result<()> {
    let cluster = serving(None)?;
    let term = || cluster.status(0).and_then(|status| status["cluster"]["term"].as_u64());
    let before = term().expect("ds1 replies");
    assert_undisturbed(&cluster, || cluster.cli(1, &["timing", "relaxed"]).map(drop))?;
    assert_eq!(term(), Some(before));
    Ok(())
}

#[test]
fn an_idle_leader_sends_few_tcp_segments() -> Result<()> {
    let cluster = serving(None)?;
    let leader = &cluster.nodes()[other_leader(&cluster)?].host;
    let sent = || {
        let counters = leader.run("cat", &["/proc/net/snmp"]).ok()?;
        let mut tcp = counters.lines().filter(|line| line.starts_with("Tcp:"));
        let mut pairs = tcp.next()?.split(' ').zip(tcp.next()?.split(' '));
        pairs.find(|(name, _)| *name == "OutSegs")?.1.parse::<u64>().ok()
    };
    // Frequent heartbeats alone would take 36 segments in that time, and their acknowledgements more.
    cluster.wait_for("fewer than 50 segments in two seconds", |_| {
        let before = sent()?;
        // Sleeps to measure a rate.
        std::thread::sleep(Duration::from_secs(2));
        (sent()? - before < 50).then_some(())
    })
}
