//! The forwarding methods of IPVS, as clients see them. Each case has its own keepalived.conf.
#![expect(clippy::print_stdout, reason = "how long it took is for whoever asks to see it")]

use std::collections::BTreeSet;
use std::time::Instant;

use leasehold_lab::cluster::Cluster;
use leasehold_lab::site::{
    LATER, Mode, RealServer, Row, ask, ask_often, plan, rows, table, wait_for_holders_table,
};
use leasehold_lab::vm::with_module;
use leasehold_lab::{Host, LabError, Lan, Result, Signal};

/// A configuration file, and the IPVS table that it should produce.
struct Case {
    file: &'static str,
    instance: &'static str,
    vip: &'static str,
    /// The IPVS table when every real server is up.
    table: Vec<Row>,
    /// The IPVS table when the first real server is down.
    without_first: Vec<Row>,
}

/// Stops a real server's nginx and starts it again, while a client sends requests. Returns the
/// director that holds the VIP afterwards.
fn restart_real_server(case: &Case, cluster: &Cluster, real: &mut RealServer) -> Result<usize> {
    let client = &cluster.client;
    let (mut answered, mut failed) = (0, 0);
    let stopped = Instant::now();
    real.stop();
    cluster.wait_longer_for("the real server to be out", LATER, || {
        let count = if ask(client, case.vip).is_some() { &mut answered } else { &mut failed };
        *count += 1;
        let holder = cluster.holder(case.instance)?;
        table(cluster, holder).is_ok_and(|table| table == case.without_first).then_some(())
    })?;
    let removed = stopped.elapsed();
    let gone = real.host.label().to_owned();
    let answers = answers_of(cluster, client, case.vip, 6)?;
    assert!(!answers.contains(&gone), "{answers:?}");
    let started = Instant::now();
    real.start_again()?;
    let holder = wait_for_holders_table(cluster, case.instance, &case.table)?;
    let returned = started.elapsed();
    println!(
        "{}: nginx of {gone} stopped, {gone} out after {removed:.1?} ({answered} requests \
         answered meanwhile, {failed} failed), all 6 after that answered; nginx started, {gone} \
         back after {returned:.1?}",
        case.file
    );
    Ok(holder)
}

/// Checks that the service survives four events: a real server restarts, the holder is killed, the
/// VIP is moved, and the new holder's daemon is killed.
fn survives(case: &Case, cluster: &mut Cluster, real: &mut [RealServer]) -> Result<()> {
    let client = cluster.client.clone();
    let holder = restart_real_server(case, cluster, &mut real[0])?;

    cluster.daemon(holder)?.kill_tree()?;
    cluster.wait_longer_for("another director to answer", LATER, || {
        ask(&client, case.vip)?;
        cluster.holder(case.instance).filter(|next| *next != holder)
    })?;
    cluster.mark_down(holder);
    let next = wait_for_holders_table(cluster, case.instance, &case.table)?;
    answers_of(cluster, &client, case.vip, 3)?;

    cluster.run(holder)?;
    cluster.wait_for_voters()?;
    assert_eq!(table(cluster, holder)?, [], "what the dead one left is removed");
    cluster.cli(next, &["move", case.instance, "--to", &cluster.nodes()[holder].name.clone()])?;
    let holder = wait_for_holders_table(cluster, case.instance, &case.table)?;
    answers_of(cluster, &client, case.vip, 3)?;

    cluster.daemon(holder)?.kill(Signal::SIGKILL)?;
    cluster.wait_longer_for("the guard to remove the services", LATER, || {
        table(cluster, holder).is_ok_and(|table| table.is_empty()).then_some(())
    })?;
    cluster.wait_longer_for("an answer", LATER, || ask(&client, case.vip)).map(drop)
}

fn start(case: &Case, subnet: &'static str, interface: &'static str) -> Result<Cluster> {
    let cluster = Cluster::start(&plan(subnet, interface)?)?;
    let file = format!("{}/data/balancing/{}", env!("CARGO_MANIFEST_DIR"), case.file);
    let text = std::fs::read_to_string(&file).expect("a file of the tests");
    cluster.apply("conf", &text)?;
    Ok(cluster)
}

/// Waits for a first reply, then returns the next `times` replies. No request may fail, because a
/// director programs its services before it binds the VIP.
fn answers_of(cluster: &Cluster, client: &Host, vip: &str, times: usize) -> Result<Vec<String>> {
    cluster.wait_longer_for("an answer", LATER, || ask(client, vip))?;
    ask_often(client, vip, times)
}

/// Waits for nine consecutive replies that cycle through the real servers.
///
/// Any order is accepted. The kernel keeps the servers in the order in which they were added, and
/// on a slow machine a late health check can remove a server for a while.
fn wait_for_rounds(cluster: &Cluster, vip: &str, real: &[RealServer]) -> Result<()> {
    let mut last = Vec::new();
    let seen = cluster.wait_longer_for("answers in turn", LATER, || {
        last = ask_often(&cluster.client, vip, 9).ok()?;
        let round: BTreeSet<&String> = last[..real.len()].iter().collect();
        let again = last.iter().zip(last.iter().cycle().skip(real.len())).take(9 - real.len());
        let in_turn =
            round.len() == real.len() && again.into_iter().all(|(answer, next)| answer == next);
        in_turn.then_some(())
    });
    seen.map_err(|error| LabError::Argument(format!("{error}: the last were {last:?}")))
}

#[test]
fn tunnels_by_weighted_round_robin() -> Result<()> {
    with_module("ip_vs", || {
        let service = ("TCP", "192.168.1.184:80", "wrr");
        let near = ("192.168.1.183:80", "Tunnel", "1");
        let far = [("192.168.56.183:80", "Tunnel", "1"), ("192.168.56.184:80", "Tunnel", "1")];
        let case = Case {
            file: "tunnel-wrr.conf",
            instance: "VI_1",
            vip: "192.168.1.184",
            table: rows(&[service, near, far[0], far[1]]),
            without_first: rows(&[service, near, (far[0].0, "Tunnel", "0"), far[1]]),
        };
        let mut cluster = start(&case, "192.168.1.0/24", "eth1")?;
        let back = Lan::new("back", "192.168.56.0/24", None)?;
        for (nth, node) in (11..).zip(cluster.nodes()) {
            back.attach(&node.host, "eth2", nth)?;
        }
        // The real servers on the back network reply directly to the client.
        back.attach(&cluster.client, "eth1", 50)?;
        for name in ["all", "eth0", "eth1"] {
            cluster.client.sysctl(&format!("net.ipv4.conf.{name}.rp_filter"), "0")?;
        }
        let mut real = vec![
            RealServer::start(&back, "rs1", 183, case.vip, Mode::Tunnel)?,
            RealServer::start(&back, "rs2", 184, case.vip, Mode::Tunnel)?,
            RealServer::start(&cluster.lan, "rs3", 183, case.vip, Mode::Tunnel)?,
        ];
        for server in &real[..2] {
            server.host.ip("route add 192.168.1.50 dev eth1")?;
        }
        wait_for_holders_table(&cluster, case.instance, &case.table)?;
        wait_for_rounds(&cluster, case.vip, &real)?;
        survives(&case, &mut cluster, &mut real)
    })
}

/// Starts two real servers on the directors' network.
fn start_real_servers(cluster: &Cluster, vip: &str, nth: [u16; 2]) -> Result<Vec<RealServer>> {
    let start_server = |(name, nth)| RealServer::start(&cluster.lan, name, nth, vip, Mode::Direct);
    ["rs1", "rs2"].into_iter().zip(nth).map(start_server).collect()
}

#[test]
fn direct_by_least_connections() -> Result<()> {
    with_module("ip_vs", || {
        let service = ("TCP", "192.168.188.120:80", "wlc");
        let real = [("192.168.188.107:80", "Route", "100"), ("192.168.188.110:80", "Route", "100")];
        let case = Case {
            file: "direct-wlc.conf",
            instance: "VI_1",
            vip: "192.168.188.120",
            table: rows(&[service, real[0], real[1]]),
            without_first: rows(&[service, (real[0].0, "Route", "0"), real[1]]),
        };
        let mut cluster = start(&case, "192.168.188.0/24", "eth0")?;
        let mut real = start_real_servers(&cluster, case.vip, [107, 110])?;
        wait_for_holders_table(&cluster, case.instance, &case.table)?;
        let answers = answers_of(&cluster, &cluster.client, case.vip, 6)?;
        for name in ["rs1", "rs2"] {
            assert!(answers.iter().any(|answer| answer == name), "{answers:?}");
        }
        survives(&case, &mut cluster, &mut real)
    })
}

#[test]
fn direct_and_persistent() -> Result<()> {
    with_module("ip_vs", || {
        let service = ("TCP", "10.0.0.100:80", "lc persistent 60");
        let other = ("10.0.0.194:80", "Route", "3");
        let case = Case {
            file: "direct-lc-persistent.conf",
            instance: "Group_LVS_1",
            vip: "10.0.0.100",
            table: rows(&[service, ("10.0.0.80:80", "Route", "3"), other]),
            without_first: rows(&[service, ("10.0.0.80:80", "Route", "0"), other]),
        };
        let mut cluster = start(&case, "10.0.0.0/24", "eth0")?;
        let mut real = start_real_servers(&cluster, case.vip, [80, 194])?;
        wait_for_holders_table(&cluster, case.instance, &case.table)?;
        let answers = answers_of(&cluster, &cluster.client, case.vip, 6)?;
        assert!(answers.iter().all(|answer| *answer == answers[0]), "one client: {answers:?}");
        real[0].stop();
        wait_for_holders_table(&cluster, case.instance, &case.without_first)?;
        // A new client, which has no persistence entry.
        let new_client = Host::new("stranger")?;
        cluster.lan.attach(&new_client, "eth0", 51)?;
        let answers = answers_of(&cluster, &new_client, case.vip, 3)?;
        assert!(answers.iter().all(|answer| answer == "rs2"), "{answers:?}");
        real[0].start_again()?;
        let holder = wait_for_holders_table(&cluster, case.instance, &case.table)?;
        cluster.daemon(holder)?.kill_tree()?;
        cluster.wait_longer_for("another director to answer", LATER, || {
            ask(&new_client, case.vip)?;
            cluster.holder(case.instance).filter(|next| *next != holder)
        })?;
        cluster.mark_down(holder);
        wait_for_holders_table(&cluster, case.instance, &case.table).map(drop)
    })
}

#[test]
fn direct_by_round_robin() -> Result<()> {
    with_module("ip_vs", || {
        let service = ("TCP", "192.168.1.100:80", "rr");
        let real = [("192.168.1.11:80", "Route", "1"), ("192.168.1.12:80", "Route", "1")];
        let case = Case {
            file: "direct-rr.conf",
            instance: "VI_1",
            vip: "192.168.1.100",
            table: rows(&[service, real[0], real[1]]),
            without_first: rows(&[service, (real[0].0, "Route", "0"), real[1]]),
        };
        let mut cluster = start(&case, "192.168.1.0/24", "enp0s3")?;
        let mut real = start_real_servers(&cluster, case.vip, [11, 12])?;
        wait_for_holders_table(&cluster, case.instance, &case.table)?;
        wait_for_rounds(&cluster, case.vip, &real)?;
        survives(&case, &mut cluster, &mut real)
    })
}
