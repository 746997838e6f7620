//! Balanced connections outlive their director, or their clients are told.

mod ipvs;
mod source_ports;

use std::io::{Read, Write};
use std::net::{Ipv4Addr, SocketAddr};
use std::time::Duration;

use leasehold_lab::balanced::Method::{Local, Nat, SourceNat, SourceVip};
use leasehold_lab::balanced::{Clients, Counts, Event, Fates, Layout, Load, Site};
use leasehold_lab::cluster::{Fault, Plan, SOON};
use leasehold_lab::site::{LATER, profile};
use leasehold_lab::vm::inside;
use leasehold_lab::{Result, find_binary, until};
use serde_json::Value;
use socket2::{Domain, Socket, Type};

const COUNT: usize = 30;
const PERSISTENT: &str = "persistence_timeout = 600";
const SWITCHED_OFF: &str = "keep_connections = false";

fn start(layout: Layout) -> Result<Site> {
    let plan =
        Plan { directors: 2, witness: true, profile: profile(), ..Plan::new(find_binary()?) };
    Site::leasehold(&plan, layout)
}

fn copies(site: &Site) -> Value {
    site.cluster.status(site.holder).unwrap_or_default()["instances"][0]["copies"].take()
}

fn wait_until_copied(site: &Site, event: Event) -> Result<()> {
    if event.is_planned() {
        return Ok(());
    }
    // Sleeps until the newest connection is copied. IPVS holds it back for up to 3 s.
    std::thread::sleep(Duration::from_millis(if inside() { 4000 } else { 300 }));
    let standby = &site.cluster.nodes()[1 - site.holder].name;
    site.cluster.eventually("the copy", || copies(site), |it| it[standby] == "current").map(drop)
}

fn assert_all_live(site: &Site, clients: &[Clients], what: &str) -> Result<()> {
    let all = site.exchange(Duration::from_secs(1), clients)?;
    for (fates, (method, _)) in all.iter().zip(&site.layout.services) {
        let opened = fates.total().opened;
        assert_eq!(fates.total(), Counts::all_live(opened), "{what}, {method:?}: {fates:?}");
    }
    assert!(all[0].total().opened >= COUNT);
    Ok(())
}

fn live_through(site: &mut Site, events: &[Event]) -> Result<()> {
    for &event in events {
        let clients = site.open(|_| Load::with_udp(COUNT))?;
        wait_until_copied(site, event)?;
        site.go_through(event, &clients)?;
        assert_all_live(site, &clients, event.name())?;
    }
    Ok(())
}

fn with_udp(layout: Layout) -> Layout {
    Layout { has_udp: true, ..layout }
}

#[test]
fn they_live_through_every_event() -> Result<()> {
    live_through(&mut start(with_udp(Layout::new("nftables", &[SourceVip, Nat])))?, &Event::ALL)
}

#[test]
fn they_live_over_ipv6_too() -> Result<()> {
    let layout = Layout { is_ipv6: true, ..Layout::new("nftables", &[SourceVip, Nat]) };
    live_through(&mut start(with_udp(layout))?, &[Event::Restart, Event::PowerLoss])
}

#[test]
fn a_planned_move_loses_not_even_the_newest() -> Result<()> {
    let mut site = start(Layout::new("nftables", &[SourceVip, Nat]))?;
    for event in [Event::Drain, Event::Failback] {
        let clients = site.open(|_| Load::mixed(COUNT).growing(200))?;
        site.go_through(event, &clients)?;
        assert_all_live(&site, &clients, event.name())?;
    }
    Ok(())
}

/// Such an entry accepts any segment, so it must be gone before the lease returns.
fn erases_closed_copies(dataplane: &str) -> Result<()> {
    let mut site = start(Layout::new(dataplane, &[SourceVip]))?;
    let clients = site.open(|_| Load::idle(COUNT))?;
    site.go_through(Event::Drain, &clients)?;
    let vip = site.layout.vip().to_string();
    let holder = site.holder_host().clone();
    let entries = |state| {
        let listed = holder.run("conntrack", &["-L", "-p", "tcp", "-d", &vip]).ok()?;
        Some(listed.lines().filter(|line| line.contains(state)).count())
    };
    let all = Some(COUNT);
    site.cluster.eventually("the written entries", || entries("ESTABLISHED"), |it| *it == all)?;
    holder.sysctl("net.netfilter.nf_conntrack_tcp_timeout_close", "600")?;
    drop(clients);
    site.cluster.eventually("their ends", || entries("ESTABLISHED"), |it| *it == Some(0))?;
    // Sleeps because an entry must stay for as long as its director holds the lease.
    std::thread::sleep(std::time::Duration::from_secs(3));
    assert_eq!(entries("tcp"), all);
    let no_clients = site.open(|_| Load::idle(0))?;
    site.go_through(Event::Failback, &no_clients)?;
    site.cluster.eventually("no entry", || entries("tcp"), |it| *it == Some(0)).map(drop)
}

#[test]
fn a_closed_copy_leaves_no_entry_on_a_former_holder() -> Result<()> {
    erases_closed_copies("nftables")
}

/// The last service of `layout` gets the `entries`.
fn keeps_written_entries(layout: Layout, entries: u32) -> Result<()> {
    let filled = layout.services.len() - 1;
    let mut site = start(with_udp(layout))?;
    site.settle()?;
    site.write_entries(filled, entries)?;
    for event in [Event::Drain, Event::Failback, Event::Crash] {
        assert_eq!(site.count_entries(filled)?, entries);
        let clients = site.open(|nth| Load::with_udp(if nth == filled { 0 } else { COUNT }))?;
        wait_until_copied(&site, event)?;
        site.go_through(event, &clients)?;
        let count = || site.count_entries(filled).ok();
        site.cluster.eventually("all entries", count, |count| *count == Some(entries))?;
        assert_all_live(&site, &clients, event.name())?;
    }
    Ok(())
}

#[test]
fn a_busy_site_keeps_its_connections() -> Result<()> {
    keeps_written_entries(Layout::new("nftables", &[SourceVip, Nat, SourceVip]), 60_000)
}

/// The name of the server that each of these client addresses gets.
fn servers_of(site: &Site, clients: impl Iterator<Item = u8>) -> Result<Vec<(u8, u8)>> {
    let ask = |nth| -> std::io::Result<u8> {
        let mut socket = Socket::new(Domain::IPV4, Type::STREAM, None)?;
        socket.bind(&SocketAddr::from((Ipv4Addr::new(192, 168, 1, nth), 0)).into())?;
        socket.connect_timeout(&site.layout.address(0).into(), SOON)?;
        socket.set_read_timeout(Some(SOON))?;
        let mut frame = [0; 2];
        socket.write_all(b"i").and_then(|()| socket.read_exact(&mut frame)).map(|()| frame[1])
    };
    let mut all = Vec::new();
    for nth in clients {
        site.cluster.client.ip(&format!("address replace 192.168.1.{nth}/24 dev eth0"))?;
        all.push((nth, site.cluster.client.enter(|| ask(nth))?.expect("an answer")));
    }
    all.sort_unstable();
    Ok(all)
}

fn clients_stay_with_their_servers(dataplane: &str) -> Result<()> {
    let mut site = start(Layout { settings: PERSISTENT, ..Layout::new(dataplane, &[Nat]) })?;
    site.settle()?;
    let before = servers_of(&site, 70..78)?;
    assert!(before.iter().any(|(_, server)| *server != before[0].1), "{before:?}");
    wait_until_copied(&site, Event::Crash)?;
    site.go_through(Event::Crash, &[])?;
    // Round robin would give other servers in this order.
    assert_eq!(servers_of(&site, [70, 72, 74, 76, 71, 73, 75, 77].into_iter())?, before);
    Ok(())
}

#[test]
fn persistent_clients_stay_with_their_servers() -> Result<()> {
    clients_stay_with_their_servers("nftables")
}

/// Without a tickle, a client that waits behind NAT gets neither its reply nor an error.
fn assert_told(fates: &Fates, what: &str) {
    assert_eq!((fates.total().opened, fates.total().hung()), (COUNT, 0), "{what}: {fates:?}");
}

fn are_told(is_ipv6: bool) -> Result<()> {
    let mut site = start(Layout { is_ipv6, ..Layout::new("nftables", &[SourceNat, Local, Nat]) })?;
    for event in [Event::Crash, Event::Drain] {
        let clients = site.open(|_| Load::mixed(COUNT))?;
        wait_until_copied(&site, event)?;
        site.go_through(event, &clients)?;
        let all = site.exchange(Duration::from_secs(2), &clients)?;
        for (fates, (method, _)) in all.iter().zip(&site.layout.services) {
            assert_told(fates, &format!("{}, {}", event.name(), method.name()));
        }
        assert_eq!(all[2].total(), Counts::all_live(COUNT), "{}", event.name());
    }
    Ok(())
}

#[test]
fn masqueraded_and_local_ones_learn_of_a_crash_and_a_drain() -> Result<()> {
    are_told(false)
}

#[test]
fn they_learn_of_it_over_ipv6_too() -> Result<()> {
    are_told(true)
}

#[test]
fn a_lone_director_tells_those_that_its_own_restart_has_broken() -> Result<()> {
    let plan = Plan { directors: 1, profile: profile(), ..Plan::new(find_binary()?) };
    let mut site = Site::leasehold(&plan, Layout::new("nftables", &[SourceNat]))?;
    for fault in [Fault::KillDaemon, Fault::Terminate] {
        let clients = site.open(|_| Load::mixed(COUNT))?;
        fault.inject(&site.cluster, "VI_1", 0)?;
        site.restart_first(Duration::from_secs(1))?;
        site.settle()?;
        let fates = &site.exchange(Duration::from_secs(2), &clients)?[0];
        assert_told(fates, &fault.name());
        assert!(fates.total().told > 0, "the director resets the downloads while it has no rules");
    }
    Ok(())
}

#[test]
fn with_the_switch_off_nothing_is_copied_and_a_drain_still_counts() -> Result<()> {
    let mut site = start(Layout { settings: SWITCHED_OFF, ..Layout::new("nftables", &[Nat]) })?;
    let clients = site.open(|_| Load::idle(COUNT))?;
    assert_eq!(copies(&site), Value::Null);
    let service = site.layout.address(0).to_string();
    let drain = ["rs", "drain", &service, "10.9.0.20", "--wait", "--timeout", "3s"];
    let why = site.cluster.cli(1, &drain).expect_err("connections are open").to_string();
    assert!(why.contains("15 connections are still open"), "{why}");
    site.go_through(Event::Drain, &clients)?;
    assert_eq!(site.count_entries(0)?, 0);
    Ok(())
}

/// As Docker's chains, which accept only what its containers have begun.
const DOCKER: &str = "table ip filter { chain DOCKER-FORWARD { iifname docker0 accept; }; \
    chain FORWARD { type filter hook forward priority 0; policy drop; jump DOCKER-FORWARD; }; }";

#[test]
fn a_holder_whose_firewall_stops_all_nat_loses_the_vip_for_good() -> Result<()> {
    let mut site = start(Layout::new("nftables", &[SourceVip]))?;
    site.settle()?;
    let is_served = |site: &Site| {
        let to = site.layout.address(0);
        let connect = || std::net::TcpStream::connect_timeout(&to, Duration::from_millis(300));
        site.cluster.client.enter(connect).is_ok_and(|stream| stream.is_ok())
    };
    assert!(is_served(&site));
    site.holder_host().feed("nft", &["-f", "-"], DOCKER)?;
    assert!(!is_served(&site));
    until("clients to be served again", LATER, || is_served(&site).then_some(()))?;
    site.cluster.settled_on("VI_1", 1)?;
    site.cluster.eventually_prints(1, &["status"], "its firewall dropped the balanced").map(drop)
}
