//! A second cluster on spare hosts, made from production's data: a test cluster, or a recovery drill.
//! It is set up out of reach of all other hosts, and then connected.

use std::net::{IpAddr, Ipv4Addr};
use std::path::PathBuf;

use leasehold_lab::cluster::{SOON, instance};
use leasehold_lab::peers::web::Web;
use leasehold_lab::{Host, LabError, Process, Program, Scratch, Traffic, until};

use super::remedies::answering_prompt;
use super::snapshot;
use crate::nemesis::World;

type Done = Result<(), LabError>;

/// The only VIP of the test cluster.
const COPY_VIP: IpAddr = IpAddr::V4(Ipv4Addr::new(192, 168, 1, 110));

/// The number of the first spare host in the clients' network.
const FIRST_HOST: u16 = 21;

#[derive(Debug)]
pub(super) struct SecondCluster {
    daemons: Vec<Process>,
    servers: Vec<Web>,
    directory: Scratch,
}

impl SecondCluster {
    /// Copies every member, and gives the copies other addresses and another VIP.
    pub(super) fn copy(world: &mut World) -> Result<SecondCluster, LabError> {
        let mut this = SecondCluster::on_empty_hosts(world)?;
        let members = 0..world.site.members;
        let addresses: Vec<String> = members
            .clone()
            .map(|nth| format!("{}={}", world.name(nth), listen(nth, world)))
            .collect();
        let mut recover = vec!["recover", "--address"];
        recover.extend(addresses.iter().map(String::as_str));
        for member in members.clone() {
            snapshot(member, &this.data_dir(member), world)?;
            this.cli(member, &recover, "", world)?;
            this.servers.push(Web::start(&world.spares[member].0)?);
        }
        // The last copy may have entries that the others lack. They would fork if they began without it.
        for member in members.clone().rev() {
            this.start(member, world)?;
            until("a copy to start", SOON, || this.cli(member, &["status"], "", world).ok())?;
        }
        this.eventually(&["apply", "-"], &instance("staging", 99, &[COPY_VIP]), world)?;
        // A copy that lags would still claim production's VIPs.
        for member in members {
            until("each copy to have the new VIP", SOON, || {
                let document = this.cli(member, &["export", "--local"], "", world).ok()?;
                document.contains("staging").then_some(())
            })?;
        }
        this.eventually(&["wait", "--timeout", "5s"], "", world)?;
        Ok(this)
    }

    /// Recovers from a backup of `director`, and adds members until there are as many as in production.
    pub(super) fn drill(director: usize, world: &mut World) -> Result<SecondCluster, LabError> {
        let mut this = SecondCluster::on_empty_hosts(world)?;
        snapshot(director, &this.data_dir(0), world)?;
        world.wait_for_a_change()?;
        let first = listen(0, world);
        let recover = this.arguments(0, &["recover", "--listen", &first], world);
        let argv: Vec<&str> = recover.iter().map(String::as_str).collect();
        answering_prompt(&world.spares[0].0, &argv)?;
        this.start(0, world)?;
        for nth in 1..world.site.members {
            let token = this.eventually(&["token", "create"], "", world)?;
            let (name, own) = (format!("drill{nth}"), listen(nth, world));
            let join = ["join", "--name", &name, "--listen", &own, "--token", token.trim(), &first];
            this.cli(nth, &join, "", world)?;
            this.start(nth, world)?;
        }
        until("the drill's members to be up, and to hold a VIP", SOON, || {
            let status = this.cli(0, &["status", "--json"], "", world).ok()?;
            let status: serde_json::Value = serde_json::from_str(&status).ok()?;
            let is_up = |node: &serde_json::Value| node["state"] == "up" && node["voter"] == true;
            let is_held =
                status["instances"].as_array()?.iter().any(|all| all["holder"].is_string());
            (is_held && status["nodes"].as_array()?.iter().all(is_up)).then_some(())
        })?;
        Ok(this)
    }

    fn on_empty_hosts(world: &mut World) -> Result<SecondCluster, LabError> {
        let lan = &world.cluster.lan;
        for number in (FIRST_HOST..).take(world.site.members).skip(world.spares.len()) {
            let host = Host::new(&format!("spare{number}"))?;
            let port = lan.attach(&host, "eth0", number)?;
            // The first instance needs this interface.
            host.ip("link add eth1 up type veth peer name unused")?;
            host.ip("link set unused up")?;
            host.mount_pins()?;
            world.spares.push((host, port));
        }
        disconnect(world)?;
        Ok(SecondCluster { daemons: Vec::new(), servers: Vec::new(), directory: Scratch::new()? })
    }

    /// The VIPs that this cluster must serve beside production.
    pub(super) fn web_vips(&self) -> &'static [IpAddr] {
        if self.servers.is_empty() { &[] } else { &[COPY_VIP] }
    }

    /// Lets the spare hosts reach the members and the observer. Returns their MAC addresses.
    pub(super) fn connect(world: &World) -> Result<Vec<String>, LabError> {
        let members = world.cluster.nodes().iter().map(|node| &node.host);
        let others: Vec<&Host> = members.chain([&world.cluster.client]).collect();
        world.cluster.lan.uncut(&hosts(world), &others, Traffic::All)?;
        world.cluster.lan.uncut(&others, &hosts(world), Traffic::All)?;
        Ok(world.spares.iter().map(|(_, port)| port.mac.to_string()).collect())
    }

    /// Switches the spare hosts off, and empties them.
    pub(super) fn remove(self, world: &World) -> Done {
        disconnect(world)?;
        for daemon in &self.daemons {
            if let Some(status) = daemon.ended() {
                let (host, log) =
                    (daemon.host().label(), daemon.output().pop().unwrap_or_default());
                return Err(LabError::Argument(format!("{host} ended with {status}: {log}")));
            }
            daemon.kill_tree()?;
            daemon.host().ip("addr flush dynamic")?;
            daemon.host().run(
                "sh",
                &["-c", "nft flush ruleset && rm -rf /run/leasehold /run/bpf/leasehold"],
            )?;
        }
        world.cluster.lan.heal_all()
    }

    fn data_dir(&self, nth: usize) -> PathBuf {
        self.directory.join(nth.to_string())
    }

    /// The program and the arguments of a command on a spare host.
    fn arguments(&self, nth: usize, words: &[&str], world: &World) -> Vec<String> {
        let paths = [&world.binary, &self.data_dir(nth)].map(|path| path.display().to_string());
        let all = [&[paths[0].as_str(), "--data-dir", &paths[1]][..], words].concat();
        all.into_iter().map(str::to_owned).collect()
    }

    fn cli(
        &self,
        nth: usize,
        words: &[&str],
        input: &str,
        world: &World,
    ) -> Result<String, LabError> {
        let arguments = self.arguments(nth, words, world);
        let arguments: Vec<&str> = arguments.iter().map(String::as_str).collect();
        world.spares[nth].0.feed(arguments[0], &arguments[1..], input)
    }

    /// Repeats a command on the first host, whose cluster may not have a leader yet.
    fn eventually(&self, words: &[&str], input: &str, world: &World) -> Result<String, LabError> {
        let run = || self.cli(0, words, input, world);
        until("a command to succeed", SOON, || run().ok()).or_else(|_| run())
    }

    fn start(&mut self, nth: usize, world: &World) -> Done {
        let host = &world.spares[nth].0;
        let arguments = self.arguments(nth, &["run"], world);
        let program = Program::new(host.label(), &arguments[0]).args(&arguments[1..]);
        let log = world.logs.join(format!("{}.log", host.label()));
        self.daemons.push(program.log_to(log).start(host)?);
        Ok(())
    }
}

fn hosts(world: &World) -> Vec<&Host> {
    world.spares.iter().map(|(host, _)| host).collect()
}

fn listen(nth: usize, world: &World) -> String {
    format!("{}:7400", world.spares[nth].1.v4.unwrap_or(Ipv4Addr::UNSPECIFIED))
}

/// Leaves the spare hosts only each other to talk to.
fn disconnect(world: &World) -> Done {
    let (lan, hosts) = (&world.cluster.lan, hosts(world));
    hosts.iter().try_for_each(|host| lan.isolate(host))?;
    lan.uncut(&hosts, &hosts, Traffic::All)
}
