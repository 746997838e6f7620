//! The packaged witness, alone on a machine where no director has ever run. Two native directors
//! need its vote for a failover. Afterwards, the machine serves for the test of reloads.

use std::fs;
use std::path::Path;

use anyhow::{Context, Result, ensure};
use leasehold_lab::cluster::instance;
use leasehold_lab::{Host, Lan, Scratch};
use leasehold_tests::{INSTANCE, examples};

use crate::guest::{ADDRESS, Guest};
use crate::native::{Director, fail_over};
use crate::reload;
use crate::site::{LONG, VIP, unpack};

const UNIT: &str = "leasehold-witness@shop";
const CLI: &str = "leasehold --data-dir /var/lib/leasehold-witness/shop";

pub(crate) fn run(packages: &Path) -> Result<()> {
    let (folder, package) = (Scratch::new()?, packages.join("new.deb"));
    let binary = unpack(&package, &folder)?.display().to_string();
    let (lan, client) = (Lan::new("service", "192.168.1.0/24", None)?, Host::new("client")?);
    lan.attach(&client, "eth0", 50)?;

    let [file, witness_secret] = ["cluster.toml", "witness-secret"].map(|name| folder.join(name));
    fs::write(&file, cluster_file())?;
    let secret = folder.join("secret").display().to_string();
    client.run(&binary, &["secret", "create", &secret])?;
    fs::write(&witness_secret, client.run(&binary, &["secret", "witness", &secret])?)?;

    let mut guest =
        Guest::boot(&packages.join("debian.tar"), &[&package, &file, &witness_secret], &lan)?;
    let start = |nth| Director::start(nth, &binary, &folder, &lan);
    let directors = [start(1)?, start(2)?];
    let outcome = set_up(&mut guest)
        .and_then(|()| rotate_secret(&mut guest, &client, &binary, &secret))
        .and_then(|()| reload_nothing(&mut guest))
        .and_then(|()| fail_over(&client, &directors[0], directors[1].mac))
        .and_then(|()| inspect(&mut guest));
    if outcome.is_err() {
        directors.iter().for_each(|director| println!("{}", director.daemon.output().join("\n")));
        guest.show(&format!("journalctl --no-pager -n 60 -u {UNIT}"))?;
    }
    outcome?;
    drop(directors);
    let outcome = reload::run(&mut guest, &client);
    if outcome.is_err() {
        guest.show("journalctl --no-pager -n 60 -u leasehold")?;
    }
    outcome?;
    guest.expect("dpkg --purge leasehold", "not deleting /var/lib/private/leasehold-witness/shop")
}

/// The profile is not the default, because an emulated voter replies slowly.
fn cluster_file() -> String {
    format!(
        "[cluster]\nprofile = \"wan\"\ndirectors.ds1 = \"192.168.1.1\"\n\
         directors.ds2 = \"192.168.1.2\"\nwitnesses.web1 = \"{ADDRESS}\"\n\
         {}director.ds1.priority = 150\n",
        instance(INSTANCE, 88, &[VIP])
    )
}

/// Runs the commands of docs/witness.md.
fn set_up(guest: &mut Guest) -> Result<()> {
    guest.show("dpkg -i new.deb")?;
    let commands = &examples("witness.md", "sh")[1];
    let (_, commands) = commands.split_once("# on the witness\n").context("witness.md")?;
    commands.lines().try_for_each(|line| guest.show(line).map(drop))?;
    guest.show(&format!("{CLI} wait --timeout {}s", LONG.as_secs())).map(drop)
}

/// Both directors read the file `secret`. The witness reads its secret only when the unit starts.
fn rotate_secret(guest: &mut Guest, client: &Host, binary: &str, secret: &str) -> Result<()> {
    client.run(binary, &["secret", "rotate", secret])?;
    guest.wait_for(&format!("{CLI} status"), "the secret differs from that of ds1, ds2")?;
    // A restart by hand resets this count.
    guest.expect(&format!("systemctl show -p NRestarts {UNIT}"), "NRestarts=0")?;
    let derived = client.run(binary, &["secret", "witness", secret])?;
    guest.run(&format!("echo '{}' > /etc/leasehold/shop/secret", derived.trim()))?;
    guest.show(&format!("systemctl restart {UNIT}; {CLI} wait --timeout {}s", LONG.as_secs()))?;
    let is_cleared = format!("{CLI} status > status && ! grep -q 'secret differs' status");
    guest.wait_for(&format!("({is_cleared} && echo cleared)"), "cleared")
}

/// A witness's reload succeeds and applies nothing, and signals do not end it.
fn reload_nothing(guest: &mut Guest) -> Result<()> {
    let history = format!("{CLI} history");
    let before = (guest.processes(UNIT)?, guest.run(&history)?);
    guest.append("/etc/leasehold/shop/cluster.toml", "director.ds2.priority = 200\n")?;
    guest.show(&format!("systemctl reload {UNIT}"))?;
    guest.send_harmless_signals(UNIT)?;
    guest.show(&format!("{CLI} wait --timeout {}s", LONG.as_secs()))?;
    let after = (guest.processes(UNIT)?, guest.run(&history)?);
    ensure!(before == after, "the processes and revisions were {before:?}, and are {after:?}");
    Ok(())
}

/// The witness has run all along, without privileges and without a director's files.
fn inspect(guest: &mut Guest) -> Result<()> {
    guest.show(&format!("{CLI} status"))?;
    guest.expect(&format!("systemctl show -p NRestarts {UNIT}"), "NRestarts=0")?;
    let status = format!("/proc/$(systemctl show -p MainPID --value {UNIT})/status");
    guest.expect(&format!("grep -e Uid -e CapEff {status}"), "0000000000000000")?;
    guest.show("test ! -e /run/leasehold; test ! -e /var/lib/leasehold/node.json")?;
    let refusal = "/etc/leasehold/shop/cluster.toml lists web1";
    guest.expect(&format!("! {CLI} leave"), refusal)?;
    guest.expect(&format!("systemctl stop {UNIT}; ! {CLI} leave"), refusal)
}
