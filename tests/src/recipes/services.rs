//! Starts the service of each recipe on booted hosts, with the page's files and commands.

use leasehold_lab::Result;

use super::hosts::start_web_server;
use super::{Page, RecipeHosts, VIP};

impl RecipeHosts {
    /// HAProxy on both directors, and the web server behind them.
    pub fn start_haproxy(&self) {
        start_web_server(self.host(2));
        let page = Page::recipe("haproxy");
        for director in self.pair() {
            director.install_spare("haproxy");
            for path in ["/etc/haproxy/haproxy.cfg", "/etc/vip-notify.sh"] {
                director.write(path, page.file(path));
            }
            director.run(page.commands("systemctl restart"));
        }
    }

    pub fn start_dnsmasq(&self) {
        let path = "/etc/dnsmasq.d/leasehold.conf";
        for director in self.pair() {
            director.install_spare("dnsmasq");
            director.write(path, self.page.file(path));
            director.run(self.page.commands("systemctl restart"));
        }
    }

    /// The firewall and conntrackd on both directors, and a web server outside.
    pub fn start_gateway(&mut self) -> Result<()> {
        self.add_web_server("outside", 10)?;
        self.site.run(&format!("ip route add default via {VIP}"));
        let conntrackd = "/etc/conntrackd/conntrackd.conf";
        for director in self.pair() {
            director.install_spare("conntrackd");
            for path in [
                "/etc/sysctl.d/90-forward.conf",
                "/etc/nftables.conf",
                conntrackd,
                "/etc/systemd/system/conntrackd.service.d/retry.conf",
            ] {
                director.write(path, self.page.file(path));
            }
        }
        let swapped =
            self.page.file(conntrackd).replacen(".182", ".181", 1).replacen(".181", ".182", 1);
        self.host(1).write(conntrackd, &swapped);
        for director in self.pair() {
            director.run(self.page.commands("systemctl restart"));
        }
        Ok(())
    }

    /// The directors forward, and two web servers have their gateway.
    pub fn start_nat_servers(&mut self) -> Result<()> {
        let path = "/etc/sysctl.d/90-forward.conf";
        for director in self.pair() {
            director.write(path, self.page.commands("ip_forward"));
            director.run(self.page.commands("sysctl -p"));
        }
        let command = format!("{} --persist", self.page.commands("leasehold realserver up"));
        let deb = self.site.packages.deb();
        for (name, nth) in [("web1", 1), ("web2", 2)] {
            let server = self.add_web_server(name, nth)?;
            server.install(&deb);
            server.run(&command);
        }
        Ok(())
    }

    /// Starts keepalived on each of `directors`. The others get the priority 100 in place of 101.
    pub fn start_keepalived(&self, directors: usize, conf: &str) {
        for director in 0..directors {
            let priority = if director == 0 { "priority 101" } else { "priority 100" };
            let host = self.host(director);
            host.write("/etc/keepalived/keepalived.conf", &conf.replace("priority 101", priority));
            host.run("systemctl enable --now keepalived");
        }
    }

    /// Follows the page of the keepalived pair, from `setup` to the switch.
    pub fn replace_keepalived(&self) {
        self.set_up();
        self.host(0).run(self.page.commands("migrate allow-scripts"));
        self.host(0).wait_for("leasehold migrate status");
        self.host(0).run(self.page.commands("migrate switch"));
    }
}
