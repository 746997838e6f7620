//! The command that opens a shell on a host: the operator's ssh, or plain `sh` on this host.

use std::collections::BTreeMap;
use std::net::ToSocketAddrs;
use std::path::Path;
use std::process::{Command, Stdio};

use anyhow::{Context, ensure};
use leasehold_daemon::member::own_address;
use leasehold_node_config::cluster_file::{ListedMember, with_port};
use nix::unistd::{User, geteuid};

/// What the operator's ssh configuration says about a destination.
pub(super) struct Settings(BTreeMap<String, String>);

impl Settings {
    pub(super) fn of(destination: &str) -> anyhow::Result<Self> {
        let mut ssh = Command::new("ssh");
        let output = ssh.args(["-T", "-G", "--", destination]).stdin(Stdio::null()).output();
        let output = output.context("cannot run ssh; install OpenSSH's client")?;
        let error = String::from_utf8_lossy(&output.stderr);
        ensure!(output.status.success(), "ssh: {}", error.lines().next().unwrap_or_default());
        let text = String::from_utf8_lossy(&output.stdout);
        let pairs = text.lines().filter_map(|line| line.split_once(' '));
        Ok(Self(pairs.map(|(key, value)| (key.to_owned(), value.to_owned())).collect()))
    }

    fn get(&self, key: &str) -> &str {
        self.0.get(key).map_or("", String::as_str)
    }

    fn has_proxy(&self) -> bool {
        ["proxyjump", "proxycommand"].iter().any(|key| !["", "none"].contains(&self.get(key)))
    }

    /// A host often has no key for logging in to itself. Another port may lead to another machine.
    pub(super) fn is_this_host(&self) -> bool {
        let caller = User::from_uid(geteuid()).ok().flatten();
        caller.is_some_and(|caller| caller.uid.is_root() || caller.name == self.get("user"))
            && !self.has_proxy()
            && self.get("port") == "22"
            && own_address::is_here(&with_port(self.get("hostname")))
    }

    /// ssh writes its errors to `log`, and its questions to the terminal.
    pub(super) fn shell_command(&self, destination: &str, log: &Path) -> Command {
        if self.is_this_host() {
            // Like a remote shell, it has no terminal. So it gets no Ctrl-C, and finishes the step that
            // it has begun. In a mere process group, sudo-rs would stop as it sets the terminal up.
            let mut shell = Command::new("setsid");
            shell.arg("sh").env_remove("SSH_CONNECTION");
            return shell;
        }
        let mut ssh = Command::new("ssh");
        ssh.args(["-T", "-a", "-x", "-o", "ClearAllForwardings=yes", "-E"]).arg(log);
        // The operator's own limits stay. With a proxy, the first would also limit typing its password.
        let lacks_timeout = self.get("connecttimeout") == "none" && !self.has_proxy();
        ssh.args(lacks_timeout.then_some("-oConnectTimeout=10"));
        // Three intervals also limit each step of the login, which somebody may have to approve.
        ssh.args((self.get("serveraliveinterval") == "0").then_some("-oServerAliveInterval=20"));
        ssh.args(self.0.contains_key("remotecommand").then_some("-oRemoteCommand=none"));
        ssh.args(["--", destination, "sh"]);
        ssh
    }
}

/// A member's name if ssh can find that host, since keys and settings are usually kept by name.
/// Otherwise its address.
pub(super) fn destination_of(member: &ListedMember) -> String {
    let is_known = Settings::of(&member.name).is_ok_and(|settings| {
        settings.has_proxy() || with_port(settings.get("hostname")).to_socket_addrs().is_ok()
    });
    let host = member.address.rsplit_once(':').map_or("", |(host, _)| host);
    if is_known { &member.name } else { host.trim_matches(['[', ']']) }.to_owned()
}
