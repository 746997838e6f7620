//! A firewall's file begins with `flush ruleset`, which removes the balancer's tables too.

use std::io::{self, Read, Write};
use std::net::{SocketAddr, TcpStream};
use std::sync::atomic::AtomicBool;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use leasehold_lab::balanced::Method::{Nat, SourceNat};
use leasehold_lab::balanced::{Counts, Layout, Load, Site};
use leasehold_lab::cluster::{Plan, SOON};
use leasehold_lab::site::{LATER, profile};
use leasehold_lab::{Host, Result, find_binary, until};
use leasehold_tests::{Folder, with_ipvs_and_nftables, wrap_nft};

const COUNT: usize = 30;
const FIREWALL: &str = "flush ruleset; table inet filter { chain input { \
                        type filter hook input priority 0; tcp dport 23 drop; }; }";

/// Each repair takes long enough for every download to send something meanwhile.
const SLOW_NFT: &str = "case $1 in -f) sleep 0.4;; esac";

/// One director, whose `nft` first runs this shell line.
fn start(layout: Layout, folder: &Folder, before_nft: &str) -> Result<Site> {
    let binary = wrap_nft(folder, before_nft)?;
    let plan = Plan { binary, directors: 1, profile: profile(), ..Plan::new(find_binary()?) };
    Site::leasehold(&plan, layout)
}

fn director(site: &Site) -> &Host {
    &site.cluster.nodes()[0].host
}

fn wait_for_tables(site: &Site, wanted: impl Fn(&str) -> bool) -> Result<()> {
    let tables = || director(site).run("nft", &["list tables"]).expect("nft");
    until("the tables", LATER, || wanted(&tables()).then_some(()))
}

/// Reloads the firewall, and waits for the event of its repair, which is the `nth`.
fn reload(site: &Site, nth: usize) -> Result<String> {
    director(site).run("nft", &[FIREWALL])?;
    let events = || site.cluster.cli(0, &["events"]).expect("the events");
    site.cluster
        .eventually("the repair", events, |text| text.matches("written again").count() == nth)
}

fn request(client: &Host, to: SocketAddr) -> io::Result<()> {
    let mut stream = client.enter(|| TcpStream::connect_timeout(&to, SOON)).expect("the client")?;
    stream.set_read_timeout(Some(SOON))?;
    stream.write_all(b"i").and_then(|()| stream.read_exact(&mut [0]))
}

fn breaks_nothing(layout: Layout, copies: usize) -> Result<()> {
    let folder = Folder::readable();
    let mut site = start(layout, &folder, SLOW_NFT)?;
    let clients = site.open(|_| Load::mixed(COUNT))?;
    wait_for_tables(&site, |tables| tables.matches("-copy").count() == copies)?;
    let is_over = AtomicBool::new(false);
    std::thread::scope(|scope| {
        let client = &site.cluster.client;
        let is_over = &is_over;
        let askers = [0, 1].map(|nth| site.layout.address(nth)).map(|to| {
            scope.spawn(move || {
                let rounds = (0..10_000).take_while(|_| !is_over.load(Relaxed));
                // Sleeps to pace the requests.
                let paced = rounds.inspect(|_| std::thread::sleep(Duration::from_millis(20)));
                paced.map(|_| request(client, to)).collect::<io::Result<Vec<()>>>()
            })
        });
        let reloaded = (1..=2).try_for_each(|nth| reload(&site, nth).map(drop));
        is_over.store(true, Relaxed);
        for asker in askers {
            assert_ne!(asker.join().expect("a thread").expect("every reply"), []);
        }
        reloaded
    })?;
    for fates in site.exchange(Duration::ZERO, &clients)? {
        assert_eq!(fates.total(), Counts::all_live(COUNT));
    }
    wait_for_tables(&site, |tables| tables.contains("leasehold-timeouts"))
}

#[test]
fn a_reload_costs_no_connection_and_no_request() -> Result<()> {
    breaks_nothing(Layout::new("nftables", &[SourceNat, Nat]), 2)
}

#[test]
fn a_reload_costs_nothing_with_plain_nat_over_ipv6() -> Result<()> {
    breaks_nothing(Layout { is_ipv6: true, ..Layout::new("nftables", &[Nat, Nat]) }, 1)
}

#[test]
fn a_reload_costs_nothing_with_ipvs() -> Result<()> {
    with_ipvs_and_nftables(|| breaks_nothing(Layout::new("ipvs", &[SourceNat, Nat]), 1))
}

#[test]
fn the_death_of_daemon_and_guard_resets_no_connection() -> Result<()> {
    let folder = Folder::readable();
    let mut site = start(Layout::new("nftables", &[SourceNat, Nat]), &folder, "")?;
    let clients = site.open(|_| Load::mixed(COUNT))?;
    wait_for_tables(&site, |tables| tables.matches("-copy").count() == 2)?;
    site.cluster.daemon(0)?.kill_tree()?;
    wait_for_tables(&site, |tables| !tables.contains("-copy"))?;
    for fates in site.exchange(Duration::ZERO, &clients)? {
        assert_eq!((fates.total().opened, fates.total().told), (COUNT, 0), "{fates:?}");
    }
    Ok(())
}

#[test]
fn without_owned_tables_the_clients_of_broken_connections_are_told() -> Result<()> {
    let folder = Folder::readable();
    let refuses_its_listing = format!("case $1 in --check) exit 1;; esac; {SLOW_NFT}");
    let mut site = start(Layout::new("nftables", &[SourceNat]), &folder, &refuses_its_listing)?;
    let clients = site.open(|_| Load::mixed(COUNT))?;
    wait_for_tables(&site, |tables| {
        tables.contains("leasehold-reload") && !tables.contains("-copy")
    })?;
    assert!(reload(&site, 1)?.contains("open connections may have broken"));
    let total = site.exchange(Duration::ZERO, &clients)?[0].total();
    assert!(total.told > 0 && total.lived > 0 && total.hung() == 0, "{total:?}");
    Ok(())
}

#[test]
fn a_saved_ruleset_loads_later_and_its_old_services_do_not_stay() -> Result<()> {
    let folder = Folder::readable();
    let mut site = start(Layout::new("nftables", &[SourceNat, Nat]), &folder, "")?;
    site.settle()?;
    wait_for_tables(&site, |tables| tables.matches("-copy").count() == 2)?;
    let list = || director(&site).run("nft", &["list ruleset"]).expect("nft");
    let saved = list();
    assert!(saved.contains("flags owner") && saved.contains("to 10.9.0.20:801"), "{saved}");
    site.cluster.cli(0, &["rs", "drain", &site.layout.address(0).to_string(), "10.9.0.20"])?;
    let is_current = |rules: &String| !rules.contains("to 10.9.0.20:801");
    for first_line in ["", "flush ruleset"] {
        site.cluster.eventually("the current rules", list, is_current)?;
        director(&site).feed("nft", &["-f", "-"], &format!("{first_line}\n{saved}"))?;
    }
    site.cluster.eventually("the current rules", list, is_current).map(drop)
}
