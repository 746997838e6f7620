//! Measures how long a client that waits for its reply takes to work again after a fault.
//!
//! Each director runs PostgreSQL and HAProxy. A client works again when it has its reply, or has had
//! an error and then the reply to a new request.

use std::net::{IpAddr, Ipv4Addr};
use std::path::Path;
use std::time::Duration;

use leasehold_lab::cluster::{Cluster, Fault, Pair, Plan, Router, SOON, instance};
use leasehold_lab::peers::firewall::FirewalledClient;
use leasehold_lab::{Host, LabError, Process, Program, Result, nanos, now_ns, until};

use super::{spread, wait_out};

pub const HEAD: &str = "| fault | system | psql | HTTP | psql, firewall | HTTP, firewall |\n\
    | --- | --- | --- | --- | --- | --- |";

const INSTANCE: &str = "VI_1";
const VIP: IpAddr = IpAddr::V4(Ipv4Addr::new(192, 168, 1, 100));
const NOBODY: u32 = 65534;

/// The fault comes this long after the requests, whose replies take `REPLY_S` seconds.
const FAULT_AFTER: Duration = Duration::from_secs(2);
const REPLY_S: u32 = 12;

/// A client hangs if it has neither a reply nor an error this long after the fault.
const HANGS_AFTER: Duration = Duration::from_secs(15);

/// Each fault's name, and whether the holder starts again a second later.
const FAULTS: [(Fault, &str, bool); 5] = [
    (Fault::Move, "move", false),
    (Fault::Terminate, "stop", false),
    (Fault::KillDaemon, "crash", false),
    (Fault::Terminate, "quick return", true),
    (Fault::PowerLoss, "power loss", false),
];

/// For each column, the milliseconds since the fault. `None` if the client hangs.
type Times = [Option<f64>; 4];

/// Reports a row for each fault and system. Returns true if no client of Leasehold hung.
///
/// # Errors
/// If a cluster or a server does not start, or a fault does not move the VIP.
pub fn run(binary: &Path, runs: usize, mut report: impl FnMut(String)) -> Result<bool> {
    let mut is_good = true;
    for (fault, name, returns) in FAULTS {
        for (system, binary) in [("Leasehold", Some(binary)), ("keepalived", None)] {
            let once = |_| measure(binary.map_or_else(keepalived, leasehold)?, fault, returns);
            let all: Vec<Times> = (0..runs).map(once).collect::<Result<_>>()?;
            is_good &= binary.is_none() || !all.as_flattened().contains(&None);
            let cells = [0, 1, 2, 3].map(|column| {
                let ended = Vec::from_iter(all.iter().filter_map(|times| times[column]));
                match runs - ended.len() {
                    0 => format!("{} ms", spread(&ended)),
                    hung => format!("hangs in {hung} of {runs}"),
                }
            });
            report(format!("| {name} | {system} | {} |", cells.join(" | ")));
        }
    }
    Ok(is_good)
}

fn leasehold(binary: &Path) -> Result<Cluster> {
    let plan = Plan { directors: 2, witness: true, ..Plan::as_shipped(binary.to_owned()) };
    let cluster = Cluster::start(&plan)?;
    let priorities = "director.ds1.priority = 150\ndirector.ds2.priority = 100\n";
    cluster.apply("toml", &(instance(INSTANCE, 51, &[VIP]) + priorities))?;
    cluster.settled_on(INSTANCE, 0)?;
    Ok(cluster)
}

fn keepalived() -> Result<Cluster> {
    let routers = vec![Router { name: INSTANCE.to_owned(), vrid: 51, vip: VIP }];
    Cluster::pair(Pair { version: 2, advert_int: 1.0, routers, logs: None })
}

fn measure(mut cluster: Cluster, fault: Fault, returns: bool) -> Result<Times> {
    let _servers = [serve(&cluster.nodes()[0].host)?, serve(&cluster.nodes()[1].host)?];
    let firewalled = FirewalledClient::attach(&cluster.lan)?;
    let [first, second] = [0, 1].map(|index| cluster.nodes()[index].port.mac);
    let observer = cluster.lan.observe(&cluster.client, &[VIP])?;
    observer.wait_for(VIP, Some(first), SOON)?;
    let clients = [ask(&cluster.client)?, ask(&firewalled.host)?];
    wait_out(FAULT_AFTER)?;
    if let Some(client) = clients.as_flattened().iter().find(|client| !client.output().is_empty()) {
        return Err(LabError::Argument(format!("a client is not waiting: {:?}", client.output())));
    }
    let fault_at = now_ns();
    std::thread::scope(|scope| {
        let times = scope.spawn(|| watch(clients.as_flattened(), fault_at));
        fault.inject(&cluster, INSTANCE, 0)?;
        observer.wait_for(VIP, Some(second), SOON)?;
        if returns {
            cluster.daemon(0)?.wait(SOON)?;
            wait_out(Duration::from_secs(1))?;
            cluster.mark_down(0);
            cluster.launch_again(0)?;
            observer.wait_for(VIP, Some(first), SOON)?;
        }
        times.join().expect("the clients' watcher does not panic")
    })
}

fn watch(clients: &[Process], fault_at: u64) -> Result<Times> {
    let mut times = Times::default();
    until("the clients", HANGS_AFTER + SOON, || {
        let elapsed = now_ns() - fault_at;
        for (time, client) in times.iter_mut().zip(clients) {
            if client.ended().is_some_and(|status| status.success()) {
                time.get_or_insert(elapsed as f64 / 1e6);
            }
        }
        (!times.contains(&None) || elapsed > nanos(HANGS_AFTER)).then_some(times)
    })
}

fn shell(label: &str, script: &str) -> Program {
    let path = "/usr/lib/postgresql/15/bin:/usr/sbin:/usr/bin:/bin";
    Program::new(label, "/bin/sh").args(["-ec", script]).env("PATH", path).directory("/")
}

fn serve(host: &Host) -> Result<[Process; 2]> {
    host.run("install", &["-d", "-o", &NOBODY.to_string(), "/var/lib/database"])?;
    let database = "initdb --no-sync --username=bench
        echo 'host all all all trust' >$PGDATA/pg_hba.conf
        exec postgres -h '*' -k '' -c dynamic_shared_memory_type=mmap";
    let database = shell("postgres", database).env("PGDATA", "/var/lib/database");
    let database = database.user(NOBODY).start(host)?;
    let config = format!(
        "defaults\n mode http\n timeout connect 1m\n timeout client 1m\n timeout server 1m\n\
         listen front\n bind :80\n server web 127.0.0.1:8080\n\
         listen web\n bind :8080\n timeout tarpit {REPLY_S}s\n\
         http-request tarpit deny_status 200 if {{ path /slow }}\n http-request return\n"
    );
    host.feed("tee", &["/run/haproxy.cfg"], &config)?;
    let proxy = shell("haproxy", "exec haproxy -n 100 -f /run/haproxy.cfg").start(host)?;
    database.wait_for_line("ready to accept connections", SOON)?;
    Ok([database, proxy])
}

/// Starts a `psql` and an HTTP client. Both print nothing until their first request has ended.
fn ask(host: &Host) -> Result<[Process; 2]> {
    let start = |command: String, slow: &str, quick: &str| {
        let script = format!("{command}{slow} || until {command}{quick}; do sleep 0.05; done");
        shell("client", &script).start(host)
    };
    let sleep = format!("'select pg_sleep({REPLY_S})'");
    Ok([
        start(format!("psql -X postgresql://bench@{VIP}/postgres -c "), &sleep, "'select 1'")?,
        start(format!("curl -fsS --noproxy '*' http://{VIP}/"), "slow", "")?,
    ])
}
