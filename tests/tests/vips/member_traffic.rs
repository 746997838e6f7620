//! The members' packets pass a path with a small MTU, and a link that clients have filled.

use std::hash::{BuildHasher, RandomState};
use std::net::{IpAddr, Ipv4Addr, UdpSocket};
use std::time::{Duration, Instant};

use leasehold_lab::cluster::{Cluster, Fault, Plan, instance, measure_fault};
use leasehold_lab::{Host, Result, find_binary};
use leasehold_tests::{INSTANCE, serving};

const VIP: IpAddr = IpAddr::V4(Ipv4Addr::new(192, 168, 1, 100));

/// Makes the switch silently drop the IP packets that exceed `mtu` and match `selector`.
fn limit_mtu(cluster: &Cluster, selector: &str, mtu: usize) -> Result<()> {
    let rules = format!(
        "add table bridge mtu; add chain bridge mtu pass {{ type filter hook forward priority 0; }}; \
         add rule bridge mtu pass {selector} ip length > {mtu} counter drop"
    );
    cluster.lan.bridge().run("nft", &[&rules]).map(drop)
}

/// The numbers that follow `label` in `text`.
fn numbers_after(text: &str, label: &str) -> Vec<u64> {
    text.split(label)
        .skip(1)
        .filter_map(|rest| rest.split([' ', ',', '\n']).next()?.parse().ok())
        .collect()
}

/// Starts to count the bytes that `host` sends, for each of the nftables `selectors`.
fn count_sent<'a>(host: &'a Host, selectors: &[&str]) -> Result<impl Fn() -> Vec<u64> + use<'a>> {
    let mut rules = "add table ip sent; flush table ip sent; \
        add chain ip sent out { type filter hook postrouting priority 0; }"
        .to_owned();
    rules.extend(
        selectors.iter().map(|selector| format!("; add rule ip sent out {selector} counter")),
    );
    host.run("nft", &[&rules])?;
    Ok(|| numbers_after(&host.run("nft", &["list table ip sent"]).expect("the table"), "bytes "))
}

/// A configuration with 200 kB of names that do not compress well.
fn large_config() -> String {
    let random = RandomState::new();
    let script = |nth| {
        let name: String =
            (0..125).map(|part| format!("{:x}", random.hash_one((nth, part)))).collect();
        format!("[script.unused{nth}]\nuser = \"root\"\nscript = \"/bin/true {name}\"\n")
    };
    instance(INSTANCE, 88, &[VIP]) + &(0..100).map(script).collect::<String>()
}

#[test]
fn members_join_and_fail_over_on_a_path_that_drops_packets_above_1280_bytes() -> Result<()> {
    let plan = Plan { directors: 1, ..Plan::new(find_binary()?) };
    let mut cluster = Cluster::start(&plan)?;
    limit_mtu(&cluster, "", 1280)?;
    let ping =
        |size| cluster.client.run("ping", &["-c1", "-W1", "-s", size, "192.168.1.1"]).is_ok();
    assert!(ping("1252") && !ping("1253"));
    // A veth would hand several segments to the switch as one packet.
    cluster.nodes()[0].host.ip("link set eth0 gso_max_segs 1")?;
    for name in ["ds2", "ds3"] {
        let index = cluster.admit(name, "director", plan.profile)?;
        cluster.nodes()[index].host.ip("link set eth0 gso_max_segs 1")?;
        cluster.run(index)?;
    }
    cluster.wait_for_voters()?;
    cluster.apply("toml", &large_config())?;
    cluster.settled(INSTANCE)?;
    let failover = measure_fault(&mut cluster, Fault::KillAll, INSTANCE, VIP)?;
    assert!(failover.before != failover.after && failover.duplicates == 0, "{failover:?}");
    Ok(())
}

#[test]
fn a_voter_that_cannot_catch_up_after_its_start_is_no_margin() -> Result<()> {
    let (mut cluster, _) = serving()?;
    let (holder, leader) =
        (cluster.settled(INSTANCE)?, cluster.wait_for("a leader", Cluster::leader)?);
    let spare = (0..3).find(|index| ![holder, leader].contains(index)).expect("a third member");
    cluster.stop(spare)?;
    cluster.apply("toml", &large_config())?;
    // Handshakes, heartbeats and reports pass, but the entries don't.
    limit_mtu(&cluster, &format!("ip daddr 192.168.1.{} tcp dport 7400", spare + 1), 1200)?;
    cluster.run(spare)?;
    let output =
        |command| cluster.cli(holder, &[command]).unwrap_or_else(|error| error.to_string());
    for reason in ["has not caught up with the log since it started", "the MTU on the path"] {
        let status = cluster.eventually_prints(holder, &["status"], reason)?;
        assert!(status.contains("one more failure can cause an outage"), "{status}");
        assert!(output("ok-to-stop").contains("the quorum would be lost"));
        assert!(cluster.instance(INSTANCE).expect("the instance")["next"].is_null());
    }
    cluster.lan.bridge().run("nft", &["delete table bridge mtu"])?;
    cluster.eventually_prints(holder, &["status"], "survives 1 more failure").map(drop)
}

#[test]
fn small_messages_have_priority_and_uploads_do_not() -> Result<()> {
    let cluster =
        Cluster::start(&Plan { directors: 2, witness: true, ..Plan::new(find_binary()?) })?;
    cluster.apply("toml", &instance(INSTANCE, 88, &[VIP]))?;
    cluster.settled(INSTANCE)?;
    let leader = &cluster.nodes()[cluster.wait_for("a leader", Cluster::leader)?].host;
    // Heartbeats are left out, since their bytes depend on how long the upload takes.
    let classes = ["ip dscp cs6 ip length > 600", "ip dscp cs0 meta priority none"];
    let selectors = classes.map(|class| format!("tcp dport 7400 {class}"));
    let sent = count_sent(leader, &[&selectors[0], &selectors[1]])?;
    cluster.apply("toml", &large_config())?;
    cluster.settled(INSTANCE)?;
    let bytes = sent();
    assert!(bytes[1] > 200_000 && bytes[0] < bytes[1] / 4, "{bytes:?}");

    for (host, priority) in [(leader, 7), (&cluster.nodes()[2].host, 6)] {
        let urgent = ["udp dport", "tcp dport", "tcp sport"]
            .map(|port| format!("{port} 7400 ip dscp cs6 meta priority 0:{priority}"));
        let selectors =
            ["tcp dport 7400 ip length > 200 ip dscp cs0", &urgent[0], &urgent[1], &urgent[2]];
        let sent = count_sent(host, &selectors)?;
        cluster.cli(0, &[if priority == 7 { "drain" } else { "undrain" }, "ds2"])?;
        cluster.wait_for("packets with priority", |_| (!sent()[1..].contains(&0)).then_some(()))?;
        assert_eq!(sent()[0], 0, "the priority returns after an upload");
    }
    Ok(())
}

#[test]
fn the_holder_keeps_its_lease_and_its_paths_on_a_full_link() -> Result<()> {
    let cluster = Cluster::start(&Plan::as_shipped(find_binary()?))?;
    // The kernel would test its neighbours only after half a minute.
    for node in cluster.nodes() {
        node.host.ip("ntable change name arp_cache dev eth0 base_reachable 2000 delay_probe 1000 retrans 100")?;
        node.host.ip("neigh flush dev eth0")?;
    }
    cluster.apply("toml", &instance(INSTANCE, 88, &[VIP]))?;
    let holder = cluster.settled(INSTANCE)?;
    let host = &cluster.nodes()[holder].host;
    let events = || cluster.cli(holder, &["events"]);
    cluster.eventually_prints(holder, &["status"], "OK: 1 of 1")?;
    let before = events()?;
    // The queue's 1,000 packets take almost six seconds.
    let queue = "qdisc add dev eth0 root handle 1: tbf rate 2mbit burst 32k limit 2m\n\
        qdisc add dev eth0 parent 1:1 pfifo_fast\n";
    host.feed("tc", &["-batch", "-"], queue)?;
    host.ip(&format!(
        "neigh replace 192.168.1.50 dev eth0 lladdr {}",
        cluster.lan.port(&cluster.client)?.mac
    ))?;
    host.enter(|| {
        let end = Instant::now() + Duration::from_secs(7);
        while Instant::now() < end {
            // The kernel limits how much one socket may have in the queue.
            let socket = UdpSocket::bind("0.0.0.0:0").expect("a port");
            for _ in 0..30 {
                socket.send_to(&[0; 1400], "192.168.1.50:9").expect("a route");
            }
            // Sleeps to spare the CPU: the link is full anyway.
            std::thread::sleep(Duration::from_millis(10));
        }
    })?;
    let counters = host.run("tc", &["-s", "qdisc", "show", "dev", "eth0"])?;
    assert!(numbers_after(&counters, "dropped ")[0] > 1000, "{counters}");
    let status = cluster.cli(holder, &["status"])?;
    assert!(status.contains("1 of 1 instances served; survives 1"), "{status}");
    // Pings wait in the queue with the clients' packets, and may rightly time out.
    let mut faults = status.lines().filter(|line| line.ends_with(']') && !line.contains("notice"));
    assert!(faults.all(|line| line.ends_with("[ping_unanswered]")), "{status}");
    let after = events()?;
    for text in ["without a lease", "does not reach"] {
        assert_eq!(after.matches(text).count(), before.matches(text).count(), "{after}");
    }
    assert_eq!(cluster.holder(INSTANCE), Some(holder));
    Ok(())
}
