//! A director that runs natively beside the guest, from a cluster file.

use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use leasehold_lab::{Host, Lan, Mac, PinDir, Process, Program, Returns};
use leasehold_tests::{emulator, settings};

use crate::site::{LONG, TTL, VIP};

pub(crate) struct Director {
    pub(crate) daemon: Process,
    pub(crate) mac: Mac,
    data_dir: PathBuf,
}

impl Director {
    /// Starts ds1 or ds2 with the cluster file in `folder`.
    pub(crate) fn start(nth: u16, binary: &str, folder: &Path, lan: &Lan) -> Result<Self> {
        let name = format!("ds{nth}");
        let host = Host::new(&name)?;
        let mac = lan.attach(&host, "eth0", nth)?.mac;
        let daemon = Program::new(&name, binary)
            .args(["run", "--cluster-file"])
            .arg(folder.join("cluster.toml"))
            .arg("--data-dir")
            .arg(folder.join(&name))
            .start(&host)?;
        Ok(Self { daemon, mac, data_dir: folder.join(name) })
    }
}

impl Drop for Director {
    /// Removes the fence, if the host has become a member.
    fn drop(&mut self) {
        let _ = self.daemon.kill_tree();
        if self.data_dir.join("node.json").exists() {
            let settings = settings(&self.data_dir);
            let cluster = settings["cluster"].as_str().unwrap_or_default();
            drop(PinDir::new(format!("/sys/fs/bpf/leasehold/{cluster}-{}", settings["node"])));
        }
    }
}

/// The holder loses its power, so it can hand over neither its lease nor its vote.
pub(crate) fn fail_over(client: &Host, holder: &Director, standby: Mac) -> Result<()> {
    emulator::observe(client, VIP)?.wait_for(VIP, Some(holder.mac), LONG)?;
    let observer = emulator::observe(client, VIP)?;
    observer.wait_for(VIP, Some(holder.mac), LONG)?;
    holder.daemon.freeze_tree()?;
    holder.daemon.host().ip("link set eth0 down")?;
    holder.daemon.kill_tree()?;
    observer.wait_for(VIP, Some(standby), LONG)?;
    let seen = observer.stop()?;
    let outage = seen.outage(VIP, seen.started_ns).context("the power loss caused no outage")?;
    let outage = Duration::from_nanos(outage.length_ns);
    let duplicates = seen.duplicates(VIP, Returns::AtMost(0));
    println!(
        "== power loss of the holder: down for {} ms, {} duplicates",
        outage.as_millis(),
        duplicates.len()
    );
    ensure!(duplicates.is_empty(), "{duplicates:?}");
    ensure!(outage <= TTL * 2, "an outage of {:?} is allowed", TTL * 2);
    Ok(())
}
