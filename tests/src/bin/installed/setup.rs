//! `leasehold setup` with the deb, real sshd, sudo and systemd. The guest becomes the preferred director
//! of one cluster, and then the witness of another. The other two hosts run natively.

use std::fs;
use std::path::Path;
use std::time::Instant;

use anyhow::{Result, ensure};
use leasehold_lab::Scratch;
use leasehold_tests::bare_hosts::BareHosts;
use leasehold_tests::emulator;

use crate::guest::{ADDRESS, Guest, MAC};
use crate::site::{LONG, VIP, unpack};

const SERVED: &str = "OK: 1 of 1 instances served; survives 1 more failure";

/// An emulated member replies slowly.
const OPTIONS: &str = "--timing wan --timeout 5m --yes";

pub(crate) fn run(packages: &Path) -> Result<()> {
    let (folder, package) = (Scratch::new()?, packages.join("new.deb"));
    let site = BareHosts::start("ds1 ds2", &unpack(&package, &folder)?)?;
    fs::copy(&package, site.folder.join("new.deb"))?;
    let keys = ["key.pub", "host-key"].map(|name| site.folder.join(name));
    let mut guest = Guest::boot(&packages.join("debian.tar"), &[&keys[0], &keys[1]], &site.lan)?;
    let outcome = admit_operator(&mut guest)
        .and_then(|()| as_director(&site, &mut guest))
        .and_then(|()| as_witness(&site, &mut guest));
    if outcome.is_err() {
        guest.show("journalctl --no-pager -n 60 -u 'leasehold*' -u ssh")?;
    }
    outcome
}

fn admit_operator(guest: &mut Guest) -> Result<()> {
    guest.run(
        "useradd --create-home --password '*' admin; echo '127.0.1.1 ds3' >>/etc/hosts; \
         install -D -m 644 key.pub /home/admin/.ssh/authorized_keys; \
         echo 'admin ALL=(ALL) NOPASSWD: ALL' >/etc/sudoers.d/admin; \
         rm -f /etc/ssh/ssh_host_*; install -m 600 host-key /etc/ssh/ssh_host_ed25519_key; \
         systemctl unmask ssh; systemctl start ssh",
    )?;
    Ok(())
}

fn set_up(site: &BareHosts, arguments: &str, expected: &str) -> Result<()> {
    let (command, begun) =
        (format!("leasehold setup {arguments} --vip {VIP} {OPTIONS}"), Instant::now());
    let outcome = site.attempt(&command);
    println!("$ {command}\n{}== {:.0?}", outcome.text, begun.elapsed());
    ensure!(outcome.succeeded && outcome.text.contains(expected), "expected {expected:?}");
    Ok(())
}

fn as_director(site: &BareHosts, guest: &mut Guest) -> Result<()> {
    let arguments = format!("admin@{ADDRESS} ds1 ds2 --package new.deb");
    set_up(site, &arguments, SERVED)?;
    emulator::observe(&site.desk, VIP)?.wait_for(VIP, Some(MAC), LONG)?;
    guest.expect("dpkg -S /usr/bin/leasehold; systemctl is-enabled leasehold", "enabled")?;
    set_up(site, &arguments, "nothing changed")?;
    guest.send("reboot")?;
    guest.wait_for_boot()?;
    guest.expect(&format!("leasehold wait --timeout {}s", LONG.as_secs()), "OK")
}

/// Without a package, the guest gets the desk's binary and its units.
fn as_witness(site: &BareHosts, guest: &mut Guest) -> Result<()> {
    guest.show("dpkg --purge leasehold; rm -rf /etc/leasehold; systemctl start ssh")?;
    for name in ["ds1", "ds2"] {
        site.on(name, "systemctl disable --now leasehold; leasehold close --all; rm -r /etc/leasehold /var/lib/leasehold");
    }
    set_up(site, &format!("ds1 ds2 --witness admin@{ADDRESS}"), SERVED)?;
    guest.expect(
        "sysctl net.ipv4.conf.all.arp_ignore; systemctl is-enabled leasehold-witness@ds1",
        "enabled",
    )?;
    guest.expect("leasehold status", SERVED)
}
