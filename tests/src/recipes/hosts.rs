//! Booted hosts on which an operator follows a recipe. The desk is the client.

use std::sync::Arc;
use std::time::Duration;

use leasehold_lab::cluster::SOON;
use leasehold_lab::{Lan, Observer, Result, Returns};

use super::{Page, VIP};
use crate::booted::{BootedHost, BootedHosts};
use crate::eventually;

/// Services that fail without a network have given up after this time.
const NETWORK_DELAY: Duration = Duration::from_secs(3);

pub struct RecipeHosts {
    observer: Option<Observer>,
    /// The hosts that are no members, such as web servers.
    pub servers: Vec<BootedHost>,
    /// Has ds1, ds2 and the page's third member.
    pub site: BootedHosts,
    pub page: Page,
    /// The network at the directors' `eth1`, if the page has one.
    second_lan: Option<Arc<Lan>>,
}

impl RecipeHosts {
    /// Boots the page's members, which have neither Leasehold nor the page's service.
    pub fn boot(name: &str) -> Result<Self> {
        let recipe = Self::prepare(name)?;
        recipe.site.boot()?;
        Ok(recipe)
    }

    /// Like [`Self::boot`], but the hosts are off.
    pub(super) fn prepare(name: &str) -> Result<Self> {
        let page = Page::recipe(name);
        let third = page.text.lines().find_map(|line| line.strip_suffix(" = \"192.168.1.183\""));
        let mut site =
            BootedHosts::prepare(&[("ds1", 181), ("ds2", 182), (third.unwrap_or("web1"), 183)])?;
        let subnet = ["10.9.0.", "203.0.113."].into_iter().find(|start| page.text.contains(start));
        let second_lan = subnet.map(|start| Lan::new("second", &format!("{start}0/24"), None));
        let second_lan = second_lan.transpose()?.map(Arc::new);
        if let Some(lan) = &second_lan {
            for (director, nth) in site.hosts[..2].iter_mut().zip(181..) {
                director.attach(lan, "eth1", nth)?;
            }
        }
        Ok(Self { observer: None, servers: Vec::new(), site, page, second_lan })
    }

    /// Boots a web server on the second network.
    pub(super) fn add_web_server(&mut self, name: &str, nth: u16) -> Result<&BootedHost> {
        let mut host = BootedHost::new(name)?;
        host.attach(self.second_lan.as_ref().expect("a second network"), "eth0", nth)?;
        host.boot()?;
        start_web_server(&host);
        self.servers.push(host);
        Ok(&self.servers[self.servers.len() - 1])
    }

    pub fn host(&self, member: usize) -> &BootedHost {
        &self.site.hosts[member]
    }

    /// The directors of a page that has two.
    pub fn pair(&self) -> &[BootedHost] {
        &self.site.hosts[..2]
    }

    /// Runs the page's `leasehold setup` on the desk, with the page's cluster file and the deb.
    #[track_caller]
    pub fn set_up(&self) -> String {
        if let Some(file) = self.page.blocks("toml").first() {
            self.site.desk.write("/root/cluster.toml", file);
        }
        let command = self.page.commands("leasehold setup");
        self.site.run(&format!("{command} --package leasehold.deb --yes"))
    }

    /// Makes `file` the cluster's configuration.
    #[track_caller]
    pub fn edit(&self, file: &str) {
        self.host(0).write("/root/edited.toml", file);
        self.host(0).run("EDITOR='cp edited.toml' leasehold edit");
    }

    /// Runs the page's last command on the client.
    pub fn request(&self, timeout_s: u32) -> Option<String> {
        self.site.desk.try_run(&format!("timeout {timeout_s} {}", self.page.request())).ok()
    }

    /// The members that have the VIP.
    pub fn holders(&self) -> Vec<usize> {
        let has_vip = |member: &usize| {
            let addresses = self.host(*member).network().ip("-brief address");
            addresses.is_ok_and(|text| text.contains(&format!(" {VIP}/")))
        };
        (0..self.site.hosts.len()).filter(has_vip).collect()
    }

    /// Waits until one director has the VIP, other than `old`, and returns it.
    #[track_caller]
    pub fn wait_for_holder(&self, old: Option<usize>) -> usize {
        let is_new = |all: &Vec<usize>| matches!(all[..], [one] if Some(one) != old);
        eventually("a new holder", || self.holders(), is_new)[0]
    }

    /// Like `wait_for_holder`, and then waits for a reply that contains `expected`.
    #[track_caller]
    pub fn wait_for_service(&self, old: Option<usize>, expected: &str) -> usize {
        let holder = self.wait_for_holder(old);
        let is_expected = |reply: &Option<String>| reply.iter().any(|it| it.contains(expected));
        eventually("a reply", || self.request(2), is_expected);
        holder
    }

    /// Waits until the status on the third member starts with `verdict`.
    #[track_caller]
    pub fn wait_for_verdict(&self, verdict: &str) {
        self.host(2).wait_for(&format!(
            "leasehold status >status || true; cat status; grep -q '^{verdict}' status"
        ));
    }

    /// Reboots the hosts together. Their switch comes up only after they have started all services.
    pub fn reboot_with_late_network(&self, hosts: &[&BootedHost]) -> Result<()> {
        for host in hosts {
            // So `network-online.target` waits for nothing, as with ifupdown's `allow-hotplug`.
            host.run("systemctl mask systemd-networkd-wait-online");
            host.shut_down()?;
            host.set_carrier(false)?;
        }
        hosts.iter().try_for_each(|host| host.power_on())?;
        // Sleeps as long as the switch takes.
        std::thread::sleep(NETWORK_DELAY);
        for host in hosts {
            host.run("ip link show eth0 | grep NO-CARRIER");
            host.set_carrier(true)?;
        }
        hosts.iter().try_for_each(|host| host.wait_for_boot())
    }

    /// Reboots all but the client with a late network, after which the service must return by itself.
    pub fn assert_survives_late_network(&self, expected: &str) -> Result<()> {
        let all = Vec::from_iter(self.site.hosts.iter().chain(&self.servers));
        self.reboot_with_late_network(&all)?;
        self.wait_for_verdict("OK: .* survives 1 more");
        self.wait_for_service(None, expected);
        Ok(())
    }

    /// Begins to observe the VIP.
    pub fn observe(&mut self) -> Result<()> {
        let observer = self.site.observe(&[VIP])?;
        observer.wait_for_all(SOON)?;
        self.observer = Some(observer);
        Ok(())
    }

    /// The test has moved the VIP back to a former holder `returns` times.
    #[track_caller]
    pub fn assert_one_answerer(&mut self, returns: usize) -> Result<()> {
        let seen = self.observer.take().expect("an observer").stop()?;
        assert_eq!(seen.duplicates(VIP, Returns::AtMost(returns)), []);
        Ok(())
    }
}

/// nginx replies with the host's name, and has an endless, slow download as `/big`.
pub(super) fn start_web_server(host: &BootedHost) {
    host.write("/etc/nginx/conf.d/slow.conf", "limit_rate 64k;\n");
    host.run(
        "cd /var/www/html; hostname >index.html; truncate -s 1G big; systemctl enable --now nginx",
    );
}
