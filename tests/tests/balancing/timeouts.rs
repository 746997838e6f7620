//! Conntrack forgets the closed connections and unfinished handshakes of our services early.

use std::io::{Read, Write};
use std::net::{Shutdown, SocketAddr, TcpStream};
use std::time::Duration;

use leasehold_lab::cluster::{Plan, SOON};
use leasehold_lab::site::{LATER, NatSite, plan};
use leasehold_lab::{Host, Result, until};
use leasehold_tests::with_ipvs_and_nftables;

fn start(more: &str) -> Result<NatSite> {
    let site = NatSite::of(&Plan { directors: 1, ..plan(NatSite::SUBNET, "eth0")? })?;
    site.apply("rr", [1, 1, 1], more)?;
    let has_table = || director(&site).run("nft", &["list table inet leasehold-timeouts"]).ok();
    until("the timeouts", LATER, has_table)?;
    Ok(site)
}

fn director(site: &NatSite) -> &Host {
    &site.cluster.nodes()[0].host
}

fn connect(from: &Host, to: &str) -> TcpStream {
    let to = SocketAddr::new(to.parse().expect("an address"), 80);
    let stream = from.enter(|| TcpStream::connect_timeout(&to, SOON)).expect("the namespace");
    stream.expect("a connection")
}

fn finish(mut stream: &TcpStream) {
    let mut reply = String::new();
    stream.set_read_timeout(Some(SOON)).expect("a socket");
    stream.write_all(b"GET / HTTP/1.0\r\n\r\n").expect("a request");
    stream.read_to_string(&mut reply).expect("a reply");
    assert!(reply.contains("200 OK"), "{reply}");
    stream.shutdown(Shutdown::Both).expect("a socket");
}

/// The seconds for which the director keeps the stream's entry, once that has this state.
fn seconds_left(site: &NatSite, stream: &TcpStream, state: &str) -> Result<u32> {
    let port = stream.local_addr().expect("a socket").port().to_string();
    until(&format!("an entry in {state}"), SOON, || {
        let words = ["-L", "-p", "tcp", "--sport", &port, "--state", state];
        director(site).run("conntrack", &words).ok()?.split_whitespace().nth(2)?.parse().ok()
    })
}

#[test]
fn only_our_closed_connections_are_forgotten_early_even_after_a_change() -> Result<()> {
    let site = start("")?;
    let balanced = connect(&site.cluster.client, NatSite::VIP);
    let timeouts = || director(&site).run("nft", &["list table inet leasehold-timeouts"]);
    site.apply("rr", [1, 1, 1], "extra_ports = [8080]")?;
    until("the new port", SOON, || timeouts().ok().filter(|table| table.contains("8080")))?;
    let own = connect(director(&site), "10.9.0.1");
    [&balanced, &own].into_iter().for_each(finish);
    assert!(seconds_left(&site, &balanced, "TIME_WAIT")? <= 10);
    assert!(seconds_left(&site, &own, "TIME_WAIT")? > 100);
    Ok(())
}

fn outwaits_the_server() -> Result<()> {
    let site = start("source_nat = true")?;
    let stream = connect(&site.cluster.client, NatSite::VIP);
    finish(&stream);
    let left = seconds_left(&site, &stream, "TIME_WAIT")?;
    assert!((60..=65).contains(&left), "{left} s");
    Ok(())
}

#[test]
fn source_nat_outwaits_the_real_servers_time_wait() -> Result<()> {
    outwaits_the_server()
}

#[test]
fn source_nat_outwaits_it_with_ipvs() -> Result<()> {
    with_ipvs_and_nftables(outwaits_the_server)
}

#[test]
fn a_handshake_is_kept_briefly_but_a_slow_client_gets_in() -> Result<()> {
    let site = start("source_nat = true")?;
    let client = &site.cluster.client;
    let delay = "table ip slow { chain out { type filter hook output priority 0; \
                 tcp dport 80 tcp flags & syn == 0 drop; }; }";
    client.run("nft", &[delay])?;
    let stream = connect(client, NatSite::VIP);
    assert!(seconds_left(&site, &stream, "SYN_RECV")? <= 10);
    // Sleeps for as long as the client's last ACK is late.
    std::thread::sleep(Duration::from_secs(7));
    client.run("nft", &["delete table ip slow"])?;
    finish(&stream);
    Ok(())
}
