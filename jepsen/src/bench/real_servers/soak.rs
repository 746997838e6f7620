//! Looks for false alarms: the real servers are healthy, but their links lose packets, and the
//! directors are busy.

use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::path::Path;
use std::time::Duration;

use leasehold_lab::cluster::{Cluster, Plan, SOON, instance};
use leasehold_lab::{Host, LabError, Process, Program, Result, until};

use super::seconds;
use crate::history::{Fate, Requests};
use crate::workload::pool::clients::{self, Activity, Client};
use crate::workload::pool::server::Server;
use crate::workload::pool::{Check, address_on};

const HEAD: &str = "| seconds | real servers | frames dropped | broken connections | failed requests \
    | longest wait | alerts | real-server events | VIP moved |\n\
    | --- | --- | --- | --- | --- | --- | --- | --- | --- |";

const INSTANCE: &str = "VI_1";
const VIP: IpAddr = IpAddr::V4(Ipv4Addr::new(192, 168, 1, 100));
const PORT: u16 = 80;
const SERVICE: SocketAddr = SocketAddr::new(VIP, PORT);
const REAL_SERVERS: u8 = 10;
const CONNECTIONS: usize = 60;
const RATE: u32 = 50;

#[derive(clap::Args)]
pub struct Options {
    #[arg(long, default_value_t = 600, value_parser = clap::value_parser!(u64).range(1..=86_400))]
    seconds: u64,
    /// Percent of the frames between directors and real servers that are dropped, in each direction
    #[arg(long, default_value_t = 1, value_parser = clap::value_parser!(u8).range(1..=100))]
    loss: u8,
    /// Number of processes that spin on the directors' processors
    #[arg(long, default_value_t = 1)]
    spinners: u8,
}

/// Reports the table, and then each alert and event. Returns true if no connection broke, no request
/// failed and no alert was sent.
///
/// # Errors
/// If the cluster does not start, a test alert does not arrive, or no frame is dropped.
pub fn run(binary: &Path, options: &Options, mut report: impl FnMut(&str)) -> Result<bool> {
    let cluster = Cluster::start(&Plan::as_shipped(binary.to_owned()))?;
    let directors: Vec<&Host> = cluster.nodes().iter().map(|node| &node.host).collect();
    let receiver = AlertReceiver::start(&cluster)?;
    let servers = balance(&cluster, binary, &receiver)?;
    cluster.cli(0, &["alert", "test"])?;
    until("the test alerts", SOON, || (receiver.alerts().len() >= directors.len()).then_some(()))?;
    let earlier_alerts = receiver.alerts().len();
    let earlier_events = real_server_events(&cluster)?.len();
    let epoch = || cluster.instance(INSTANCE).and_then(|entry| entry["epoch"].as_u64());
    let first_epoch = epoch().unwrap_or(0);
    let open = |activity| Ok(clients::connection(&cluster.client, SERVICE, activity)?.1);
    let activities = Activity::ALL.into_iter().cycle().take(CONNECTIONS);
    let connections: Vec<Client<Fate>> = activities.map(open).collect::<Result<_>>()?;

    let hosts: Vec<&Host> = servers.iter().map(|(host, _)| host).collect();
    cluster.lan.lose(&directors, &hosts, options.loss)?;
    cluster.lan.lose(&hosts, &directors, options.loss)?;
    let spinners = directors.iter().cycle().take(options.spinners.into());
    let _spinners: Vec<_> = spinners.map(|host| spin(host, options)).collect::<Result<_>>()?;
    let span = Duration::from_secs(options.seconds);
    let (broken, requests) = use_service(&cluster.client, connections, span)?;

    let dropped = dropped_frames(&cluster)?;
    let alerts = receiver.alerts().split_off(earlier_alerts);
    let events: Vec<_> = real_server_events(&cluster)?.into_iter().skip(earlier_events).collect();
    report(HEAD);
    report(&format!(
        "| {} | {REAL_SERVERS} | {dropped} | {broken} of {CONNECTIONS} | {} of {} | {} | {} | {} | {} |",
        options.seconds,
        requests.failed,
        requests.count,
        seconds(requests.longest_wait_ns),
        alerts.len(),
        events.len(),
        if epoch() == Some(first_epoch) { "no" } else { "yes" }
    ));
    alerts.iter().chain(&events).for_each(|line| report(line));
    Ok(broken == 0 && requests.failed == 0 && alerts.is_empty())
}

/// Starts the real servers, and waits until the cluster balances between them.
fn balance(
    cluster: &Cluster,
    binary: &Path,
    receiver: &AlertReceiver,
) -> Result<Vec<(Host, Server)>> {
    let mut servers = Vec::new();
    let mut addresses = Vec::new();
    for nth in 0..REAL_SERVERS {
        let host = Host::new(&format!("rs{nth}"))?;
        cluster.lan.attach(&host, "eth0", 20 + u16::from(nth))?;
        let address = address_on(&cluster.lan, &host, VIP)?;
        addresses.push(SocketAddr::new(address, PORT));
        servers.push((host.clone(), Server::start(&host, address, PORT, nth)?));
    }
    cluster.nodes().iter().try_for_each(|node| node.host.sysctl("net.ipv4.ip_forward", "1"))?;
    let check = Check::known_to(binary, &cluster.client)?;
    let config = format!(
        "global.alerts.ntfy = \"http://{}/soak\"\n{}{}",
        receiver.address,
        instance(INSTANCE, 51, &[VIP]),
        check.virtual_server(SERVICE, &addresses, "source_nat = true")
    );
    cluster.apply("toml", &config)?;
    (0..cluster.nodes().len())
        .try_for_each(|nth| cluster.wait_for_real_servers(nth, addresses.len()))?;
    cluster.settled(INSTANCE)?;
    Ok(servers)
}

fn spin(host: &Host, options: &Options) -> Result<Process> {
    let limit = (options.seconds + 60).to_string();
    Program::new("spinner", "timeout").args([&limit, "sh", "-c", "while :; do :; done"]).start(host)
}

/// Returns how many of the open connections broke, and the requests.
fn use_service(
    client: &Host,
    connections: Vec<Client<Fate>>,
    span: Duration,
) -> Result<(usize, Requests)> {
    let requests = clients::requests(client, SERVICE, RATE)?;
    std::thread::sleep(span);
    connections.iter().for_each(Client::end);
    let requests = clients::tally(&requests.finish(), 0);
    let fates = connections.into_iter().map(Client::finish);
    Ok((fates.filter(|fate| *fate != Fate::Lived).count(), requests))
}

fn dropped_frames(cluster: &Cluster) -> Result<u64> {
    let rules = cluster.lan.bridge().run("nft", &["list", "ruleset"])?;
    let counters = rules.split("counter packets ").skip(1);
    let dropped = counters.filter_map(|rest| rest.split(' ').next()?.parse::<u64>().ok()).sum();
    if dropped == 0 {
        return Err(LabError::Argument("no frame was dropped; run for longer".to_owned()));
    }
    Ok(dropped)
}

fn real_server_events(cluster: &Cluster) -> Result<Vec<String>> {
    let is_about_real_server = |line: &&str| {
        let event: serde_json::Value = serde_json::from_str(line).unwrap_or_default();
        event["kind"] == "real_server"
    };
    let text = cluster.cli(0, &["events", "--json"])?;
    Ok(text.lines().filter(is_about_real_server).map(str::to_owned).collect())
}

/// An ntfy server on the client's host, which prints a line for each message.
struct AlertReceiver {
    address: SocketAddr,
    process: Process,
}

impl AlertReceiver {
    const SCRIPT: &str = "import http.server, socketserver
class Handler(http.server.BaseHTTPRequestHandler):
    def do_POST(self):
        body = self.rfile.read(int(self.headers['Content-Length']))
        print('alert:', body, flush=True)
        self.send_response(200)
        self.end_headers()
server = socketserver.TCPServer(('', 8080), Handler)
print('listening', flush=True)
server.serve_forever()";

    fn start(cluster: &Cluster) -> Result<AlertReceiver> {
        let program = Program::new("receiver", "/usr/bin/python3").args(["-c", Self::SCRIPT]);
        let process = program.start(&cluster.client)?;
        process.wait_for_line("listening", SOON)?;
        let address = SocketAddr::new(address_on(&cluster.lan, &cluster.client, VIP)?, 8080);
        Ok(AlertReceiver { address, process })
    }

    fn alerts(&self) -> Vec<String> {
        self.process.output().into_iter().filter(|line| line.starts_with("alert:")).collect()
    }
}
