//! Clusters that are set up as one page says.
//!
//! [`RecipeHosts`] follows a page as it is printed. [`Recipe`] has no systemd, for the virtual machine
//! and for the firewalls that are tested there too.

pub mod firewall;
mod hosts;
pub mod kubernetes;
mod page;
mod patroni;
mod programs;
mod services;

use std::net::{IpAddr, Ipv4Addr};
use std::path::PathBuf;

use leasehold_lab::cluster::{Cluster, Plan, SOON};
use leasehold_lab::{Host, Lan, Observer, Result, Returns, find_binary, site, vm};

use crate::{Folder, emulator};

pub use hosts::RecipeHosts;
pub use page::Page;

pub const VIP: IpAddr = IpAddr::V4(Ipv4Addr::new(192, 168, 1, 100));

const NOTIFY_SCRIPT: &str = "/etc/vip-notify.sh";

pub struct Recipe {
    observer: Option<Observer>,
    /// The network at `eth1`, if the page has one.
    second_lan: Option<Lan>,
    pub cluster: Cluster,
    pub folder: Folder,
    page: Page,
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
        let page = Page::recipe(name);
        let file = page.blocks("toml").remove(0);
        // The lab forms the cluster that `leasehold setup` would form.
        let cluster = Cluster::start(&Plan {
            directors: 2,
            witness: true,
            cluster_file: true,
            logs_grants: true,
            profile,
            ..Plan::new(find_binary()?)
        })?;
        for (node, last) in cluster.nodes().iter().zip(181..) {
            node.host.add_address("eth0", &format!("192.168.1.{last}/24"))?;
            if file.contains(NOTIFY_SCRIPT) {
                let script = page.file(NOTIFY_SCRIPT);
                node.host.feed("install", &["-m", "755", "/dev/stdin", NOTIFY_SCRIPT], script)?;
            }
        }
        let second_lan = file.contains("10.9.0.").then(|| Lan::new("second", "10.9.0.0/24", None));
        let second_lan = second_lan.transpose()?;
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
        self.page.blocks(language)
    }

    pub fn write(&self, name: &str, text: &str) -> PathBuf {
        std::fs::write(self.folder.join(name), text).expect("a file");
        self.folder.join(name)
    }

    /// Runs the page's last command on the client.
    pub fn request(&self) -> Result<String> {
        self.cluster.client.run("timeout", &["2", "sh", "-c", &self.page.request()])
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

    pub fn assert_one_answerer(self) -> Result<()> {
        let seen = self.observer.expect("made by `start`").stop()?;
        assert_eq!(
            seen.duplicates(VIP, Returns::Granted(&self.cluster.grants(self.instance)?)),
            []
        );
        Ok(())
    }
}
