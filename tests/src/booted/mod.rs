//! Hosts that boot a real Debian with systemd, sshd and sudo, at native speed. They share this
//! machine's kernel, and have no Leasehold until a test installs it.

mod cgroup;
mod disk;
mod host;
mod packages;

use std::net::IpAddr;
use std::sync::Arc;

use leasehold_lab::{Host, Lan, Observer, Process, Result};

pub use host::{BootedHost, Outcome};
pub use packages::Packages;

/// The last bytes of the addresses, as in the manual.
const NAMES: [(&str, u16); 5] =
    [("ds1", 181), ("ds2", 182), ("ds3", 183), ("web1", 184), ("ds4", 185)];

/// Hosts on 192.168.1.0/24, and a desk from which an operator logs in to them by their names.
///
/// Each host has the users root, admin, who may use sudo, and careful, whose sudo wants the password
/// `open sesame`. Each of them can log in everywhere.
pub struct BootedHosts {
    /// Has the binary under test in its `PATH`, and the deb as `leasehold.deb` in root's home.
    pub desk: BootedHost,
    pub hosts: Vec<BootedHost>,
    pub lan: Arc<Lan>,
    pub packages: Packages,
    observer_host: Host,
}

impl BootedHosts {
    /// Boots the desk and the hosts, whose `names` are separated by spaces.
    pub fn start(names: &str) -> Result<Self> {
        let number = |name| NAMES.iter().find(|(known, _)| *known == name).expect("a known name");
        let site = Self::prepare(&Vec::from_iter(names.split(' ').map(|name| *number(name))))?;
        site.boot()?;
        Ok(site)
    }

    /// Makes the desk, and hosts with these names and last bytes of their addresses. All are off.
    pub fn prepare(hosts: &[(&str, u16)]) -> Result<Self> {
        let lan = Arc::new(Lan::new("office", "192.168.1.0/24", None)?);
        let observer_host = Host::new("observer")?;
        lan.attach(&observer_host, "eth0", 51)?;
        let attached = |name: &str, nth: u16| {
            let mut host = BootedHost::new(name)?;
            host.attach(&lan, "eth0", nth)?;
            Ok(host)
        };
        let site = Self {
            desk: attached("desk", 50)?,
            hosts: hosts.iter().map(|(name, nth)| attached(name, *nth)).collect::<Result<_>>()?,
            packages: Packages::under_test()?,
            lan,
            observer_host,
        };
        site.desk.copy(&site.packages.binary(), "/usr/local/bin/leasehold");
        site.desk.copy(&site.packages.deb(), "/root/leasehold.deb");
        for host in site.all() {
            for other in site.all().filter(|other| other.name() != host.name()) {
                let address = site.lan.port(other.network())?.v4.expect("an address");
                host.append("/etc/hosts", &format!("{address} {}\n", other.name()));
            }
        }
        Ok(site)
    }

    /// Boots all that are off, at the same time.
    pub fn boot(&self) -> Result<()> {
        self.all().filter(|host| !host.is_on()).try_for_each(BootedHost::power_on)?;
        self.all().try_for_each(BootedHost::wait_for_boot)
    }

    pub fn all(&self) -> impl Iterator<Item = &BootedHost> {
        self.hosts.iter().chain([&self.desk])
    }

    #[track_caller]
    pub fn host(&self, name: &str) -> &BootedHost {
        self.all().find(|host| host.name() == name).expect("a host of this name")
    }

    /// Installs the deb under test on the hosts, whose `names` are separated by spaces.
    #[track_caller]
    pub fn install(&self, names: &str) {
        for name in names.split(' ') {
            self.host(name).install(&self.packages.deb());
        }
    }

    /// Observes the VIPs from a host of its own.
    pub fn observe(&self, vips: &[IpAddr]) -> Result<Observer> {
        self.lan.observe(&self.observer_host, vips)
    }

    /// Runs shell commands on the desk, which must succeed.
    #[track_caller]
    pub fn run(&self, commands: &str) -> String {
        self.desk.run(commands)
    }

    pub fn attempt(&self, commands: &str) -> Outcome {
        self.desk.attempt(commands)
    }

    pub fn spawn(&self, commands: &str) -> Result<Process> {
        self.desk.spawn(commands)
    }

    /// Runs shell commands on a host, without ssh. They must succeed.
    #[track_caller]
    pub fn on(&self, name: &str, commands: &str) -> String {
        self.host(name).run(commands)
    }
}
