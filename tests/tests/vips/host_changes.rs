//! A director's machine is changed from outside: by a network manager, an operator or a
//! configuration mistake.

use std::collections::BTreeSet;
use std::net::{IpAddr, TcpListener};
use std::path::Path;
use std::time::{Duration, Instant};

use leasehold_lab::cluster::{Cluster, Plan, SOON, instance};
use leasehold_lab::{Result, Signal, find_binary, wrap_binary};
use leasehold_tests::{Folder, wrap_nft};

const INSTANCE: &str = "VI_1";

/// The time limit for actions that should be immediate on a director with a healthy link.
const AT_ONCE: Duration = Duration::from_secs(4);

/// A configuration in which ds1 has the highest priority.
fn preferred(more: &str) -> String {
    let vip = "192.168.1.100".parse().expect("an address");
    let director = format!("[instance.{INSTANCE}.director.ds1]\npriority = 150\n");
    instance(INSTANCE, 88, &[vip]) + more + &director
}

fn plan() -> Result<Plan> {
    let subnet6 = Some("fd77::/64");
    Ok(Plan { directors: 2, witness: true, subnet6, ..Plan::new(find_binary()?) })
}

fn epoch(cluster: &Cluster) -> Option<u64> {
    cluster.instance(INSTANCE)?["epoch"].as_u64()
}

/// The preferred director's link is up, but has an MTU below the IPv6 minimum. The kernel therefore
/// rejects the IPv6 VIP.
#[test]
fn a_director_that_cannot_serve_retries_without_taking_the_vip() -> Result<()> {
    let cluster = Cluster::start(&plan()?)?;
    let host = &cluster.nodes()[0].host;
    host.ip("link set eth0 mtu 1200")?;
    cluster.apply("toml", &preferred("virtual_ipaddress_excluded = [\"fd77::100/64\"]\n"))?;
    cluster.wait_for("the other director to hold", |this| {
        let explained = this.cli(1, &["explain", INSTANCE]).ok()?;
        (this.holder(INSTANCE) == Some(1) && explained.contains("can't serve the instance"))
            .then_some(())
    })?;
    let before = epoch(&cluster);
    // Wait long enough for ds1 to retry at least twice.
    let moved = cluster
        .wait_longer_for("another grant", AT_ONCE, || (epoch(&cluster) != before).then_some(()));
    assert!(moved.is_err(), "the VIP left a healthy holder");

    host.ip("link set eth0 mtu 1500")?;
    let healed = || (cluster.holder(INSTANCE) == Some(0)).then_some(());
    cluster.wait_longer_for("the preferred one to hold", AT_ONCE, healed)
}

/// `systemctl restart systemd-networkd` removes the host's own address and adds it again. The
/// host's address then becomes secondary, and the VIP primary.
#[test]
fn the_hosts_address_stays_primary_and_a_new_mac_address_is_announced() -> Result<()> {
    let cluster = Cluster::start(&plan()?)?;
    cluster.apply("toml", &preferred("virtual_ipaddress_excluded = [\"fd77::100/64\"]\n"))?;
    cluster.wait_for("the preferred one to hold", |this| {
        (this.holder(INSTANCE) == Some(0)).then_some(())
    })?;
    let host = &cluster.nodes()[0].host;
    let client = cluster.lan.port(&cluster.client)?.v4.expect("an IPv4 address");
    let source_address = || {
        let route = host.ip(&format!("route get {client}")).ok()?;
        Some(route.split_once("src ")?.1.split_whitespace().next()?.to_owned())
    };
    let own = cluster.lan.port(host)?.v4.expect("an IPv4 address").to_string();
    assert_eq!(source_address().as_ref(), Some(&own));
    host.ip_batch(&[format!("addr del {own}/24 dev eth0"), format!("addr add {own}/24 dev eth0")])?;
    cluster.wait_longer_for("the VIP, and its own address before it", AT_ONCE, || {
        let is_bound = host.ip("-4 -o addr show dev eth0").ok()?.contains("192.168.1.100/24");
        (is_bound && source_address().as_ref() == Some(&own)).then_some(())
    })?;

    const MAC: &str = "02:00:00:00:aa:01";
    let has_new_mac = |vip: &str| {
        let neighbours = cluster.client.ip(&format!("neigh show {vip}")).unwrap_or_default();
        neighbours.contains(MAC).then_some(())
    };
    let vips = ["192.168.1.100", "fd77::100"];
    for vip in vips {
        cluster.client.run("ping", &["-c", "1", "-W", "5", vip])?;
    }
    host.ip(&format!("link set eth0 address {MAC}"))?;
    for vip in vips {
        cluster.wait_longer_for(&format!("news of {vip}"), AT_ONCE, || has_new_mac(vip))?;
    }
    Ok(())
}

/// A mistyped VIP can be a machine's own address.
#[test]
fn a_machine_keeps_its_own_address_though_it_is_configured_as_a_vip() -> Result<()> {
    let cluster = Cluster::start(&plan()?)?;
    let own: IpAddr = cluster.lan.port(&cluster.nodes()[1].host)?.v4.expect("IPv4").into();
    let refused = cluster.apply("toml", &instance(INSTANCE, 88, &[own])).unwrap_err().to_string();
    assert!(refused.contains("the address at which the other members reach ds2"), "{refused}");

    // Next, try one of the machine's addresses that the other members do not connect to.
    let unused: IpAddr = "192.168.1.77".parse().expect("an address");
    let host = &cluster.nodes()[1].host;
    host.add_address("eth0", &format!("{unused}/24"))?;
    let has = || host.ip("-4 -o addr show dev eth0").expect("ip").contains(&format!("{unused}/24"));
    let config = instance(INSTANCE, 88, &[unused]);
    cluster.wait_for("a warning", |this| {
        let plan_json =
            this.apply_with("toml", &config, &["--dry-run", "--force", "--json"]).ok()?;
        plan_json.contains("ds2's own address already").then_some(())
    })?;
    cluster.force(&config)?;
    cluster.wait_for_holder(INSTANCE)?;
    for to in ["ds2", "ds1"] {
        // Gaining and losing the lease must not remove the machine's own address.
        cluster.wait_for(to, |this| this.cli(0, &["move", INSTANCE, "--to", to]).ok())?;
        let index = usize::from(to == "ds2");
        cluster.wait_for(to, |this| (this.holder(INSTANCE) == Some(index)).then_some(()))?;
        assert!(has(), "{to}");
    }
    let vip: IpAddr = "192.168.1.100".parse().expect("an address");
    cluster.apply("toml", &instance(INSTANCE, 88, &[vip]))?;
    let answers = |_: &Cluster| {
        let ping = cluster.client.run("ping", &["-c", "1", "-W", "1", &unused.to_string()]);
        ping.ok()
    };
    cluster.wait_for("the machine to answer again", answers)?;
    assert!(has());
    Ok(())
}

/// The VIP's /25 is more specific than the machine's /24, so the kernel would choose the VIP as the
/// source address.
#[test]
fn checks_and_peer_connections_do_not_start_from_the_vip() -> Result<()> {
    let mut cluster = Cluster::start(&plan()?)?;
    cluster.nodes().iter().try_for_each(|node| node.host.sysctl("net.ipv4.ip_forward", "1"))?;
    let config = preferred("").replace("/24", "/25");
    cluster.apply("toml", &config)?;
    let real = cluster.lan.port(&cluster.client)?.v4.expect("an IPv4 address");
    cluster.wait_for("the kernel to prefer the VIP", |this| {
        let route = this.nodes()[0].host.ip(&format!("route get {real}")).ok()?;
        route.contains("src 192.168.1.100").then_some(())
    })?;
    let _server = cluster.client.enter(|| TcpListener::bind((real, 80)))?.expect("a free port");
    let recorder = "table ip seen { set sources { type ipv4_addr; flags dynamic; }; chain c { \
                    type filter hook input priority 0; tcp dport 80 add @sources { ip saddr }; }; }";
    cluster.client.feed("nft", &["-f", "-"], recorder)?;
    let service = format!(
        "[[virtual_server]]\naddress = \"192.168.1.100:80\"\nlb_algo = \"rr\"\n\
         [[virtual_server.real_server]]\naddress = \"{real}:80\"\n\
         check = [{{ type = \"tcp\", delay_loop_ms = 200 }}]\n"
    );
    cluster.apply("toml", &(config + &service))?;
    cluster.wait_for("the checks of both directors", |this| {
        let sources = this.client.run("nft", &["list", "set", "ip", "seen", "sources"]).ok()?;
        assert!(!sources.contains("192.168.1.100"), "{sources}");
        let found = BTreeSet::from_iter(sources.split([' ', ',', '\n']));
        found.is_superset(&["192.168.1.1", "192.168.1.2"].into()).then_some(())
    })?;

    // Restart the peers, so that the holder has to reconnect to each of them.
    for peer in [1, 2] {
        cluster.stop(peer)?;
        cluster.run(peer)?;
        cluster.wait_for_voters()?;
    }
    let connections = cluster.nodes()[0].host.run("ss", &["-Htn", "dport", "=", ":7400"])?;
    assert!(connections.contains("192.168.1.1:"), "{connections}");
    assert!(!connections.contains("192.168.1.100:"), "{connections}");
    // Commands must not connect from the VIP either.
    let rule = "table ip t { chain c { type filter hook input priority 0; ip saddr 192.168.1.100 drop; }; }";
    cluster.nodes()[1].host.feed("nft", &["-f", "-"], rule)?;
    let output = cluster.cli(0, &["doctor"]).unwrap_or_else(|error| error.to_string());
    assert!(output.contains("ds2 at 192.168.1.2:7400 completes TLS handshakes in"), "{output}");
    // The guard must not connect from the VIP either.
    cluster.daemon(0)?.kill(Signal::SIGKILL)?;
    cluster.daemon(1)?.wait_for_line("a guard reported a dead daemon", AT_ONCE).map(drop)
}

#[test]
fn an_interface_that_no_director_has_is_warned_of() -> Result<()> {
    let cluster = Cluster::start(&plan()?)?;
    let dry_run = |config: &str| cluster.apply_with("toml", config, &["--dry-run", "--json"]);
    assert!(!dry_run(&preferred(""))?.contains("down or missing"));
    let mistyped = dry_run(&preferred("").replace("eth0", "eht0"))?;
    assert!(mistyped.contains("the interface eht0 is down or missing"), "{mistyped}");
    Ok(())
}

#[test]
fn a_director_that_cannot_program_services_never_gets_the_vip() -> Result<()> {
    let script = "case \"$*\" in */ds1\\ run) PATH=/nowhere ;; esac";
    let binary = wrap_binary(&Path::new(env!("CARGO_TARGET_TMPDIR")).join("without-nft"), script)?;
    let mut cluster = Cluster::start(&Plan { binary, ..plan()? })?;
    cluster.stop(0)?;
    let service = "[global]\ndataplane = \"nftables\"\n\
                   [[virtual_server]]\naddress = \"192.168.1.100:80\"\nlb_algo = \"rr\"\n";
    cluster.apply("toml", &(preferred("") + service))?;
    cluster.wait_for_holder(INSTANCE)?;
    let before = epoch(&cluster);
    cluster.run(0)?;
    cluster.wait_for("the cause", |this| {
        this.cli(1, &["explain", INSTANCE])
            .ok()
            .filter(|explained| explained.contains("nft is missing"))
    })?;
    assert_eq!(epoch(&cluster), before);
    Ok(())
}

const WITH_SOURCE_NAT: &str = "[global]\ndataplane = \"nftables\"\n\
    [[virtual_server]]\naddress = \"192.168.1.100:80\"\nsource_nat = true\n\
    real_server = [{ address = \"192.168.1.9:80\" }]\n";

#[test]
fn nft_runs_only_for_a_change_or_a_repair() -> Result<()> {
    let folder = Folder::readable();
    let log = folder.join("calls");
    let binary = wrap_nft(&folder, &format!("echo \"$*\" >>{}", log.display()))?;
    let cluster = Cluster::start(&Plan { binary, directors: 1, witness: false, ..plan()? })?;
    cluster.apply("toml", &(preferred("") + WITH_SOURCE_NAT))?;
    let nft = |words: &str| cluster.nodes()[0].host.run("nft", &[words]);
    let rules = |wanted: fn(&str) -> bool| {
        cluster.wait_for("the rules", |_| nft("list ruleset").ok().filter(|text| wanted(text)))
    };
    cluster.settled(INSTANCE)?;
    rules(|text| text.contains("vmap") && text.matches("-copy").count() == 2)?;
    let calls = || std::fs::read_to_string(&log).expect("the log");
    let before = calls();
    nft("add table inet other; flush chain inet leasehold-rules source-nat")?;
    rules(|text| text.matches("source-nat-services-tcp-ip masquerade").count() == 2)?;
    assert_eq!(calls(), before + "-f -\n");
    Ok(())
}

#[test]
fn the_services_thread_rests_while_there_are_no_virtual_servers() -> Result<()> {
    let (cluster, _) = leasehold_tests::serving()?;
    let threads = format!("/proc/{}/task", cluster.daemon(0)?.pid());
    let wake_ups = |name: &str| -> Option<u64> {
        let all = std::fs::read_dir(&threads).ok()?.flatten();
        let mut all =
            all.filter_map(|task| std::fs::read_to_string(task.path().join("status")).ok());
        let status = all.find(|status| status.starts_with(&format!("Name:\t{name}\n")))?;
        status
            .lines()
            .find_map(|line| line.strip_prefix("voluntary_ctxt_switches:\t")?.parse().ok())
    };
    let mut last = (0, Instant::now());
    cluster.wait_longer_for("three seconds without a wake-up", SOON, || {
        let count = wake_ups("services")?;
        if count != last.0 {
            last = (count, Instant::now());
        }
        (last.1.elapsed() > Duration::from_secs(3)).then_some(())
    })
}

#[test]
fn directors_that_are_all_slow_to_program_services_do_not_pass_the_vip_around() -> Result<()> {
    let folder = Folder::readable();
    let binary = wrap_nft(&folder, "sleep 3")?;
    let cluster = Cluster::start(&Plan { binary, directors: 3, witness: false, ..plan()? })?;
    // Turn on IP forwarding. Otherwise all directors would be equally impaired, and the VIP would
    // have no reason to move.
    cluster.nodes().iter().try_for_each(|node| node.host.sysctl("net.ipv4.ip_forward", "1"))?;
    let service = "[global]\ndataplane = \"nftables\"\n\
                   [[virtual_server]]\naddress = \"192.168.1.100:80\"\nlb_algo = \"rr\"\n";
    cluster.force(&(preferred("") + service))?;
    cluster.wait_for_holder(INSTANCE)?;
    let mut last = (epoch(&cluster), Instant::now());
    cluster.wait_longer_for("the VIP to stay for ten seconds", SOON * 3, || {
        let now = epoch(&cluster);
        if now != last.0 {
            last = (now, Instant::now());
        }
        (last.1.elapsed().as_secs() >= 10).then_some(())
    })?;
    // Expect at most one report per director. One report may appear in two events.
    let events = cluster.cli(0, &["events"])?;
    assert!((1..=4).contains(&events.matches("not in the kernel yet").count()), "{events}");
    Ok(())
}

#[test]
fn an_idle_member_needs_little_memory() -> Result<()> {
    let (cluster, _) = leasehold_tests::serving()?;
    for index in 0..3 {
        let status = format!("/proc/{}/status", cluster.daemon(index)?.pid());
        let status = std::fs::read_to_string(status).expect("it runs");
        let line = status.lines().find_map(|line| line.strip_prefix("RssAnon:")).expect("a line");
        let kb: u64 = line.trim_end_matches("kB").trim().parse().expect("a number");
        assert!(kb < 24_000, "{kb} kB of anonymous memory");
    }
    Ok(())
}

#[test]
fn a_request_to_a_peer_takes_one_packet_as_its_reply_does() -> Result<()> {
    let (cluster, _) = leasehold_tests::serving()?;
    // The leader's requests are mostly heartbeats, and the followers' requests are mostly renewals.
    // A request that is written in pieces would take two or three packets. A call that times out
    // adds a packet without a reply, but later calls restore the ratio.
    for node in cluster.nodes() {
        cluster.wait_longer_for("under three packets for two replies", SOON * 3, || {
            let sockets = node.host.run("ss", &["--tcp", "--info", "dport", "7400"]).ok()?;
            let sum = |name| -> u32 {
                let values = sockets.split_whitespace().filter_map(|word| word.strip_prefix(name));
                values.map(|value| value.parse::<u32>().expect("a counter")).sum()
            };
            let (sent, received) = (sum("data_segs_out:"), sum("data_segs_in:"));
            (received >= 30 && sent * 2 < received * 3).then_some(())
        })?;
    }
    Ok(())
}
