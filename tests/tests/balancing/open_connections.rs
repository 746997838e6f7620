//! Balanced connections outlive their director, or their clients are told.

use std::time::Duration;

use leasehold_lab::balanced::Method::{Direct, Local, Nat, SourceNat};
use leasehold_lab::balanced::{Counts, Fates, LISTED_WITHIN, Layout, Load, SLOPPY_FOR, Site};
use leasehold_lab::cluster::{Fault, Plan, SOON};
use leasehold_lab::site::profile;
use leasehold_lab::vm::with_module;
use leasehold_lab::{Program, Result, find_binary, now_ns, until};

const COUNT: usize = 30;
const ALL_LIVE: Counts = Counts { opened: COUNT, lived: COUNT, told: 0 };
const SLOPPY_TCP: &str = "sys/net/ipv4/vs/sloppy_tcp";

fn start(layout: Layout) -> Result<Site> {
    let plan =
        Plan { directors: 2, witness: true, profile: profile(), ..Plan::new(find_binary()?) };
    Site::leasehold(&plan, layout)
}

/// Without a tickle, a client that waits behind NAT gets neither its reply nor an error.
fn assert_told(fates: &Fates, what: &str) {
    assert_eq!((fates.total().opened, fates.total().hung()), (COUNT, 0), "{what}: {fates:?}");
}

fn newest_are_told(is_ipv6: bool) -> Result<()> {
    let mut site = start(Layout { is_ipv6, ..Layout::new("nftables", &[SourceNat, Nat, Local]) })?;
    for fault in [Fault::KillDaemon, Fault::Move] {
        let clients = site.open(|_| Load::mixed(COUNT))?;
        site.fail(fault, false, &clients)?;
        let all = site.exchange(Duration::from_secs(2), &clients)?;
        for (fates, (method, _)) in all.iter().zip(&site.layout.services) {
            assert_told(fates, &format!("{}, {}", fault.name(), method.name()));
        }
    }
    Ok(())
}

#[test]
fn even_the_newest_learn_of_a_crash_and_a_move_beside_local_ones() -> Result<()> {
    newest_are_told(false)
}

#[test]
fn they_learn_of_it_over_ipv6_too() -> Result<()> {
    newest_are_told(true)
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
fn they_are_told_or_live_by_hashing_or_by_sync_with_ipvs() -> Result<()> {
    with_module("ip_vs", || {
        let services = vec![(Nat, "rr"), (Direct, "mh")];
        let mut site = start(Layout { services, ..Layout::new("ipvs", &[]) })?;
        let clients = site.open(|_| Load::mixed(COUNT))?;
        let words = ["-l", "-n", "-Q", "in", "-i", "eth0", "tcp[4:4] = 0 and tcp[8:4] = 0"];
        let tickles = Program::new("tcpdump", "tcpdump").args(words).start(&site.cluster.client)?;
        tickles.wait_for_line("listening on", SOON)?;
        let takeover_ns = site.fail(Fault::KillDaemon, false, &clients)?.takeover_ns;
        let all = site.exchange(Duration::from_secs(2), &clients)?;
        assert_told(&all[0], "NAT");
        assert!(all[0].total().told > 0, "`rr` cannot keep every connection");
        assert_eq!(all[1].total(), ALL_LIVE, "DR");
        tickles.wait_for_line("Flags [S.]", SOON)?;
        let has_ack = tickles.output().iter().any(|line| line.contains("Flags [.]"));
        assert!(!has_ack, "a router with NAT may answer a bare ACK with a reset");
        assert_eq!(site.flood(1, 10)?, 10);
        let is_off = || site.read(SLOPPY_TCP).ok().filter(|value| value == "0\n");
        until("the end of sloppy_tcp", SLOPPY_FOR + SOON, is_off)?;
        let lasted = Duration::from_nanos(now_ns() - takeover_ns);
        assert!(lasted.abs_diff(SLOPPY_FOR) < SOON / 2, "{lasted:?}");
        assert_eq!(site.flood(1, 10)?, 0);
        // The crashed director returns with an operator's value, serves, and stops.
        site.cluster.nodes()[0].host.sysctl("net.ipv4.vs.sloppy_tcp", "1")?;
        site.settle()?;
        site.cluster.stop(0)?;
        assert_eq!(site.read(SLOPPY_TCP)?, "1\n", "the operator's value");
        drop((tickles, clients, site));

        let mut layout = Layout::new("ipvs", &[Nat]);
        layout.global += "lvs_sync_daemon = { interface = \"eth1\", id = 5 }\n";
        let mut site = start(layout)?;
        let clients = site.open(|_| Load::mixed(COUNT))?;
        // Sleeps until the standby has the list and the kernel's copies.
        std::thread::sleep(LISTED_WITHIN);
        site.fail(Fault::PowerLoss, false, &clients)?;
        // The tickles begin after 4 s, and must break nothing.
        assert_eq!(site.exchange(Duration::from_secs(6), &clients)?[0].total(), ALL_LIVE, "sync");
        Ok(())
    })
}
