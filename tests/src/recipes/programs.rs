//! Starts the programs of each page, with the page's files.

use leasehold_lab::cluster::SOON;
use leasehold_lab::peers::nginx::Nginx;
use leasehold_lab::{Host, Process, Program, Result};

use super::{Recipe, VIP};
use crate::examples;

impl Recipe {
    pub fn start_on(&self, directors: usize, program: &Program) -> Result<Vec<Process>> {
        (0..directors).map(|director| program.start(self.host(director))).collect()
    }

    /// The proxies, and the web server behind them. Waits until both proxies listen, because the VIP
    /// would leave a director whose proxy is slower to start.
    pub fn haproxy(&self) -> Result<(Vec<Process>, Nginx)> {
        let web = Nginx::start(self.host(2))?;
        let file = self.write("haproxy.cfg", &examples("recipes/haproxy.md", "text")[0]);
        let program = Program::new("haproxy", "haproxy").args(["-n", "100", "-f"]).arg(file);
        let proxies = self.start_on(2, &program)?;
        for proxy in &proxies {
            self.cluster.wait_for("HAProxy to listen", |_| {
                proxy.host().run("curl", &["-sSf", "http://127.0.0.1:8404/ready"]).ok()
            })?;
        }
        Ok((proxies, web))
    }

    pub fn dnsmasq(&self) -> Result<Vec<Process>> {
        let file = self.write("dnsmasq.conf", &self.blocks("text")[0]);
        self.start_on(
            2,
            &Program::new("dnsmasq", "dnsmasq")
                .args(["--no-daemon", "--no-resolv", "-C"])
                .arg(file),
        )
    }

    /// OpenSSL's test server stands in for the API server.
    pub fn api_server(&self) -> Result<Program> {
        self.run(
            self.host(0),
            "",
            "openssl req -x509 -nodes -subj /CN=lab -out api-client.crt -keyout api-client.key",
        )?;
        let arguments =
            "s_server -www -accept 6443 -cert api-client.crt -key api-client.key".split(' ');
        Ok(Program::new("api", "openssl").args(arguments).directory(&*self.folder))
    }

    /// HAProxy stands in for the API servers, for clients that are connected while the VIP moves.
    /// OpenSSL's server would wait for such a client for ever, and answer no other.
    pub fn concurrent_api_servers(&self) -> Result<Vec<Process>> {
        self.run(self.host(0), "", "openssl req -x509 -nodes -subj /CN=lab -keyout - >api.pem")?;
        let text = "frontend api\n mode http\n timeout client 5s\n bind :6443 ssl crt api.pem\n \
                    http-request return status 200\n";
        let program = Program::new("api", "haproxy").args(["-n", "100", "-f"]);
        self.start_on(3, &program.arg(self.write("api.cfg", text)).directory(&*self.folder))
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

    /// conntrackd on both directors, and the web server outside.
    pub fn gateway(&self) -> Result<(Vec<Process>, Nginx)> {
        let files = self.blocks("text");
        let start = |director| {
            let host = self.host(director);
            host.feed("nft", &["-f", "-"], &files[0])?;
            // Otherwise the kernel may pick up a connection without conntrackd.
            host.sysctl("net.netfilter.nf_conntrack_tcp_loose", "0")?;
            let mut text =
                files[1].replace("/run/", &format!("{}/{director}-", self.folder.display()));
            if director == 1 {
                text = text.replacen(".182", ".181", 1).replacen(".181", ".182", 1);
            }
            let file = self.write(&format!("conntrackd-{director}.conf"), &text);
            let daemon = Program::new("conntrackd", "stdbuf")
                .args(["-oL", "conntrackd", "-C"])
                .arg(file)
                .start(host)?;
            daemon.wait_for_line("starting in console mode", SOON)?;
            Ok(daemon)
        };
        self.cluster.client.ip(&format!("route add default via {VIP}"))?;
        Ok((
            (0..2).map(start).collect::<Result<_>>()?,
            Nginx::start(&self.add_host("outside", 10)?)?,
        ))
    }

    fn add_host(&self, name: &str, nth: u16) -> Result<Host> {
        let host = Host::new(name)?;
        self.second_lan.as_ref().unwrap_or(&self.cluster.lan).attach(&host, "eth0", nth)?;
        Ok(host)
    }
}
