//! Each set-up is rehearsed, switched and taken back.
#![expect(clippy::print_stdout, reason = "the figures are for whoever asks to see them")]

use std::process::Command;
use std::time::Duration;

use leasehold_lab::cluster::SOON;
use leasehold_lab::{Observation, Result, Returns, vm};
use leasehold_tests::{assert_outages_below, eventually, example, examples, longest_outage};

use super::client::Rounds;
use super::setup::{Setup, for_director};
use super::site::{KEEPALIVED_CONF, KeepalivedHosts};

const OUTAGE_MAX: Duration = Duration::from_secs(1);

macro_rules! round_trips {
    ($run:ident: $($name:ident),*) => {
        $(#[test]
        fn $name() -> Result<()> {
            $run(stringify!($name))
        })*
    };
}

round_trips!(
    round_trip:
    active_active,
    dual_stack,
    init_fail,
    labelled_vip,
    nopreempt,
    notify_backup_stops_the_service,
    notify_stop_stops_the_service,
    routes_and_rules,
    strict_with_password,
    sync_group,
    three_directors,
    track_file,
    unicast_pair,
    virtual_mac,
    virtual_mac_ipv6
);

round_trips!(with_ipvs: lvs_direct_http, lvs_direct_unicast, lvs_direct_wlc, lvs_nat, lvs_tunnel);

fn with_ipvs(name: &str) -> Result<()> {
    vm::with_module("ip_vs", || {
        if vm::inside() {
            // The daemons inherit this. With their own priority, they starve keepalived as it stops.
            let thread = std::fs::read_link("/proc/thread-self").expect("this thread");
            let renice = Command::new("renice").arg("1").args(thread.file_name()).output();
            assert!(renice.expect("renice").status.success());
        }
        round_trip(name)
    })
}

#[test]
fn the_commands_of_the_manual_for_hosts_without_ssh() -> Result<()> {
    let mut move_in = examples("guides/migrating.md", "sh");
    // `cluster/setup` runs the guide's first block, and `go_back` its last two.
    move_in[0] = example("reference/importing.md", "sh", "leasehold migrate");
    move_in.truncate(move_in.len() - 2);
    let site = KeepalivedHosts::start(Setup::read("init_fail").without_notify_scripts())?;
    site.start_cluster_by_hand("")?;
    switch(&site, || site.shell(0, &move_in.concat()).map(drop))?;
    go_back(&site).map(drop)
}

fn round_trip(name: &str) -> Result<()> {
    let site = KeepalivedHosts::start(Setup::read(name))?;
    let network = site.state("network-state");
    let rehearsal = changes_nothing(&site, || site.rehearse())?;
    let (requests, seen) = switch(&site, || site.migrate("switch").map(drop))?;
    let way_back = go_back(&site)?;
    let changes = || site.changes("network-state", &network);
    eventually("the hosts to be as they were", changes, Vec::is_empty);
    for (index, director) in site.directors.iter().enumerate() {
        assert_eq!(director.read(KEEPALIVED_CONF), for_director(&site.setup.conf, index));
    }
    println!(
        "{name}: rehearsal {} of {} requests failed; switch {} ms down, {} requests failed; \
         way back {} ms down; no duplicate",
        rehearsal.failed.len(),
        rehearsal.begun,
        longest_outage(&seen).0.as_millis(),
        requests.failed.len(),
        longest_outage(&way_back).0.as_millis()
    );
    Ok(())
}

/// Asserts that neither the client nor the hosts notice `work`.
pub(super) fn changes_nothing(
    site: &KeepalivedHosts,
    work: impl FnOnce() -> Result<()>,
) -> Result<Rounds> {
    let before = ["network-state", "settings"].map(|script| (script, site.state(script)));
    let observer = site.observe()?;
    let requests = site.under_requests(work)?;
    assert_one_host_answered(&observer.stop()?);
    for (script, state) in before {
        assert_eq!(site.changes(script, &state), [""; 0]);
    }
    assert!(requests.failed.is_empty(), "{requests:?}");
    assert!(site.notified().is_empty(), "{:?}", site.notified());
    assert!(site.is_keepalived(true));
    Ok(requests)
}

/// Asserts that `work` replaces keepalived quickly, and moves no VIP to another host.
pub(super) fn switch(
    site: &KeepalivedHosts,
    work: impl FnOnce() -> Result<()>,
) -> Result<(Rounds, Observation)> {
    let observer = site.observe()?;
    let requests = site.under_requests(|| {
        work()?;
        assert_eq!(site.misplaced_vips(), []);
        site.wait_for_keepalived(false);
        let is_complete = |calls: &Vec<_>| calls.len() == site.setup.notified.len();
        eventually("the notify scripts", || site.notified(), is_complete);
        site.wait_for_service();
        Ok(())
    })?;
    let seen = observer.stop()?;
    assert_one_host_answered(&seen);
    assert_outages_below(&seen, 0, OUTAGE_MAX);
    assert!(site.setup.service_restarts || requests.outage() < OUTAGE_MAX, "{requests:?}");
    assert!(!requests.failed.contains(&(requests.begun - 1)), "{requests:?}");
    assert_eq!(site.misplaced_vips(), []);
    assert_eq!(site.notified(), site.setup.notified);
    Ok((requests, seen))
}

/// Follows the manual's way back.
pub(super) fn go_back(site: &KeepalivedHosts) -> Result<Observation> {
    let blocks = examples("guides/migrating.md", "sh");
    let [.., stop, start] = &blocks[..] else { panic!("{blocks:?}") };
    let observer = site.observe()?;
    if site.setup.back_without_quorum {
        for member in site.directors[1..].iter().chain(&site.witness) {
            member.run(
                "systemctl kill -s KILL 'leasehold*.service'; systemctl stop 'leasehold*.service'",
            )?;
        }
    }
    let mut directors = Vec::from_iter(0..site.directors.len());
    directors.sort_by_key(|director| *director == site.first_master());
    directors.into_iter().try_for_each(|director| site.shell(director, stop).map(drop))?;
    site.shell(site.first_master(), start)?;
    site.wait_for_service();
    // A router forwards even without its VIP, while its neighbours remember it.
    observer.wait_for_all(SOON)?;
    // When one keepalived preempts another, both answer for a moment.
    let seen = observer.stop()?;
    assert_eq!(seen.duplicates_total(Returns::AtMost(1)), 0);
    site.start_every_keepalived()?;
    Ok(seen)
}

#[track_caller]
fn assert_one_host_answered(seen: &Observation) {
    for vip in seen.records.keys() {
        assert_eq!(seen.duplicates(*vip, Returns::AtMost(0)), [], "{vip}");
        assert_eq!(seen.reply_runs(*vip).len(), 1, "{vip}: {:?}", seen.reply_runs(*vip));
    }
}
