//! Hosts that form their cluster from the file in docs/reference/cluster-file.md.

mod manual;
mod renaming;
mod secrets;

use std::fs;
use std::io::Write;
use std::net::IpAddr;
use std::path::PathBuf;

use leasehold_lab::cluster::SOON;
use leasehold_lab::{Host, Lan, PinDir, Process, Program, Result, Signal, find_binary, until};
use leasehold_tests::{Folder, examples, settings};

const NAMES: [&str; 4] = ["ds1", "ds2", "web1", "ds3"];
const WITNESS: usize = 2;

struct ListedHosts {
    daemons: [Option<Process>; 4],
    pins: Vec<PinDir>,
    hosts: Vec<Host>,
    client: Host,
    lan: Lan,
    folder: Folder,
    binary: String,
}

impl ListedHosts {
    fn new() -> Result<Self> {
        let (lan, client) = (Lan::new("service", "192.168.1.0/24", None)?, Host::new("client")?);
        lan.attach(&client, "eth0", 50)?;
        let hosts = NAMES.into_iter().map(Host::new).collect::<Result<Vec<_>>>()?;
        for (host, nth) in hosts.iter().zip(181..) {
            lan.attach(host, "eth0", nth)?;
        }
        // A copy, because the binary's directory may be closed to the witness's user.
        let folder = Folder::readable();
        let binary = folder.join("leasehold").display().to_string();
        fs::copy(find_binary()?, &binary).expect("a copy");
        let (daemons, pins) = Default::default();
        let site = Self { daemons, pins, hosts, client, lan, folder, binary };
        (0..4).for_each(|host| fs::create_dir(site.path(host, "")).expect("a directory"));
        site.write_file(0..4, "");
        let secret = site.path(0, "secret").display().to_string();
        site.cli(0, &["secret", "create", &secret])?;
        for host in 1..4 {
            fs::copy(&secret, site.path(host, "secret")).expect("a copy");
        }
        let of_witness = site.cli(0, &["secret", "witness", &secret])?;
        fs::write(site.path(WITNESS, "secret"), of_witness).expect("a file");
        site.client
            .run("chown", &["-R", "65534", &site.path(WITNESS, "").display().to_string()])?;
        Ok(site)
    }

    fn path(&self, host: usize, name: &str) -> PathBuf {
        self.folder.join(NAMES[host]).join(name)
    }

    /// Writes the manual's file, with `more` directors.
    fn write_file(&self, hosts: std::ops::Range<usize>, more: &str) {
        let header = "[cluster.directors]\n";
        let text = examples("reference/cluster-file.md", "toml")[0]
            .replace(header, &format!("{header}{more}"));
        for host in hosts {
            fs::write(self.path(host, "cluster.toml"), &text).expect("a file");
        }
    }

    fn start(&mut self, host: usize) -> Result<()> {
        let program = match host {
            // The nice value stands in for the unit's `CPUWeight=`. A guard ends a daemon that starves.
            WITNESS => Program::new(NAMES[host], "nice")
                .args(["-n", "-15", "setpriv", "--reuid=65534", "--regid=65534", "--clear-groups"])
                .arg(&self.binary),
            _ => Program::new(NAMES[host], &self.binary),
        };
        let program = program.args(["run", "--cluster-file"]).arg(self.path(host, "cluster.toml"));
        let program = program.arg("--data-dir").arg(self.path(host, "data"));
        self.daemons[host] = Some(program.start(&self.hosts[host])?);
        Ok(())
    }

    fn stop_and_wipe(&mut self, host: usize) -> Result<()> {
        let daemon = self.daemons[host].take().expect("a daemon");
        daemon.kill(Signal::SIGTERM)?;
        assert!(daemon.wait(SOON)?.success(), "{:?}", daemon.output());
        fs::remove_dir_all(self.path(host, "data")).expect("a directory");
        Ok(())
    }

    fn cli(&self, host: usize, words: &[&str]) -> Result<String> {
        let dir = self.path(host, "data").display().to_string();
        self.hosts[host].run(&self.binary, &[&["--data-dir", &dir], words].concat())
    }

    /// Waits until the cluster is ready, and returns the cluster and node id of `host`.
    fn wait_until_ready(&mut self, host: usize) -> Result<(String, String)> {
        self.cli(host, &["wait"])?;
        let ids = |host| {
            let settings = settings(&self.path(host, "data"));
            (settings["cluster"].as_str().expect("an id").to_owned(), settings["node"].to_string())
        };
        let joined = (0..4).filter(|host| self.path(*host, "data/node.json").exists()).map(ids);
        let pins = joined.map(|(cluster, node)| format!("/sys/fs/bpf/leasehold/{cluster}-{node}"));
        let (pins, own) = (pins.map(PinDir::new).collect::<Result<Vec<_>>>()?, ids(host));
        self.pins.extend(pins);
        Ok(own)
    }

    fn assert_waits(&self, host: usize, why: &str) {
        let status = || self.cli(host, &["status"]).unwrap_or_else(|error| error.to_string());
        let found = until(why, SOON, || status().contains(why).then_some(()));
        assert!(found.is_ok(), "{}", status());
    }
}

impl Drop for ListedHosts {
    fn drop(&mut self) {
        for daemon in self.daemons.iter().flatten() {
            if std::thread::panicking() {
                let _ = writeln!(std::io::stderr(), "{}", daemon.output().join("\n"));
            }
            drop(daemon.kill_tree());
        }
    }
}

#[test]
fn one_file_founds_a_cluster_that_replaces_wiped_hosts_and_takes_new_ones() -> Result<()> {
    let (mut site, vip) = (ListedHosts::new()?, IpAddr::from([192, 168, 1, 100]));
    site.start(1)?;
    site.start(0)?;
    site.assert_waits(0, "web1 at 192.168.1.183:7400: no answer");
    site.start(WITNESS)?;
    let (cluster, founder) = site.wait_until_ready(0)?;
    let observer = site.lan.observe(&site.client, &[vip])?;
    observer.wait_for(vip, Some(site.lan.port(&site.hosts[0])?.mac), SOON)?;

    // In turn, because joining needs a majority.
    site.stop_and_wipe(WITNESS)?;
    site.start(WITNESS)?;
    assert_eq!(site.wait_until_ready(WITNESS)?.0, cluster);
    site.stop_and_wipe(0)?;
    site.start(0)?;
    let (same_cluster, new_id) = site.wait_until_ready(0)?;
    assert!(same_cluster == cluster && new_id != founder, "{same_cluster} {new_id}");

    let added = "ds3 = \"192.168.1.184\"\n";
    site.write_file(3..4, added);
    site.start(3)?;
    site.assert_waits(3, "its cluster file does not list ds3");
    site.write_file(0..3, added);
    assert_eq!(site.wait_until_ready(3)?.0, cluster);
    assert_eq!(site.cli(1, &["member", "list"])?.lines().count(), 5, "a heading and four members");
    observer.wait_for(vip, None, SOON)?;
    assert_eq!(observer.stop()?.duplicates(vip, leasehold_lab::Returns::AtMost(1)), []);
    Ok(())
}

#[test]
fn a_listed_host_leaves_only_after_its_file_is_deleted() -> Result<()> {
    let mut site = ListedHosts::new()?;
    (0..3).try_for_each(|host| site.start(host))?;
    site.wait_until_ready(WITNESS)?;
    let file = site.path(WITNESS, "cluster.toml");
    let refusal = site.cli(WITNESS, &["leave"]).expect_err("it would join again").to_string();
    assert!(refusal.contains(&format!("{} lists web1", file.display())), "{refusal}");
    site.write_file(WITNESS..WITNESS + 1, "ds3 = 3\n");
    let refusal = site.cli(WITNESS, &["leave"]).expect_err("the file is invalid").to_string();
    assert!(refusal.contains("may list web1"), "{refusal}");
    assert!(site.cli(0, &["member", "list"])?.contains("web1"));

    fs::remove_file(file).expect("a file");
    assert!(site.cli(WITNESS, &["leave"])?.contains("web1 has left"));
    Ok(())
}

#[test]
fn a_witness_without_a_directors_files_carries_a_failover() -> Result<()> {
    let (mut site, vip) = (ListedHosts::new()?, IpAddr::from([192, 168, 1, 100]));
    (0..3).try_for_each(|host| site.start(host))?;
    site.wait_until_ready(0)?;
    let observer = site.lan.observe(&site.client, &[vip])?;
    observer.wait_for(vip, Some(site.lan.port(&site.hosts[0])?.mac), SOON)?;
    site.hosts[0].ip("link set eth0 down")?;
    observer.wait_for(vip, Some(site.lan.port(&site.hosts[1])?.mac), SOON)?;
    site.hosts[WITNESS].run("test", &["!", "-e", "/run/leasehold"]).map(drop)
}

#[test]
fn a_witness_with_the_directors_secret_votes_and_every_member_names_the_remedy() -> Result<()> {
    let mut site = ListedHosts::new()?;
    let secrets = [0, 1, WITNESS].map(|host| site.path(host, "secret").display().to_string());
    fs::copy(&secrets[0], &secrets[WITNESS]).expect("a copy");
    (0..3).try_for_each(|host| site.start(host))?;
    for host in 0..3 {
        site.wait_until_ready(host)?;
        site.assert_waits(host, "web1: this witness has the directors' secret");
        site.assert_waits(host, "`leasehold secret witness`");
        site.assert_waits(host, "DEGRADED: 1 of 1 instances served");
    }
    site.wait_until_ready(0)?;

    fs::remove_file(&secrets[0]).expect("a file");
    site.cli(0, &["secret", "create", &secrets[0]])?;
    fs::copy(&secrets[0], &secrets[1]).expect("a copy");
    let of_witness = site.cli(0, &["secret", "witness", &secrets[0]])?;
    fs::write(&secrets[WITNESS], of_witness).expect("a file");
    (0..3).for_each(|host| site.assert_waits(host, "OK: 1 of 1 instances served"));
    Ok(())
}

#[test]
fn the_file_of_the_tutorial_gives_a_vip() -> Result<()> {
    let (mut site, vip) = (ListedHosts::new()?, IpAddr::from([192, 168, 1, 100]));
    let text = examples("start/getting-started.md", "toml")[0].replace(".183", ".184");
    for host in [3, 1, 0] {
        fs::write(site.path(host, "cluster.toml"), &text).expect("a file");
        site.start(host)?;
    }
    site.wait_until_ready(0)?;
    site.lan.observe(&site.client, &[vip])?.wait_for_all(SOON).map(drop)
}

#[test]
fn hosts_that_disagree_found_nothing_and_say_why() -> Result<()> {
    let mut site = ListedHosts::new()?;
    fs::write(site.path(WITNESS, "secret"), "x".repeat(32)).expect("a file");
    site.write_file(1..2, "ds3 = \"192.168.1.184\"\n");
    (0..3).try_for_each(|host| site.start(host))?;
    site.assert_waits(0, "the cluster file of ds2 lists other members");
    site.assert_waits(0, "web1 at 192.168.1.183:7400: it has another secret");
    assert!(!site.path(0, "data/node.json").exists());
    Ok(())
}
