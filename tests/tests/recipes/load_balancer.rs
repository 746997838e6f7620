//! A load balancer finds the holder by its probe, on a cloud's network.

use std::net::{TcpListener, TcpStream};

use anyhow::Result;
use leasehold_lab::Program;
use leasehold_lab::cluster::{Cluster, Plan, SOON};
use leasehold_lab::peers::web;
use leasehold_lab::peers::web::{Web, ask};
use leasehold_tests::cloud::{GATEWAY, INSTANCE, Network, plan};
use leasehold_tests::{Folder, examples};

const PAGE: &str = "recipes/load-balancer.md";
const OPTION: [&str; 2] = ["--holder-probe", "9741"];

const HAPROXY: &str = "listen web
    bind :80
    timeout connect 1s
    timeout client 5s
    timeout server 5s
    option httpchk GET /holder/web
    default-server check port 9741 inter 300ms fall 1 rise 1
    server ds1 192.168.1.1:80
    server ds2 192.168.1.2:80
";

fn send(cluster: &Cluster, director: usize, path: &str) -> Result<TcpStream> {
    let address = format!("192.168.1.{}:9741", director + 1).parse()?;
    let request = format!("GET {path} HTTP/1.0\r\n\r\n");
    Ok(cluster.client.enter(|| web::send(address, &request, SOON))??)
}

fn status(stream: TcpStream) -> Result<u16> {
    Ok(web::response(stream)?.0)
}

#[test]
fn haproxy_follows_the_lease_and_a_woken_holder_fails_its_first_probe() -> Result<()> {
    assert!(examples(PAGE, "text")[0].contains(&OPTION.join(" ")));
    let cluster = Cluster::start(&Plan { run: OPTION.into(), ..plan()? })?;
    let (network, folder) = (Network::new(&cluster, true)?, Folder::readable());
    let _servers = [Web::start(&cluster.nodes()[0].host)?, Web::start(&cluster.nodes()[1].host)?];
    let haproxy = Program::new("haproxy", "haproxy").args(["-n", "100", "-f"]);
    let _haproxy = haproxy.arg(folder.program("haproxy.cfg", HAPROXY)).start(&network.gateway)?;
    let balancer = GATEWAY.parse()?;
    let wait_until_only = |director: usize| {
        let replies = || [(); 4].map(|()| ask(&cluster.client, balancer).unwrap_or_default());
        cluster.eventually("one director", replies, |all| {
            all.iter().all(|name| *name == cluster.nodes()[director].name)
        })
    };
    cluster.apply("toml", &examples(PAGE, "toml")[0])?;
    let holder = cluster.settled(INSTANCE)?;
    wait_until_only(holder)?;
    cluster.eventually_prints(0, &["health"], "OK: ")?;
    for path in ["/", "/metrics", "/status.json", "/holder/", "/holder/other"] {
        assert_eq!(status(send(&cluster, holder, path)?)?, 404);
    }
    cluster.daemon(holder)?.freeze_tree()?;
    let waiting = send(&cluster, holder, "/holder/web")?;
    wait_until_only(1 - holder)?;
    cluster.daemon(holder)?.thaw_tree();
    assert_eq!(status(waiting)?, 503);
    Ok(())
}

#[test]
fn a_gateway_that_answers_all_arp_is_no_fault_but_a_taken_port_is() -> Result<()> {
    let mut cluster = Cluster::start(&plan()?)?;
    let _network = Network::new(&cluster, true)?;
    cluster.apply("toml", &examples(PAGE, "toml")[0].replace("\"lo\"", "\"eth0\""))?;
    let holder = cluster.settled(INSTANCE)?;
    let probe = cluster.client.run("arping", &["-D", "-c", "2", "-I", "eth0", "203.0.113.10"]);
    assert!(probe.is_err(), "the gateway must claim the VIP");
    cluster.eventually_prints(holder, &["doctor"], "no duplicate replies for 1 address")?;

    cluster.stop(1 - holder)?;
    let squatter =
        cluster.nodes()[1 - holder].host.enter(|| TcpListener::bind("0.0.0.0:9741"))??;
    cluster.run_with(1 - holder, &OPTION)?;
    cluster.eventually_prints(holder, &["status"], "[holder_probe_down]")?;
    drop(squatter);
    cluster.eventually_prints(holder, &["health"], "OK: ")?;
    assert!(!cluster.daemon(holder)?.output().concat().contains("also in use"));
    Ok(())
}
