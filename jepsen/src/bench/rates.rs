//! Requests a second through a director and through a rival, with a new connection for each request.
//!
//! Both balance to the same nginx, and are measured in turns. With nftables the rival is HAProxy in
//! TCP mode, and with IPVS it is keepalived.

use std::net::Ipv4Addr;
use std::time::Duration;

use leasehold_lab::cluster::{Cluster, instance};
use leasehold_lab::peers::keepalived::Keepalived;
use leasehold_lab::site::{LATER, Mode, NatSite, RealServer, ask, plan};
use leasehold_lab::vm::has_module;
use leasehold_lab::{Host, LabError, Process, Result, until};

use super::{spread, wait_out};

const VIP: Ipv4Addr = Ipv4Addr::new(192, 168, 1, 100);
/// The rival's host number on the network, and its address.
const RIVAL: (u16, &str) = (60, "192.168.1.60");
const REAL_SERVER: (u16, &str) = (21, "192.168.1.21");
const FIRST_PORT: usize = 1000;
const ROUNDS: usize = 5;

pub const HEAD: &str = "| balancer | virtual servers | requests/s: min / median / max | rival | its requests/s |\n\
    | --- | --- | --- | --- | --- |";

/// Measures the last of `servers` virtual servers. They use IPVS if the kernel has it, and otherwise
/// nftables. Returns a row of the table.
///
/// # Errors
/// If a program is missing, or a request fails.
pub fn run(servers: usize) -> Result<String> {
    let cluster = Cluster::start(&plan(NatSite::SUBNET, "eth0")?)?;
    let real =
        RealServer::start(&cluster.lan, "rs1", REAL_SERVER.0, &VIP.to_string(), Mode::Direct)?;
    let rival = Host::new("rival")?;
    cluster.lan.attach(&rival, "eth0", RIVAL.0)?;
    let has_ipvs = has_module("ip_vs");
    // Direct routing can't change the port, so there the last virtual server has nginx's port.
    let ports =
        (FIRST_PORT..).take(servers.max(1) - usize::from(has_ipvs)).chain(has_ipvs.then_some(80));
    let ports: Vec<usize> = ports.collect();
    let server = |port: &usize| {
        let (method, real_port) =
            if has_ipvs { ("lb_kind = \"DR\"", *port) } else { ("source_nat = true", 80) };
        format!(
            "[[virtual_server]]\naddress = \"{VIP}:{port}\"\nlb_algo = \"rr\"\n{method}\n\
             real_server = [{{ address = \"{}:{real_port}\" }}]\n",
            REAL_SERVER.1
        )
    };
    for node in cluster.nodes() {
        node.host.sysctl("net.ipv4.ip_forward", "1")?;
    }
    let services: String = ports.iter().map(server).collect();
    cluster.apply("toml", &(instance("VI_1", 51, &[VIP.into()]) + &services))?;
    let holder = &cluster.nodes()[cluster.wait_for_holder("VI_1")?].host;
    let _keepalived = has_ipvs.then(|| start_keepalived(&rival, &real.host)).transpose()?;
    let _haproxy = (!has_ipvs).then(|| start_haproxy(&rival)).transpose()?;
    let targets = [format!("{VIP}:{}", ports[ports.len() - 1]), RIVAL.1.to_owned()];
    for target in &targets {
        until("a reply from nginx", LATER, || ask(&cluster.client, target))?;
    }
    // The standbys try the services once, which takes CPU time.
    wait_out(Duration::from_secs(3))?;
    let mut rates = [Vec::new(), Vec::new()];
    for _ in 0..ROUNDS {
        for (target, rates) in targets.iter().zip(&mut rates) {
            if !has_ipvs {
                holder.run("conntrack", &["--flush"])?;
            }
            rates.push(rate(&cluster.client, target)?);
        }
    }
    let (balancer, rival) = if has_ipvs {
        ("IPVS, direct routing", "keepalived")
    } else {
        ("nftables, source NAT", "HAProxy")
    };
    let [own, theirs] = rates.map(|rates| spread(&rates));
    Ok(format!("| {balancer} | {servers} | {own} | {rival} | {theirs} |"))
}

fn start_keepalived(host: &Host, real_server: &Host) -> Result<Keepalived> {
    // The real server must accept packets for the rival's address. It already hides such addresses.
    real_server.ip(&format!("address add {}/32 dev lo", RIVAL.1))?;
    let config = format!(
        "virtual_server {} 80 {{\n lb_algo rr\n lb_kind DR\n protocol TCP\n real_server {} 80 {{\n }}\n}}\n",
        RIVAL.1, REAL_SERVER.1
    );
    // It drops ARP requests from its own address, so the rival is told its MAC address.
    let link = real_server.ip("-brief link show dev eth1")?;
    let mac = link.split_whitespace().nth(2).unwrap_or_default();
    host.ip(&format!("neighbour replace {} lladdr {mac} dev eth0", REAL_SERVER.1))?;
    Keepalived::check(host, &config)
}

fn start_haproxy(host: &Host) -> Result<Process> {
    let config = format!(
        "global\n maxconn 200\ndefaults\n mode tcp\n timeout connect 2s\n timeout client 9s\n \
         timeout server 9s\nlisten web\n bind :80\n server rs1 {}:80\n",
        REAL_SERVER.1
    );
    super::start_haproxy(host, &config)
}

/// The requests a second of wrk's 16 connections over 2 s.
fn rate(client: &Host, target: &str) -> Result<f64> {
    let url = format!("http://{target}/");
    let output = client.run("wrk", &["-t1", "-c16", "-d2s", "-H", "Connection: close", &url])?;
    let rate =
        output.lines().find_map(|line| line.strip_prefix("Requests/sec:")?.trim().parse().ok());
    let has_failures = output.contains("Non-2xx") || output.contains("Socket errors");
    let rate = if has_failures { None } else { rate };
    rate.ok_or(LabError::Argument(format!("requests failed:\n{output}")))
}
