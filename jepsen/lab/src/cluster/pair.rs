//! Two hosts that run Debian's keepalived instead of Leasehold, with the same network and faults.
//!
//! The setup follows keepalived's manual: two instances that prefer different routers, multicast
//! adverts, and the same pid files at every start. keepalived's systemd service does not restart
//! automatically, so a test that kills keepalived must start it again.

use std::fs;
use std::net::IpAddr;
use std::path::{Path, PathBuf};

use serde_json::{Value, json};

use super::{Cluster, Node, Plan};
use crate::{Host, LabError, Program, Result};

const KEEPALIVED: &str = "/usr/sbin/keepalived";

/// Each pid file's flag and name.
const PID_FILES: [(&str, &str); 3] =
    [("--pid", "main.pid"), ("--vrrp_pid", "vrrp.pid"), ("--checkers_pid", "checkers.pid")];

/// The settings of both routers.
#[derive(Clone, Debug)]
pub struct Pair {
    /// The VRRP version: 2 or 3.
    pub version: u8,
    /// The advert interval in seconds. Version 2 allows only whole seconds.
    pub advert_int: f64,
    pub routers: Vec<Router>,
    /// The directory for the logs, one file per start.
    pub logs: Option<PathBuf>,
}

/// A virtual router. The first virtual router prefers the first host, and the second prefers the
/// second host.
#[derive(Clone, Debug)]
pub struct Router {
    pub name: String,
    pub vrid: u8,
    pub vip: IpAddr,
}

impl Pair {
    /// The text of keepalived.conf for host number `index`.
    fn config(&self, index: usize) -> String {
        let mut text = format!("global_defs {{\n    vrrp_version {}\n}}\n", self.version);
        for (nth, Router { name, vrid, vip }) in self.routers.iter().enumerate() {
            let (state, priority) = if nth == index { ("MASTER", 150) } else { ("BACKUP", 100) };
            text += &format!(
                "vrrp_instance {name} {{\n    state {state}\n    interface eth0\n    \
                 virtual_router_id {vrid}\n    priority {priority}\n    advert_int {}\n    \
                 virtual_ipaddress {{\n        {vip}/24 dev eth0\n    }}\n}}\n",
                self.advert_int
            );
        }
        text
    }

    /// Removes what a router loses with its power: the VIPs, which have no lifetime, and the pid
    /// files. keepalived refuses to start while they name a process, even a zombie.
    #[cfg(feature = "full")]
    pub(super) fn switch_off(&self, node: &Node) -> Result<()> {
        for Router { vip, .. } in &self.routers {
            node.host.ip(&format!("addr flush to {vip}"))?;
        }
        let files = PID_FILES.map(|(_, name)| node.data_dir.join(name));
        files.iter().filter(|file| file.exists()).try_for_each(|file| {
            fs::remove_file(file).map_err(LabError::system(format!("removing {}", file.display())))
        })
    }
}

/// Adds the arguments that keepalived's service uses, with config and pid files in `directory`.
pub(super) fn with_arguments(program: Program, directory: &Path) -> Program {
    let mut program = program.args(["--dont-fork", "--log-console", "--log-detail"]);
    for (flag, name) in [("--use-file", "keepalived.conf")].into_iter().chain(PID_FILES) {
        program = program.arg(flag).arg(directory.join(name));
    }
    program
}

impl Cluster {
    /// Two routers that run keepalived, and a client. Methods that call the product's CLI do not
    /// work on this cluster.
    pub fn pair(pair: Pair) -> Result<Cluster> {
        let mut cluster = Cluster::pair_at_rest(pair)?;
        (0..cluster.nodes.len()).try_for_each(|index| cluster.launch(index, &[]))?;
        Ok(cluster)
    }

    /// Like [`pair`](Self::pair), before keepalived is started.
    pub(crate) fn pair_at_rest(pair: Pair) -> Result<Cluster> {
        if !Path::new(KEEPALIVED).exists() {
            return Err(LabError::Missing {
                program: "keepalived".to_owned(),
                install: "apt-get install keepalived".to_owned(),
            });
        }
        let plan = Plan { logs: pair.logs.clone(), ..Plan::new(KEEPALIVED.into()) };
        let mut cluster = Cluster::without_members(&plan)?;
        for (index, nth) in [(0, 1), (1, 2)] {
            let name = format!("ka{nth}");
            let host = Host::new(&name)?;
            let port = cluster.lan.attach(&host, "eth0", nth)?;
            host.sysctl("net.ipv4.conf.all.promote_secondaries", "1")?;
            let data_dir = cluster.directory.join(&name);
            let file = data_dir.join("keepalived.conf");
            fs::create_dir_all(&data_dir)
                .and_then(|()| fs::write(&file, pair.config(index)))
                .map_err(LabError::system(file.display().to_string()))?;
            let (daemon, disk, wall_clock) = (None, None, None);
            cluster.nodes.push(Node {
                name,
                host,
                port,
                data_dir,
                is_witness: false,
                binary: None,
                daemon,
                starts: 0,
                pins: None,
                disk,
                wall_clock,
            });
        }
        cluster.pair = Some(pair);
        Ok(cluster)
    }

    /// The pair's state in the format of `leasehold status --json`. The holder is the router that
    /// has the VIP bound; if both have, a running router comes first. A router is up if it is
    /// running and has bound its preferred VIP.
    pub fn pair_status(&self) -> Option<Value> {
        let pair = self.pair.as_ref()?;
        let shown = |node: &Node| node.host.ip("-o -4 addr show").unwrap_or_default();
        let bound: Vec<String> = self.nodes.iter().map(shown).collect();
        let has = |index: usize, vip: IpAddr| bound[index].contains(&format!(" {vip}/"));
        let indices = || 0..self.nodes.len();
        let holder = |vip: IpAddr| {
            let running = indices().find(|index| self.is_up(*index) && has(*index, vip));
            running.or_else(|| indices().find(|index| has(*index, vip)))
        };
        let name = |index: usize| self.nodes[index].name.as_str();
        let instances = pair
            .routers
            .iter()
            .map(|router| json!({ "name": router.name, "holder": holder(router.vip).map(name) }));
        let nodes = indices().map(|index| {
            let home = pair.routers.get(index).is_none_or(|router| has(index, router.vip));
            let state = if self.is_up(index) && home { "up" } else { "down" };
            json!({ "name": name(index), "state": state })
        });
        // keepalived has no leader. Report the holder of the first VIP as the leader, so that a
        // fault aimed at the leader hits an active router.
        let leader = pair.routers.first().and_then(|router| holder(router.vip)).map(name);
        Some(json!({
            "cluster": { "leader": leader },
            "instances": instances.collect::<Vec<_>>(),
            "nodes": nodes.collect::<Vec<_>>(),
        }))
    }
}
