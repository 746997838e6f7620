//! Starts the programs of a page without systemd, with the page's files.

use leasehold_lab::peers::nginx::Nginx;
use leasehold_lab::{Host, Process, Program, Result};

use super::Recipe;

impl Recipe {
    /// The proxies, and the web server behind them. Waits until both proxies listen, because the VIP
    /// would leave a director whose proxy is slower to start.
    pub fn haproxy(&self) -> Result<(Vec<Process>, Nginx)> {
        let web = Nginx::start(self.host(2))?;
        let file = self.write("haproxy.cfg", self.page.file("/etc/haproxy/haproxy.cfg"));
        let program = Program::new("haproxy", "haproxy").args(["-n", "100", "-f"]).arg(file);
        let proxies = vec![program.start(self.host(0))?, program.start(self.host(1))?];
        for proxy in &proxies {
            self.cluster.wait_for("HAProxy to listen", |_| {
                proxy.host().run("curl", &["-sSf", "http://127.0.0.1:8404/ready"]).ok()
            })?;
        }
        Ok((proxies, web))
    }

    /// The real servers of LVS. The second is called web2.
    pub fn web_servers(&self) -> Result<Vec<Nginx>> {
        let hosts = match self.second_lan {
            Some(_) => [self.add_host("web1", 1)?, self.add_host("web2", 2)?],
            None => [self.host(2).clone(), self.add_host("web2", 184)?],
        };
        let start = |host: &Host| {
            self.run(host, &format!("--state-dir $PWD/{}", host.label()), &self.blocks("sh")[0])?;
            Nginx::start(host)
        };
        hosts.iter().map(start).collect()
    }

    fn add_host(&self, name: &str, nth: u16) -> Result<Host> {
        let host = Host::new(name)?;
        self.second_lan.as_ref().unwrap_or(&self.cluster.lan).attach(&host, "eth0", nth)?;
        Ok(host)
    }
}
