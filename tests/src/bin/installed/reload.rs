//! `systemctl reload` and signals, with the guest as a cluster's only director.

use std::net::{IpAddr, Ipv4Addr};
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use leasehold_lab::Host;
use leasehold_lab::cluster::instance;
use leasehold_tests::{INSTANCE, emulator};
use serde_json::Value;

use crate::guest::{ADDRESS, Guest, MAC};
use crate::site::{LONG, VIP};

const FILE: &str = "/etc/leasehold/cluster.toml";

/// The observer sends from higher addresses.
const ADDED_VIPS: [IpAddr; 2] =
    [IpAddr::V4(Ipv4Addr::new(192, 168, 1, 98)), IpAddr::V4(Ipv4Addr::new(192, 168, 1, 99))];

/// How long a busy emulator may delay a reply. An unchanged epoch shows that the lease went on.
const STALL: Duration = Duration::from_secs(1);

/// The package must be installed, and no other host may serve the VIP.
pub(crate) fn run(guest: &mut Guest, client: &Host) -> Result<()> {
    let members = format!("[cluster]\nprofile = \"wan\"\ndirectors.ds3 = \"{ADDRESS}\"\n");
    guest.append(FILE, &(members + &instance(INSTANCE, 88, &[VIP])))?;
    guest.show("leasehold secret create; systemctl enable --now leasehold")?;
    guest.show(&format!("leasehold wait --timeout {}s", LONG.as_secs()))?;
    let observer = emulator::observe(client, VIP)?;
    observer.wait_for(VIP, Some(MAC), LONG)?;
    let before = (guest.processes("leasehold")?, epoch(guest)?);

    reload(guest)?;
    signal(guest)?;

    let after = (guest.processes("leasehold")?, epoch(guest)?);
    ensure!(before == after, "the processes and the epoch were {before:?}, and are {after:?}");
    guest.expect("systemctl show -p NRestarts leasehold", "NRestarts=0")?;
    let seen = observer.stop()?;
    let gap = seen.outage(VIP, seen.started_ns).context("the VIP never replied")?;
    println!("== reloads and signals: at most {} ms between replies", gap.length_ns / 1_000_000);
    let stall = Duration::from_nanos(gap.length_ns.saturating_sub(gap.probe_gap_ns));
    ensure!(stall <= STALL, "a reload interrupted the VIP");
    for vip in ADDED_VIPS {
        emulator::observe(client, vip)?.wait_for(vip, Some(MAC), LONG)?;
    }
    Ok(())
}

/// An edit is taken. An unchanged file and an invalid file change nothing.
fn reload(guest: &mut Guest) -> Result<()> {
    guest.append(FILE, &instance("BY_RELOAD", 89, &ADDED_VIPS[..1]))?;
    guest.expect("systemctl reload leasehold; leasehold export", "BY_RELOAD")?;
    let history = guest.show("leasehold history")?;
    guest.show(&format!("systemctl reload leasehold; cp {FILE} valid.toml"))?;
    guest.append(FILE, "mistyped_key = 1\n")?;
    guest.show("! systemctl reload leasehold")?;
    guest.wait_for("journalctl -o cat -t leasehold", "the file is invalid and not applied")?;
    // A misplaced word may be a password, so only a terminal or a pipe gets it.
    guest.show("! journalctl -o cat -t leasehold | grep mistyped_key")?;
    guest.expect("leasehold reload 2>&1 | cat", "mistyped_key")?;
    guest.show(&format!("systemctl is-active leasehold; cp valid.toml {FILE}"))?;
    ensure!(guest.run("leasehold history")? == history, "a needless reload made a revision");
    Ok(())
}

fn signal(guest: &mut Guest) -> Result<()> {
    guest.append(FILE, &instance("BY_SIGNAL", 90, &ADDED_VIPS[1..]))?;
    guest.send_harmless_signals("leasehold")?;
    guest.wait_for("leasehold export", "BY_SIGNAL")
}

fn epoch(guest: &mut Guest) -> Result<u64> {
    let status: Value = serde_json::from_str(&guest.run("leasehold status --json")?)?;
    let mut instances = status["instances"].as_array().into_iter().flatten();
    let served = instances.find(|instance| instance["name"] == INSTANCE);
    served.and_then(|instance| instance["epoch"].as_u64()).context("the VIP has no epoch")
}
