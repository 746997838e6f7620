//! VIPs that clients reach by a route, with real BIRD and FRR configured as in `docs/recipes/bgp.md`.

mod bfd;
mod site;

use std::time::Duration;

use leasehold_lab::cluster::{Fault, SOON};
use leasehold_lab::{Observer, Program, Result, Settings, now_ns};
use site::{Daemon, RoutedCluster, VIPS, page, vips};

fn observe(site: &RoutedCluster) -> Result<Observer> {
    let observer = Observer::start_echo(&site.client, Settings::new("eth1", &vips()))?;
    observer.wait_for_all(SOON)?;
    Ok(observer)
}

/// Adds static routes that send the VIPs to a director.
fn point_at(site: &RoutedCluster, director: usize) -> Result<()> {
    let nth = director + 1;
    site.router.ip(&format!("route replace {} via 10.0.{nth}.2", VIPS[0]))?;
    site.router.ip(&format!("route replace {} via 2001:db8:{nth}::2", VIPS[1])).map(drop)
}

#[test]
fn the_fence_blocks_a_vip_that_stays_on_lo() -> Result<()> {
    let site = RoutedCluster::new("relaxed")?;
    site.cluster.apply("toml", &(page("routed.toml") + "director.ds1.priority = 150\n"))?;
    point_at(&site, 0)?;
    let observer = observe(&site)?;
    site.cluster.daemon(0)?.freeze_tree()?;
    for vip in vips() {
        // Make the address permanent, so that only the fence can stop the replies.
        site.host(0).ip(&format!("address replace {vip} dev lo"))?;
        observer.wait_for_outage(vip, Duration::from_secs(1), SOON)?;
        site.host(0).run("ping", &["-c", "1", &vip.to_string()])?;
    }
    Ok(())
}

#[test]
fn a_link_without_neighbours_carries_no_frame_and_causes_no_warning() -> Result<()> {
    let site = RoutedCluster::new("relaxed")?;
    for director in 0..3 {
        // Create a substitute for a dummy interface, because not every kernel has dummy interfaces.
        // With IPv6 disabled, the kernel itself sends nothing on the substitute.
        let host = site.host(director);
        host.sysctl("net.ipv6.conf.default.disable_ipv6", "1")?;
        host.ip("link add vips up arp off type veth peer name void")?;
        host.ip("link set void up")?;
    }
    let marks: Vec<usize> = (0..3)
        .map(|index| Ok(site.cluster.daemon(index)?.output().len()))
        .collect::<Result<_>>()?;
    let second = "[instance.dummy]\nvirtual_router_id = 2\ninterface = \"vips\"\n\
         virtual_ipaddress = [\"192.0.2.11/32\"]\n";
    site.cluster.apply("toml", &(page("routed.toml") + second))?;
    site.cluster.settled("web")?;
    site.cluster.settled("dummy")?;
    // Sleeps for longer than a director takes to report that it receives no hellos.
    std::thread::sleep(Duration::from_secs(5));
    for (director, mark) in marks.into_iter().enumerate() {
        let link = site.host(director).ip("-json -statistics link show vips")?;
        let link: serde_json::Value = serde_json::from_str(&link).expect("JSON");
        assert_eq!(link[0]["stats64"]["tx"]["packets"], 0);
        let log = site.cluster.daemon(director)?.output().split_off(mark).join("\n");
        for word in ["advert", "multicast group", "arp_", "announce", "route"] {
            assert!(!log.contains(word), "{log}");
        }
    }
    for instance in ["web", "dummy"] {
        let output = site.cluster.cli(0, &["explain", instance])?;
        for word in ["hear", "route", "advert"] {
            assert!(!output.contains(word), "{output}");
        }
    }
    Ok(())
}

/// A routing daemon would announce the VIP during a bind probe, and draw clients away from the
/// holder.
#[test]
fn the_bind_probe_at_startup_skips_a_routed_vip() -> Result<()> {
    let mut site = RoutedCluster::new("relaxed")?;
    let wired = "director.ds1.priority = 150\n[instance.wired]\nvirtual_router_id = 2\n\
         interface = \"eth0\"\nvirtual_ipaddress = [\"192.168.1.100/24\"]\n\
         director.ds1.priority = 150\n";
    site.cluster.apply("toml", &(page("routed.toml") + wired))?;
    site.cluster.settled("web")?;
    site.cluster.stop(2)?;
    let monitor = Program::new("monitor", "ip").args(["monitor", "address"]).start(site.host(2))?;
    site.cluster.wait_for("the monitor to listen", |_| {
        site.host(2).ip("address replace 198.51.100.1/32 dev lo").ok()?;
        monitor.output().first().map(drop)
    })?;
    site.cluster.run(2)?;
    monitor.wait_for_line("Deleted", SOON)?;
    site.cluster.daemon(2)?.wait_for_line("this director can serve web", SOON)?;
    let seen = monitor.output().join("\n");
    assert!(seen.contains("192.168.1.100") && !seen.contains(VIPS[0]), "{seen}");
    Ok(())
}

#[test]
fn bird_announces_the_holder_through_every_fault() -> Result<()> {
    through_every_fault(Daemon::Bird)
}

#[test]
fn frr_announces_the_holder_through_every_fault() -> Result<()> {
    through_every_fault(Daemon::Frr)
}

#[expect(clippy::print_stdout, reason = "the silences are what the page quotes")]
fn through_every_fault(daemon: Daemon) -> Result<()> {
    let mut site = RoutedCluster::new("relaxed")?;
    site.route(daemon, |unchanged| unchanged)?;
    site.cluster.apply("toml", &(page("routed.toml") + "preempt = false\n"))?;
    // Test the freeze first, while the router's preferred director is the holder.
    site.cluster.settled("web")?;
    site.cluster.cli(0, &["move", "web", "--to", "ds1"])?;
    site.wait_for_routes(|to| to == 0)?;
    site.cluster.cli(0, &["unpin", "web"])?;
    let freeze = Fault::Freeze(Duration::ZERO);
    for fault in [freeze, Fault::Move, Fault::KillDaemon, Fault::CutLink] {
        let holder = site.wait_for_routes(|to| site.cluster.holder("web") == Some(to))?;
        if fault == freeze {
            wait_for_brief_lifetimes(&site, holder)?;
        }
        let observer = observe(&site)?;
        let began = now_ns();
        fault.inject(&site.cluster, "web", holder)?;
        if fault == Fault::CutLink {
            // The router keeps its carrier, as it would behind a switch, so only BFD can detect the
            // cut.
            let cut = "table netdev cut { chain in { type filter hook ingress device eth1 priority 0; \
                 policy drop; }; chain out { type filter hook egress device eth1 priority 0; \
                 policy drop; }; }\n";
            site.host(holder).feed("nft", &["-f", "-"], cut)?;
        }
        site.wait_for_routes(|to| to != holder)?;
        observer.wait_for_all(SOON)?;
        let seen = observer.stop()?;
        let outages = vips().map(|vip| seen.outage(vip, began).expect("answers").length_ns);
        let [four, six] = outages.map(|ns| ns / 1_000_000);
        println!("{daemon:?}, {fault:?}: silent for {four} ms (IPv4) and {six} ms (IPv6)");
        assert!(four.max(six) < 10_000);
        fault.heal(&site.cluster, holder)?;
        if fault == Fault::KillDaemon {
            site.cluster.mark_down(holder);
            site.cluster.run(holder)?;
        }
        site.cluster.wait_for_voters()?;
    }
    Ok(())
}

/// Waits until the VIPs have a lifetime of one second. The lifetime limits the outage after a
/// freeze. On a busy machine, the lifetime can be checked exactly but the outage cannot.
fn wait_for_brief_lifetimes(site: &RoutedCluster, holder: usize) -> Result<()> {
    site.cluster.wait_for("lifetimes of one second", |_| {
        let output = site.host(holder).ip("address show lo").ok()?;
        (output.matches("valid_lft 1sec").count() == VIPS.len()).then_some(())
    })
}
