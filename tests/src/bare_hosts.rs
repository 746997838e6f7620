//! Hosts with a real sshd and no Leasehold, and a desk from which an operator logs in to them.

use std::fmt::Write;
use std::fs;
use std::path::{Path, PathBuf};
use std::time::Duration;

use leasehold_lab::{Host, Lan, Mac, Process, Program, Result, Scratch};

use crate::{root, systemctl};

/// The timeout for a command, which may copy a test build to each host.
const TIMEOUT: Duration = Duration::from_secs(600);

/// The last bytes of the addresses, as in the manual.
const NAMES: [(&str, u16); 4] = [("ds1", 181), ("ds2", 182), ("ds3", 183), ("web1", 184)];

/// The home of root on the desk, so that ssh does not read this machine's.
const HOME: &str = "/var/lib/operator";

pub struct BareHosts {
    pub lan: Lan,
    pub desk: Host,
    /// Each host's sshd.
    servers: Vec<Process>,
    /// Has the keys, and the desk's `leasehold`. Commands on the desk run here.
    pub folder: Scratch,
}

#[derive(Debug)]
pub struct Outcome {
    pub succeeded: bool,
    /// Both outputs.
    pub text: String,
}

impl BareHosts {
    /// `names` are separated by spaces. The desk has `binary`.
    pub fn start(names: &str, binary: &Path) -> Result<Self> {
        let (lan, desk) = (Lan::new("office", "192.168.1.0/24", None)?, Host::new("desk")?);
        lan.attach(&desk, "eth0", 50)?;
        let mut site = Self { lan, desk, servers: Vec::new(), folder: Scratch::new()? };
        std::os::unix::fs::symlink(binary, site.folder.join("leasehold")).expect("a link");
        site.run("for key in key host-key; do ssh-keygen -q -t ed25519 -N '' -f $key; done");
        site.give_ssh_settings(&site.desk)?;
        for name in names.split(' ') {
            let host = Host::new(name)?;
            let (_, nth) = NAMES.iter().find(|(known, _)| *known == name).expect("a known name");
            site.lan.attach(&host, "eth0", *nth)?;
            host.mount_pins()?;
            systemctl::install(&host)?;
            let boot = Program::new(name, "unshare").args(["--mount", "--uts", "sh"]);
            let boot = boot.arg(root().join("tests/data/setup/boot")).arg(name);
            site.servers.push(boot.arg(site.folder.join(".")).start(&host)?);
        }
        for server in &site.servers {
            server.wait_for_line("Server listening on 0.0.0.0", TIMEOUT)?;
        }
        Ok(site)
    }

    /// Lets root on `host` log in to all hosts, by their names.
    pub fn give_ssh_settings(&self, host: &Host) -> Result<()> {
        let host_key = fs::read_to_string(self.folder.join("host-key.pub")).expect("the key");
        let mut settings = format!("IdentityFile {}\n", self.folder.join("key").display());
        // The defaults cost the tests half of their time.
        settings += "KexAlgorithms curve25519-sha256\nCiphers aes128-gcm@openssh.com\n";
        for (name, nth) in NAMES {
            let _ = writeln!(settings, "Host {name}\n HostName 192.168.1.{nth}");
        }
        let script = format!(
            "sed -i '/^root:/s|:/root:|:{HOME}:|' /etc/passwd; mkdir -p -m 700 {HOME}/.ssh
             echo \"$0\" >{HOME}/.ssh/config; echo \"192.168.1.* $1\" >{HOME}/.ssh/known_hosts"
        );
        host.run("sh", &["-ec", &script, &settings, &host_key]).map(drop)
    }

    pub fn host(&self, name: &str) -> &Host {
        let mut hosts = self.servers.iter().map(Process::host);
        hosts.find(|host| host.label() == name).expect("a host of this name")
    }

    pub fn mac(&self, name: &str) -> Result<Mac> {
        Ok(self.lan.port(self.host(name))?.mac)
    }

    /// Starts shell commands on the desk.
    pub fn spawn(&self, commands: &str) -> Result<Process> {
        let folder: PathBuf = self.folder.join(".");
        let path = format!("{}:/usr/sbin:/usr/bin:/sbin:/bin", folder.display());
        let shell = Program::new("desk", "sh").args(["-ec", commands]);
        shell.env("PATH", path).env("TMPDIR", "/run").directory(folder).start(&self.desk)
    }

    pub fn attempt(&self, commands: &str) -> Outcome {
        // The output is complete only in a file.
        let process = self.spawn(&format!("exec >/run/output 2>&1; {commands}")).expect("a shell");
        let succeeded = process.wait(TIMEOUT).expect("the commands end").success();
        let text = fs::read_to_string(self.desk.file("/run/output")).expect("the output");
        Outcome { succeeded, text }
    }

    /// Runs shell commands on the desk, which must succeed.
    #[track_caller]
    pub fn run(&self, commands: &str) -> String {
        let Outcome { succeeded, text } = self.attempt(commands);
        assert!(succeeded, "{commands}\n{text}");
        text
    }

    /// Runs shell commands as root on a host, which must succeed.
    #[track_caller]
    pub fn on(&self, name: &str, commands: &str) -> String {
        fs::write(self.folder.join("commands"), commands).expect("a file");
        self.run(&format!("ssh -T {name} 'cd /run; sh -e' <commands"))
    }
}

impl Drop for BareHosts {
    /// A failed test shows what the daemons have logged.
    fn drop(&mut self) {
        for host in self.servers.iter().map(Process::host).filter(|_| std::thread::panicking()) {
            let logs = host.run("sh", &["-c", "tail -n 30 /run/leasehold*.log || true"]);
            eprintln!("--- {}\n{}", host.label(), logs.unwrap_or_default());
        }
    }
}
