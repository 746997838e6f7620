//! Hosts on which keepalived serves a set-up. They have Leasehold, but no cluster yet.

use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use leasehold_lab::cluster::SOON;
use leasehold_lab::peers::nginx::Nginx;
use leasehold_lab::{Host, Lan, Observer, Result, vm};
use leasehold_tests::eventually;
use serde_json::Value;

use super::client::{self, Rounds};
use super::machine::{Machine, copy_scripts};
use super::setup::{Setup, for_director};

pub(super) const CLUSTER_FILE: &str = "/etc/leasehold/cluster.toml";
pub(super) const KEEPALIVED_CONF: &str = "/etc/keepalived/keepalived.conf";

pub(super) struct KeepalivedHosts {
    pub setup: Setup,
    pub directors: Vec<Machine>,
    pub witness: Option<Machine>,
    servers: Vec<Nginx>,
    client: Host,
    observer_host: Host,
    lan: Arc<Lan>,
    behind: Arc<Lan>,
}

impl KeepalivedHosts {
    pub(super) fn start(setup: Setup) -> Result<Self> {
        let subnet = setup.subnet.as_deref().unwrap_or("192.168.1.0/24");
        let lan = Arc::new(Lan::new("service", subnet, Some("fd00:1::/64"))?);
        let behind = Arc::new(Lan::new("behind", "10.9.0.0/24", None)?);
        let interface = setup.interface.as_deref().unwrap_or("eth0");
        let director = |nth| {
            Machine::start(&format!("ds{nth}"), &[(&lan, interface, nth), (&behind, "eth1", nth)])
        };
        let witness = || Machine::start("web1", &[(&lan, "eth0", 4)]);
        let mut site = Self {
            directors: (1..=setup.directors.unwrap_or(2)).map(director).collect::<Result<_>>()?,
            witness: setup.witness.unwrap_or(true).then(witness).transpose()?,
            servers: Vec::new(),
            client: Host::new("client")?,
            observer_host: Host::new("observer")?,
            setup,
            lan,
            behind,
        };
        site.prepare_directors()?;
        site.prepare_client_and_servers()?;
        if site.setup.conf.contains("nopreempt") {
            site.start_first_keepalived()?;
        }
        site.start_every_keepalived()?;
        Ok(site)
    }

    fn prepare_directors(&self) -> Result<()> {
        for (index, director) in self.directors.iter().enumerate() {
            director.run(&for_director(&self.setup.prepare, index))?;
            director.write(KEEPALIVED_CONF, &for_director(&self.setup.conf, index));
            if self.setup.server.is_empty() && !self.setup.scripts_run_service {
                director.run("systemctl start nginx")?;
            }
        }
        for other in self.directors[1..].iter().chain(&self.witness) {
            self.shell(0, &format!("echo {} {} >>/etc/hosts", self.address(other), other.name()))?;
        }
        Ok(())
    }

    fn prepare_client_and_servers(&mut self) -> Result<()> {
        self.lan.attach(&self.observer_host, "eth0", 51)?;
        self.lan.attach(&self.client, "eth0", 50)?;
        // This link only receives the replies of real servers behind a tunnel.
        self.behind.attach(&self.client, "eth1", 50)?;
        self.client.ip("route flush dev eth1")?;
        self.client.run("sh", &["-ec", &self.setup.prepare_client])?;
        for server in &self.setup.server {
            let host = Host::new("server")?;
            let lan = if server.behind { &self.behind } else { &self.lan };
            lan.attach(&host, "eth0", server.nth)?;
            copy_scripts(&host.file("/etc/lab"));
            host.run("sh", &["-ec", &server.prepare])?;
            self.servers.push(Nginx::start(&host)?);
        }
        Ok(())
    }

    fn address(&self, machine: &Machine) -> IpAddr {
        self.lan.port(machine.network()).expect("a port").v4.expect("an address").into()
    }

    /// Runs shell commands on a director.
    pub(super) fn shell(&self, director: usize, commands: &str) -> Result<String> {
        self.directors[director].run(commands)
    }

    /// The master of the first VIP.
    pub(super) fn first_master(&self) -> usize {
        let master = self.setup.masters.values().next().expect("a VIP");
        self.directors.iter().position(|director| director.name() == master).expect("a master")
    }

    pub(super) fn start_first_keepalived(&self) -> Result<()> {
        self.shell(self.first_master(), "systemctl enable --now keepalived")?;
        self.wait_for_service();
        Ok(())
    }

    /// Waits until each VIP is on its master alone, and the client is served.
    pub(super) fn start_every_keepalived(&self) -> Result<()> {
        for director in &self.directors {
            director.run("systemctl enable --now keepalived")?;
        }
        eventually("the masters", || self.misplaced_vips(), Vec::is_empty);
        self.wait_for_service();
        Ok(())
    }

    /// Each VIP that its master lacks or another director has, with that director.
    pub(super) fn misplaced_vips(&self) -> Vec<(IpAddr, &str)> {
        let mut misplaced = Vec::new();
        for director in &self.directors {
            let bound = director.network().ip("-brief address").expect("the addresses");
            for (vip, master) in &self.setup.masters {
                if bound.contains(&format!(" {vip}/")) != (master == director.name()) {
                    misplaced.push((*vip, director.name()));
                }
            }
        }
        misplaced
    }

    /// Waits for several replies in a row, because real servers take turns.
    #[track_caller]
    pub(super) fn wait_for_service(&self) {
        let targets = self.targets().repeat(4);
        eventually("replies", || client::is_served(&self.client, &targets), |served| *served);
    }

    fn targets(&self) -> Vec<IpAddr> {
        self.setup.targets.clone().unwrap_or_else(|| self.setup.masters.keys().copied().collect())
    }

    pub(super) fn under_requests(&self, work: impl FnOnce() -> Result<()>) -> Result<Rounds> {
        client::during(&self.client, &self.targets(), work)
    }

    /// Observes the VIPs on the client's network.
    pub(super) fn observe(&self) -> Result<Observer> {
        let mut vips: Vec<_> = self.setup.masters.keys().copied().collect();
        vips.retain(|vip| !vip.to_string().starts_with("10.9.0."));
        // A probe of a macvlan waits for a kernel worker, and each probe slows the virtual machine.
        let delay = Duration::from_millis(if vm::inside() { 1280 } else { 640 });
        let observer = self.lan.observe_delayed(&self.observer_host, &vips, delay)?;
        observer.wait_for_all(SOON)?;
        Ok(observer)
    }

    /// Runs `leasehold setup --from-keepalived` on ds1, which begins the rehearsal.
    pub(super) fn set_up(&self) -> Result<String> {
        let names = Vec::from_iter(self.directors.iter().map(Machine::name)).join(" ");
        let witness = if self.witness.is_some() { "--witness web1" } else { "" };
        // With VIPs on both networks, `setup` asks which of them the members use.
        let is_router = self.setup.conf.contains("10.9.0.100");
        let network = if is_router { "--network 192.168.1.0/24" } else { "" };
        self.shell(
            0,
            &format!("leasehold setup {names} {witness} {network} --from-keepalived --yes"),
        )
    }

    /// Starts a cluster without ssh, from a file that has the members and then `more`. ds1 gets a
    /// copy of each keepalived.conf, named after its director.
    pub(super) fn start_cluster_by_hand(&self, more: &str) -> Result<()> {
        let profile = if vm::inside() { "profile = \"wan\"\n" } else { "" };
        let mut file = format!("[cluster]\n{profile}");
        for (table, members) in
            [("directors", &self.directors[..]), ("witnesses", self.witness.as_slice())]
        {
            for member in members {
                file += &format!("{table}.{} = \"{}\"\n", member.name(), self.address(member));
            }
        }
        file += more;
        let secret = self.shell(0, "mkdir -p /etc/leasehold; leasehold secret create >/dev/null 2>&1; cat /etc/leasehold/secret")?;
        let start = |member: &Machine, folder: &str, secret: &str, unit: &str| {
            member.write(&format!("{folder}/cluster.toml"), &file);
            member.write(&format!("{folder}/secret"), secret);
            member.run(&format!("chmod 600 {folder}/*; systemctl enable --now {unit}"))
        };
        for director in &self.directors {
            start(director, "/etc/leasehold", &secret, "leasehold")?;
            self.directors[0].write("/run/copy", &director.read(KEEPALIVED_CONF));
            self.shell(0, &format!("mv /run/copy {}.conf", director.name()))?;
        }
        if let Some(witness) = &self.witness {
            let secret = self.shell(0, "leasehold secret witness")?;
            start(witness, "/etc/leasehold/shop", &secret, "leasehold-witness@shop")?;
        }
        let members = self.directors.len() + self.witness.iter().len();
        let voters = || {
            let status = self.json(0, "leasehold status");
            let nodes = status["nodes"].as_array().into_iter().flatten();
            nodes.filter(|node| node["voter"] == true && node["state"] == "up").count()
        };
        eventually("all members", voters, |voters| *voters == members);
        Ok(())
    }

    /// Runs `leasehold migrate` on ds1, with these arguments.
    pub(super) fn migrate(&self, arguments: &str) -> Result<String> {
        self.shell(0, &format!("leasehold migrate {arguments}"))
    }

    /// Imports the copies that [`Self::start_cluster_by_hand`] has made.
    pub(super) fn import_copies(&self) -> Result<String> {
        let files = self.directors.iter().map(|director| format!("{0}={0}.conf", director.name()));
        self.migrate(&Vec::from_iter(files).join(" "))
    }

    /// Makes a cluster, begins a rehearsal, allows its scripts, and waits until it passes.
    pub(super) fn rehearse(&self) -> Result<()> {
        if vm::inside() {
            self.start_cluster_by_hand("")?;
            self.import_copies()?;
        } else {
            self.set_up()?;
        }
        if self.json(0, "leasehold migrate status")["scripts"].get(0).is_some() {
            self.migrate("allow-scripts")?;
        }
        self.wait_until_passing();
        Ok(())
    }

    /// A command's output with `--json`, whatever its exit status.
    pub(super) fn json(&self, director: usize, command: &str) -> Value {
        let text = self.shell(director, &format!("{command} --json 2>/dev/null || true"));
        serde_json::from_str(&text.expect("a shell")).unwrap_or_default()
    }

    #[track_caller]
    pub(super) fn wait_for_report(&self, is_right: impl Fn(&Value) -> bool) {
        eventually("the report", || self.json(0, "leasehold migrate status"), is_right);
    }

    #[track_caller]
    pub(super) fn wait_until_passing(&self) {
        self.wait_for_report(|report| report["passes"] == true);
    }

    /// The lines that a script of `data/migration/host` prints on the directors.
    pub(super) fn state(&self, script: &str) -> Vec<String> {
        let of = |director: &Machine| {
            let text = director.run(&format!("/etc/lab/{script}")).expect("the script");
            Vec::from_iter(text.lines().map(|line| format!("{}: {line}", director.name())))
        };
        self.directors.iter().flat_map(of).collect()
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
        let logs = self.directors.iter().map(|host| host.read("/run/notified-by-leasehold"));
        logs.filter(|log| !log.is_empty())
            .map(|log| log.lines().map(str::to_owned).collect())
            .collect()
    }

    /// Whether keepalived is both active and enabled on every director, or else neither on any.
    pub(super) fn is_keepalived(&self, on: bool) -> bool {
        self.directors.iter().all(|director| {
            ["is-active", "is-enabled"]
                .iter()
                .all(|verb| director.run(&format!("systemctl {verb} keepalived")).is_ok() == on)
        })
    }

    #[track_caller]
    pub(super) fn wait_for_keepalived(&self, on: bool) {
        eventually("keepalived's unit", || self.is_keepalived(on), |is_right| *is_right);
    }
}
