//! A cluster that is set up as one page says.

pub mod firewall;
mod patroni;
mod programs;

use std::net::{IpAddr, Ipv4Addr};
use std::path::PathBuf;

use leasehold_lab::cluster::{Cluster, Plan, SOON};
use leasehold_lab::{Host, Lan, Observer, Result, Returns, find_binary, site, vm};

use crate::{Folder, emulator, examples, root};

pub use patroni::Patroni;

pub const VIP: IpAddr = IpAddr::V4(Ipv4Addr::new(192, 168, 1, 100));

const NOTIFY_SCRIPT: &str = "/etc/vip-notify.sh";
/// The file on each host that gets what a page's notify script logs.
pub const SYSLOG: &str = "/run/syslog";

pub struct Recipe {
    observer: Option<Observer>,
    /// The network at `eth1`, if the page has one.
    second_lan: Option<Lan>,
    pub cluster: Cluster,
    pub folder: Folder,
    page: String,
    instance: &'static str,
}

impl Recipe {
    /// Starts a cluster for a test, and applies the page's file.
    pub fn start(name: &str, instance: &'static str) -> Result<Self> {
        let mut recipe = Self::unconfigured(name, instance, site::profile())?;
        recipe.configure(&recipe.blocks("toml")[0])?;
        Ok(recipe)
    }

    /// Applies `file`, and begins to observe the VIP.
    pub fn configure(&mut self, file: &str) -> Result<()> {
        self.cluster.apply("toml", file)?;
        let Cluster { lan, client, .. } = &self.cluster;
        let observer =
            if vm::inside() { emulator::observe(client, VIP) } else { lan.observe(client, &[VIP]) };
        self.observer = Some(observer?);
        Ok(())
    }

    /// Starts the page's hosts and networks, and a cluster without VIPs.
    pub fn unconfigured(name: &str, instance: &'static str, profile: &'static str) -> Result<Self> {
        let page = format!("recipes/{name}.md");
        let text = std::fs::read_to_string(root().join("docs").join(&page)).expect("the page");
        // The lab forms the cluster that `leasehold setup` would form.
        assert!(text.contains("leasehold setup"), "{page}");
        let witness = text.contains("[cluster.witnesses]") || text.contains("--witness");
        let file = examples(&page, "toml").into_iter().next().unwrap_or_default();
        let cluster = Cluster::start(&Plan {
            directors: 3 - usize::from(witness),
            witness,
            cluster_file: true,
            logs_grants: true,
            env: crate::systemctl::ENV,
            profile,
            ..Plan::new(find_binary()?)
        })?;
        for (node, last) in cluster.nodes().iter().zip(181..) {
            node.host.add_address("eth0", &format!("192.168.1.{last}/24"))?;
            if file.contains(NOTIFY_SCRIPT) {
                // The hosts have no syslog.
                let logger = format!("\nlogger() {{ echo \"$1\" >> {SYSLOG}; }}\n");
                let script = examples(&page, "sh")[0].replacen('\n', &logger, 1);
                node.host.feed("install", &["-m", "755", "/dev/stdin", NOTIFY_SCRIPT], &script)?;
                node.host.run("install", &["-m", "666", "/dev/null", SYSLOG])?;
            }
        }
        let subnet = ["10.9.0.", "203.0.113."].into_iter().find(|prefix| file.contains(prefix));
        let second_lan =
            subnet.map(|prefix| Lan::new("second", &format!("{prefix}0/24"), None)).transpose()?;
        if let Some(lan) = &second_lan {
            for (node, nth) in cluster.nodes()[..2].iter().zip(181..) {
                lan.attach(&node.host, "eth1", nth)?;
                node.host.sysctl("net.ipv4.ip_forward", "1")?;
            }
        }
        Ok(Self { observer: None, second_lan, cluster, folder: Folder::writable(), page, instance })
    }

    pub fn host(&self, member: usize) -> &Host {
        &self.cluster.nodes()[member].host
    }

    /// Runs commands of the page in `folder`. Each `leasehold` gets `options` as well.
    pub fn run(&self, host: &Host, options: &str, commands: &str) -> Result<String> {
        let (folder, binary) = (self.folder.display(), find_binary()?);
        host.run(
            "sh",
            &[
                "-ec",
                &format!(
                    "cd {folder}; leasehold() {{ {} \"$@\" {options}; }}\n{commands}",
                    binary.display()
                ),
            ],
        )
    }

    /// Takes a director off all networks, without a word to its peers.
    pub fn power_off(&self, director: usize) -> Result<()> {
        self.cluster.daemon(director)?.kill_tree()?;
        self.host(director).ip("link set group default down").map(drop)
    }

    pub fn blocks(&self, language: &str) -> Vec<String> {
        examples(&self.page, language)
    }

    pub fn write(&self, name: &str, text: &str) -> PathBuf {
        std::fs::write(self.folder.join(name), text).expect("a file");
        self.folder.join(name)
    }

    /// Runs the page's last command on the client.
    pub fn request(&self) -> Result<String> {
        self.request_within(2)
    }

    pub fn request_within(&self, seconds: u32) -> Result<String> {
        // Debian's own `psql` is a slow wrapper.
        let line = format!(
            "PATH=/usr/lib/postgresql/15/bin:$PATH {}",
            self.blocks("sh").pop().expect("a command")
        );
        self.cluster.client.run("timeout", &[&seconds.to_string(), "sh", "-c", &line])
    }

    /// Waits until a director other than `old` answers for the VIP, and returns it.
    pub fn wait_for_holder(&self, old: Option<usize>) -> Result<usize> {
        let holder = self.cluster.wait_for("a new holder", |this| {
            this.holder(self.instance).filter(|new| Some(*new) != old)
        })?;
        if let Some(observer) = &self.observer {
            observer.wait_for(VIP, Some(self.cluster.nodes()[holder].port.mac), SOON)?;
        }
        Ok(holder)
    }

    /// Like `wait_for_holder`, and then waits for a reply that contains `expected`.
    pub fn wait_for_service(&self, old: Option<usize>, expected: &str) -> Result<usize> {
        let holder = self.wait_for_holder(old)?;
        self.cluster.wait_for("a reply", |_| {
            self.request().ok().filter(|reply| reply.contains(expected))
        })?;
        Ok(holder)
    }

    pub fn wait_for_verdict(&self, verdict: &str) -> Result<String> {
        self.cluster.wait_for(verdict, |this| {
            this.cli(2, &["status"]).ok().filter(|text| text.contains(&format!("{verdict}: ")))
        })
    }

    pub fn assert_one_answerer(self) -> Result<()> {
        let seen = self.observer.expect("made by `start`").stop()?;
        assert_eq!(
            seen.duplicates(VIP, Returns::Granted(&self.cluster.grants(self.instance)?)),
            []
        );
        Ok(())
    }
}
