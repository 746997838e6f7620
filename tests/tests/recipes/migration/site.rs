//! Hosts on which keepalived serves a set-up, beside a cluster that has only members.

use std::fs;
use std::net::IpAddr;
use std::time::Duration;

use leasehold_lab::cluster::{Cluster, Node, Plan, SOON};
use leasehold_lab::{Host, Lan, Observer, Result, find_binary, vm};
use leasehold_tests::systemctl::{self, KEEPALIVED_CONF};
use serde_json::Value;

use super::client::{self, Rounds};
use super::setup::{Setup, for_director};

pub(super) struct KeepalivedHosts {
    pub setup: Setup,
    pub cluster: Cluster,
    observer_host: Host,
    behind: Lan,
}

impl KeepalivedHosts {
    pub(super) fn start(setup: Setup) -> Result<Self> {
        let shipped = Plan::as_shipped(find_binary()?);
        let or = |text: &Option<String>, usual: &'static str| -> &'static str {
            text.clone().map_or(usual, |text| &*text.leak())
        };
        let cluster = Cluster::start(&Plan {
            directors: setup.directors.unwrap_or(2),
            witness: setup.witness.unwrap_or(true),
            profile: if vm::inside() { "wan" } else { shipped.profile },
            subnet: or(&setup.subnet, shipped.subnet),
            subnet6: Some("fd00:1::/64"),
            interface: or(&setup.interface, shipped.interface),
            cluster_file: true,
            own_pins: true,
            env: systemctl::ENV,
            ..shipped
        })?;
        let observer_host = Host::new("observer")?;
        cluster.lan.attach(&observer_host, "eth0", 51)?;
        let behind = Lan::new("behind", "10.9.0.0/24", None)?;
        let site = Self { setup, cluster, observer_host, behind };
        site.prepare_directors()?;
        site.prepare_client_and_servers()?;
        if site.setup.conf.contains("nopreempt") {
            site.start_first_keepalived()?;
        }
        site.start_every_keepalived()?;
        Ok(site)
    }

    fn prepare_directors(&self) -> Result<()> {
        for (index, (node, nth)) in self.directors().iter().zip(1..).enumerate() {
            self.behind.attach(&node.host, "eth1", nth)?;
            systemctl::install(&node.host)?;
            // The package sets these.
            for name in ["arp_ignore", "arp_announce", "promote_secondaries"] {
                node.host.sysctl(&format!("net.ipv4.conf.all.{name}"), "1")?;
            }
            node.host.run("sh", &["-ec", &for_director(&self.setup.prepare, index)])?;
            let conf = for_director(&self.setup.conf, index);
            self.write(index, KEEPALIVED_CONF, &conf);
            self.write(0, &imported_path(index), &conf);
            if self.setup.server.is_empty() && !self.setup.scripts_run_service {
                self.systemctl(index, "start web")?;
            }
        }
        Ok(())
    }

    fn prepare_client_and_servers(&self) -> Result<()> {
        // This link only receives the replies of real servers behind a tunnel.
        self.behind.attach(&self.cluster.client, "eth1", 50)?;
        self.cluster.client.ip("route flush dev eth1")?;
        self.cluster.client.run("sh", &["-ec", &self.setup.prepare_client])?;
        for server in &self.setup.server {
            let host = Host::new("server")?;
            let lan = if server.behind { &self.behind } else { &self.cluster.lan };
            lan.attach(&host, "eth0", server.nth)?;
            systemctl::install(&host)?;
            host.run("sh", &["-ec", &server.prepare])?;
            systemctl::run(&host, "start web")?;
        }
        Ok(())
    }

    pub(super) fn directors(&self) -> &[Node] {
        &self.cluster.nodes()[..self.setup.directors.unwrap_or(2)]
    }

    /// A director's file, or nothing if it does not exist.
    pub(super) fn read(&self, director: usize, path: &str) -> String {
        fs::read_to_string(self.directors()[director].host.file(path)).unwrap_or_default()
    }

    pub(super) fn write(&self, director: usize, path: &str, text: &str) {
        fs::write(self.directors()[director].host.file(path), text).expect("a director's file");
    }

    pub(super) fn systemctl(&self, director: usize, words: &str) -> Result<String> {
        systemctl::run(&self.directors()[director].host, words)
    }

    /// Stops a daemon, and runs the unit's `ExecStopPost`.
    pub(super) fn stop_unit(&mut self, director: usize) -> Result<()> {
        self.cluster.stop(director)?;
        self.cluster.cli(director, &["close"]).map(drop)
    }

    /// The master of the first VIP.
    pub(super) fn first_master(&self) -> usize {
        let master = self.setup.masters.values().next();
        self.directors().iter().position(|node| Some(&node.name) == master).expect("a master")
    }

    pub(super) fn start_first_keepalived(&self) -> Result<()> {
        self.systemctl(self.first_master(), "enable --now keepalived")?;
        self.wait_for_service()
    }

    pub(super) fn start_every_keepalived(&self) -> Result<()> {
        for director in 0..self.directors().len() {
            self.systemctl(director, "enable --now keepalived")?;
        }
        self.wait_for_masters()
    }

    /// Waits until each VIP is on its master alone, and the client is served.
    pub(super) fn wait_for_masters(&self) -> Result<()> {
        self.cluster.eventually("the masters", || self.misplaced_vips(), Vec::is_empty)?;
        self.wait_for_service()
    }

    /// Each VIP that its master lacks or another director has, with that director.
    pub(super) fn misplaced_vips(&self) -> Vec<(IpAddr, &str)> {
        let mut misplaced = Vec::new();
        for node in self.directors() {
            let bound = node.host.ip("-brief address").expect("the addresses");
            for (vip, master) in &self.setup.masters {
                if bound.contains(&format!(" {vip}/")) != (*master == node.name) {
                    misplaced.push((*vip, node.name.as_str()));
                }
            }
        }
        misplaced
    }

    /// Waits for several replies in a row, because real servers take turns.
    pub(super) fn wait_for_service(&self) -> Result<()> {
        let targets = self.targets().repeat(4);
        self.cluster
            .wait_for("replies", |this| client::is_served(&this.client, &targets).then_some(()))
    }

    fn targets(&self) -> Vec<IpAddr> {
        self.setup.targets.clone().unwrap_or_else(|| self.setup.masters.keys().copied().collect())
    }

    pub(super) fn under_requests(
        &mut self,
        work: impl FnOnce(&mut Self) -> Result<()>,
    ) -> Result<Rounds> {
        let (host, targets) = (self.cluster.client.clone(), self.targets());
        client::during(&host, &targets, || work(self))
    }

    /// Observes the VIPs on the client's network.
    pub(super) fn observe(&self) -> Result<Observer> {
        let mut vips: Vec<_> = self.setup.masters.keys().copied().collect();
        vips.retain(|vip| !vip.to_string().starts_with("10.9.0."));
        // A probe of a macvlan waits for a kernel worker, and each probe slows the virtual machine.
        let delay = Duration::from_millis(if vm::inside() { 1280 } else { 640 });
        let observer = self.cluster.lan.observe_delayed(&self.observer_host, &vips, delay)?;
        observer.wait_for_all(SOON)?;
        Ok(observer)
    }

    /// Runs `leasehold migrate` on ds1, with these space-separated arguments.
    pub(super) fn migrate(&self, words: &str) -> Result<String> {
        self.cluster.cli(0, &["migrate"].into_iter().chain(words.split(' ')).collect::<Vec<_>>())
    }

    pub(super) fn begin_rehearsal(&self) -> Result<String> {
        let file =
            |(index, node): (usize, &Node)| format!("{}={}", node.name, imported_path(index));
        self.migrate(&self.directors().iter().enumerate().map(file).collect::<Vec<_>>().join(" "))
    }

    /// Begins a rehearsal, allows its scripts, and waits until it passes.
    pub(super) fn rehearse(&self) -> Result<()> {
        self.begin_rehearsal()?;
        if self.report()["scripts"].get(0).is_some() {
            self.migrate("allow-scripts")?;
        }
        self.wait_until_passing().map(drop)
    }

    /// The output of `migrate status --json`, whatever its exit status.
    pub(super) fn report(&self) -> Value {
        let json = self.shell(0, "leasehold migrate status --json || true").expect("a shell");
        serde_json::from_str(&json).unwrap_or_default()
    }

    /// Runs commands as an operator types them, in a director's `/run`.
    pub(super) fn shell(&self, director: usize, commands: &str) -> Result<String> {
        let node = &self.directors()[director];
        let script = format!(
            "cd /run; PATH=/etc/lab:$PATH; leasehold() {{ '{}' --data-dir '{}' \"$@\"; }}\n{commands}",
            find_binary()?.display(),
            node.data_dir.display()
        );
        node.host.run("sh", &["-ec", &script])
    }

    pub(super) fn wait_for_report(&self, is_right: impl Fn(&Value) -> bool) -> Result<Value> {
        self.cluster.eventually("the rehearsal's report", || self.report(), is_right)
    }

    pub(super) fn wait_until_passing(&self) -> Result<Value> {
        self.wait_for_report(|report| report["passes"] == true)
    }

    /// The lines that a script of `data/migration/host` prints on the directors.
    pub(super) fn state(&self, script: &str) -> Vec<String> {
        let of = |node: &Node| {
            let text = node.host.run(&format!("/etc/lab/{script}"), &[]).expect("the script");
            text.lines().map(|line| format!("{}: {line}", node.name)).collect::<Vec<_>>()
        };
        self.directors().iter().flat_map(of).collect()
    }

    /// The lines in which a script's [`state`](Self::state) differs from `before`.
    pub(super) fn changes(&self, script: &str, before: &[String]) -> Vec<String> {
        let now = self.state(script);
        let gone = before.iter().filter(|line| !now.contains(line)).map(|line| format!("-{line}"));
        let new = now.iter().filter(|line| !before.contains(line)).map(|line| format!("+{line}"));
        gone.chain(new).collect()
    }

    /// The arguments of the notify scripts that Leasehold has run, for each director that ran any.
    pub(super) fn notified(&self) -> Vec<Vec<String>> {
        let logs =
            (0..self.directors().len()).map(|nth| self.read(nth, "/run/notified-by-leasehold"));
        logs.filter(|log| !log.is_empty())
            .map(|log| log.lines().map(str::to_owned).collect())
            .collect()
    }

    /// Whether keepalived is both active and enabled on every director, or else neither on any.
    pub(super) fn is_keepalived(&self, on: bool) -> bool {
        (0..self.directors().len()).all(|director| {
            ["is-active keepalived", "is-enabled keepalived"]
                .iter()
                .all(|words| self.systemctl(director, words).is_ok() == on)
        })
    }

    pub(super) fn assert_files_unchanged(&self) {
        for director in 0..self.directors().len() {
            let conf = for_director(&self.setup.conf, director);
            assert_eq!(self.read(director, KEEPALIVED_CONF), conf);
            assert_eq!(self.read(0, &imported_path(director)), conf);
        }
    }
}

impl Drop for KeepalivedHosts {
    fn drop(&mut self) {
        if std::thread::panicking() {
            for (index, node) in self.directors().iter().enumerate() {
                eprintln!(
                    "keepalived on {}:\n{}",
                    node.name,
                    self.read(index, "/run/keepalived.log")
                );
            }
        }
    }
}

/// Where ds1 has a director's keepalived.conf.
fn imported_path(director: usize) -> String {
    if director == 0 { KEEPALIVED_CONF.to_owned() } else { format!("/run/ds{}.conf", director + 1) }
}
