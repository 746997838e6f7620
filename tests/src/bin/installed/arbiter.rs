//! The packaged director as the standby of a pair. It calls an arbiter by ssh from inside the unit's
//! sandbox, with the files of docs/arbiter.md.

use std::fs;
use std::path::{Path, PathBuf};

use anyhow::Result;
use leasehold_lab::cluster::instance;
use leasehold_lab::peers::arbiter::{Arbiter, Store};
use leasehold_lab::{Host, Lan, Scratch};
use leasehold_tests::INSTANCE;

use crate::guest::{ADDRESS, Guest, MAC};
use crate::native::{Director, fail_over};
use crate::site::{VIP, unpack};

const SSH_FILES: [&str; 3] = ["arbiter-key", "arbiter-known-hosts", "arbiter-ssh"];

/// The arbiter's test starts ssh 800 times, which takes minutes under emulation.
const UNTIL_ARMED: &str =
    "timeout 540 sh -c 'until leasehold status | grep \"survives 1 more\"; do sleep 10; done'";

pub(crate) fn run(packages: &Path) -> Result<()> {
    let (folder, package) = (Scratch::new()?, packages.join("new.deb"));
    let binary = unpack(&package, &folder)?.display().to_string();
    let (lan, client) = (Lan::new("service", "192.168.1.0/24", None)?, Host::new("client")?);
    lan.attach(&client, "eth0", 50)?;
    let arbiter = Arbiter::start(&lan, Store::Ssh)?;

    // The client's host makes the guest's key.
    let [file, secret] = ["cluster.toml", "secret"].map(|name| folder.join(name));
    fs::write(&file, cluster_file() + &arbiter.connect(&client)?)?;
    client.run(&binary, &["secret", "create", &secret.display().to_string()])?;
    let mut files = vec![package, file, secret];
    files.extend(SSH_FILES.map(|name| client.file(format!("/etc/leasehold/{name}"))));
    let files = Vec::from_iter(files.iter().map(PathBuf::as_path));
    let mut guest = Guest::boot(&packages.join("debian.tar"), &files, &lan)?;
    let holder = Director::start(1, &binary, &folder, &lan)?;
    arbiter.connect(holder.daemon.host())?;

    let outcome = arm(&mut guest)
        .and_then(|()| fail_over(&client, &holder, MAC))
        .and_then(|()| guest.wait_for("journalctl -o cat -u leasehold", "has won the spare vote"));
    if outcome.is_err() {
        println!("{}", holder.daemon.output().join("\n"));
        guest.show("journalctl --no-pager -n 60 -u leasehold")?;
    }
    outcome
}

/// The profile is not the default, because an emulated voter replies slowly.
fn cluster_file() -> String {
    format!(
        "[cluster]\nprofile = \"wan\"\ndirectors.ds1 = \"192.168.1.1\"\n\
         directors.ds3 = \"{ADDRESS}\"\n{}director.ds1.priority = 150\n",
        instance(INSTANCE, 88, &[VIP])
    )
}

/// Installing the package again restarts the daemon, as an upgrade does.
fn arm(guest: &mut Guest) -> Result<()> {
    guest.show("dpkg -i new.deb; install -m 600 cluster.toml secret arbiter-* /etc/leasehold")?;
    guest.show("systemctl enable --now leasehold")?;
    guest.show(UNTIL_ARMED)?;
    guest.show("leasehold ok-to-stop --wait; dpkg -i new.deb; leasehold wait")?;
    guest.show(UNTIL_ARMED)?;
    guest.expect("ssh -F /etc/leasehold/arbiter-ssh -O check arbiter", "Master running")?;
    guest.expect("systemctl show -p NRestarts leasehold", "NRestarts=0")
}
