//! The same with IPVS, and what it needs of the host.

use leasehold_lab::balanced::Method::{Direct, Tunnel};
use leasehold_lab::now_ns;
use leasehold_lab::vm::with_module;
use leasehold_tests::with_ipvs_and_nftables;

use super::*;

/// The time for which a new holder without a copy takes up the connections of `mh`.
const SLOPPY_FOR: Duration = Duration::from_secs(60);
const SLOPPY_TCP: &str = "sys/net/ipv4/vs/sloppy_tcp";

fn ipvsadm(site: &Site, director: usize, words: &str) -> String {
    let words = Vec::from_iter(words.split(' '));
    site.cluster.nodes()[director].host.run("ipvsadm", &words).expect("ipvsadm")
}

#[test]
fn they_live_by_every_method_and_a_standby_stays_empty() -> Result<()> {
    with_module("ip_vs", || {
        let services = vec![(Nat, "rr"), (Direct, "lc"), (Tunnel, "rr")];
        let mut site = start(with_udp(Layout { services, ..Layout::new("ipvs", &[]) }))?;
        live_through(&mut site, &[Event::Drain])?;
        let tables = || [ipvsadm(&site, 0, "--save"), ipvsadm(&site, 0, "-Lnc")].concat();
        site.cluster
            .eventually("an empty standby", tables, |all| !all.contains("192.168.1.100"))?;
        live_through(&mut site, &[Event::Failback, Event::Crash])?;
        assert_eq!(site.read(SLOPPY_TCP)?, "0\n");
        assert!(ipvsadm(&site, 1, "-L --timeout").contains(": 900 "), "stray ACKs make entries");
        Ok(())
    })
}

#[test]
fn they_live_with_source_nat_and_over_ipv6() -> Result<()> {
    with_ipvs_and_nftables(|| {
        let layout = Layout { is_ipv6: true, ..Layout::new("ipvs", &[SourceVip, Nat]) };
        live_through(&mut start(with_udp(layout))?, &[Event::Drain, Event::Failback, Event::Crash])
    })
}

#[test]
fn a_closed_copy_leaves_no_entry_on_a_former_holder() -> Result<()> {
    with_ipvs_and_nftables(|| erases_closed_copies("ipvs"))
}

#[test]
fn a_busy_site_keeps_its_connections() -> Result<()> {
    with_ipvs_and_nftables(|| keeps_written_entries(Layout::new("ipvs", &[Nat, Direct]), 10_000))
}

#[test]
fn persistent_clients_stay_with_their_servers() -> Result<()> {
    with_module("ip_vs", || clients_stay_with_their_servers("ipvs"))
}

#[test]
fn the_hosts_settings_are_restored_and_another_programs_daemon_stays() -> Result<()> {
    with_module("ip_vs", || {
        let mut site = start(Layout::new("ipvs", &[Nat]))?;
        site.settle()?;
        let settings = |site: &Site, nth: usize| {
            let pace = ["-n", "net.ipv4.vs.sync_threshold", "net.ipv4.vs.sync_refresh_period"];
            let pace = site.cluster.nodes()[nth].host.run("sysctl", &pace).expect("sysctl");
            [ipvsadm(site, nth, "-L --daemon"), ipvsadm(site, nth, "-L --timeout"), pace].concat()
        };
        let is_set = |all: &String| all.contains("mcast=lo") && all.contains(": 8100 ");
        site.cluster.eventually("our settings", || settings(&site, 0), is_set)?;
        site.cluster.stop(0)?;
        assert_eq!(settings(&site, 0), "Timeout (tcp tcpfin udp): 900 120 300\n3\t50\n0\n");

        ipvsadm(&site, 0, "--start-daemon backup --mcast-interface eth1 --syncid 5");
        let before = ipvsadm(&site, 0, "-L --daemon");
        site.cluster.run(0)?;
        site.settle()?;
        site.cluster.eventually_prints(
            1,
            &["status"],
            "another program runs IPVS's sync daemon",
        )?;
        let nftables = site.layout.document().replace("\"ipvs\"", "\"nftables\"");
        assert_eq!(ipvsadm(&site, 0, "-L --daemon"), before);
        site.cluster.force(&nftables)?;
        site.cluster.eventually(
            "no daemon",
            || ipvsadm(&site, 1, "-L --daemon"),
            String::is_empty,
        )?;
        assert_eq!(ipvsadm(&site, 0, "-L --daemon"), before);
        Ok(())
    })
}

#[test]
fn without_a_copy_they_live_by_hashing() -> Result<()> {
    with_module("ip_vs", || {
        let services = vec![(Direct, "mh")];
        let settings = SWITCHED_OFF;
        let mut site = start(Layout { services, settings, ..Layout::new("ipvs", &[]) })?;
        let clients = site.open(|_| Load::mixed(COUNT))?;
        let takeover_ns = site.go_through(Event::Crash, &clients)?.takeover_ns;
        assert_all_live(&site, &clients, "hashing")?;
        assert_eq!(site.send_stray_acks(0, 10)?, 10);
        let is_off = || site.read(SLOPPY_TCP).ok().filter(|value| value == "0\n");
        until("the end of sloppy_tcp", SLOPPY_FOR + SOON, is_off)?;
        let lasted = Duration::from_nanos(now_ns() - takeover_ns);
        assert!(lasted.abs_diff(SLOPPY_FOR) < SOON / 2, "{lasted:?}");
        assert_eq!(site.send_stray_acks(0, 10)?, 0);
        // The crashed director returns with an operator's value, serves, and stops.
        site.cluster.nodes()[0].host.sysctl("net.ipv4.vs.sloppy_tcp", "1")?;
        site.settle()?;
        site.cluster.stop(0)?;
        assert_eq!(site.read(SLOPPY_TCP)?, "1\n", "the operator's value");
        Ok(())
    })
}
