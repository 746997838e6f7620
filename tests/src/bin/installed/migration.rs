//! A migration and the way back, with Debian's keepalived unit and the packaged unit's sandbox. The
//! guest is the cluster's only director.

use std::path::Path;
use std::time::Duration;

use anyhow::{Result, ensure};
use leasehold_lab::{Host, Lan};
use leasehold_tests::systemctl::KEEPALIVED_CONF;
use leasehold_tests::{emulator, longest_outage};

use crate::guest::{ADDRESS, Guest, MAC};
use crate::site::{LONG, TTL, VIP};

/// How long a busy emulator may delay a reply.
const STALL: Duration = Duration::from_secs(1);

pub(crate) fn run(packages: &Path) -> Result<()> {
    let (lan, client) = (Lan::new("service", "192.168.1.0/24", None)?, Host::new("client")?);
    lan.attach(&client, "eth0", 50)?;
    let mut guest = Guest::boot(&packages.join("debian.tar"), &[&packages.join("new.deb")], &lan)?;
    let outcome = migrate(&mut guest, &client);
    if outcome.is_err() {
        guest.show("journalctl --no-pager -n 80 -u leasehold -u keepalived")?;
    }
    outcome
}

fn migrate(guest: &mut Guest, client: &Host) -> Result<()> {
    let conf = format!(
        "vrrp_instance web {{\ninterface eth0\nvirtual_router_id 51\npriority 100\n\
         virtual_ipaddress {{\n{VIP}/24\n}}\n}}\n"
    );
    guest.append(KEEPALIVED_CONF, &conf)?;
    guest.show("systemctl enable --now keepalived")?;
    observed(client, "installation and rehearsal", STALL, || {
        guest.show("dpkg -i new.deb")?;
        let members = format!("[cluster]\nprofile = \"wan\"\ndirectors.ds3 = \"{ADDRESS}\"\n");
        guest.append("/etc/leasehold/cluster.toml", &members)?;
        guest.show("leasehold secret create; systemctl enable --now leasehold")?;
        guest.show(&format!("leasehold wait --timeout {}s", LONG.as_secs()))?;
        guest.show(&format!("leasehold migrate ds3={KEEPALIVED_CONF}"))?;
        guest.show("systemctl restart leasehold")?;
        guest.wait_for("(leasehold migrate status && echo status=0)", "status=0")
    })?;
    observed(client, "switch", TTL / 2, || guest.show("leasehold migrate switch").map(drop))?;
    guest.expect("! systemctl is-active keepalived", "inactive")?;
    guest.expect("! systemctl is-enabled keepalived", "disabled")?;
    observed(client, "way back", LONG, || {
        guest.show("systemctl disable --now leasehold; leasehold close --all")?;
        guest.show("systemctl enable --now keepalived").map(drop)
    })?;
    ensure!(guest.run(&format!("cat {KEEPALIVED_CONF}"))? == conf.trim(), "the file has changed");
    Ok(())
}

/// Fails unless the guest answers for the VIP before and after `act`, with no outage above `limit`.
fn observed(
    client: &Host,
    what: &str,
    limit: Duration,
    act: impl FnOnce() -> Result<()>,
) -> Result<()> {
    let observer = emulator::observe(client, VIP)?;
    observer.wait_for(VIP, Some(MAC), LONG)?;
    act()?;
    observer.wait_for(VIP, Some(MAC), LONG)?;
    let (outage, pause) = longest_outage(&observer.stop()?);
    println!("== {what}: at most {} ms between replies", outage.as_millis());
    ensure!(outage <= limit + pause, "{what}: an outage of {limit:?} is allowed");
    Ok(())
}
