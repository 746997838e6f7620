//! `rs drain --wait`, on a member that does not hold the VIP, and the drain of a removed server.

use std::io::{ErrorKind, Read, Write};
use std::net::{Shutdown, TcpListener, TcpStream};

use leasehold_lab::Result;
use leasehold_lab::site::{LATER, NatSite};
use leasehold_lab::vm::with_module;
use serde_json::Value;

const WEB: &str = "192.168.1.100:80";

fn waits_for_open_and_half_closed_connections(dataplane: &str) -> Result<()> {
    let mut site = NatSite::start()?;
    site.real[0].stop();
    let listener = site.real[0].host.enter(|| TcpListener::bind("0.0.0.0:80"))?.expect("a port");
    let cluster = &site.cluster;
    let pool = NatSite::config("rr", [1, 0, 0], "");
    cluster.apply("toml", &format!("[global]\ndataplane = \"{dataplane}\"\n{pool}"))?;
    let standby = (cluster.settled(NatSite::INSTANCE)? + 1) % cluster.nodes().len();
    let mut client = cluster.client.enter(|| TcpStream::connect(WEB))?.expect("a connection");
    let (mut server, _) = listener.accept().expect("a connection");
    for end in [&client, &server] {
        end.set_read_timeout(Some(LATER)).expect("a socket");
    }
    // It is the last server with a weight, and its connection must outlive that too.
    let drain = |timeout| {
        cluster.cli(standby, &["rs", "drain", WEB, "10.9.0.1", "--wait", "--timeout", timeout])
    };
    let assert_waits = || {
        let why = drain("4s").expect_err("a connection is open").to_string();
        assert!(why.contains("not over after 4s: 1 connection is still open"), "{why}");
    };
    assert_waits();

    client.shutdown(Shutdown::Write).expect("a connection");
    assert_eq!(server.read(&mut [0]).expect("the client's FIN"), 0);
    assert_waits();

    server.write_all(b"reply").expect("a connection");
    drop(server);
    assert_eq!(client.read_to_end(&mut Vec::new()).expect("the reply"), 5);
    let output = drain("20s")?;
    assert!(output.ends_with("it has no open TCP connection\n"), "{output}");
    Ok(())
}

#[test]
fn a_drain_waits_for_connections_with_nftables() -> Result<()> {
    waits_for_open_and_half_closed_connections("nftables")
}

#[test]
fn a_drain_waits_for_connections_with_ipvs() -> Result<()> {
    with_module("ip_vs", || waits_for_open_and_half_closed_connections("ipvs"))
}

/// The first real server is in two virtual servers, and has an idle connection through each.
fn drains_a_whole_server_and_ends_with_resets(dataplane: &str) -> Result<()> {
    let site = NatSite::start()?;
    let _listeners =
        [81, 82].map(|port| site.real[0].host.enter(|| TcpListener::bind(("0.0.0.0", port))));
    let cluster = &site.cluster;
    let mut pools = NatSite::config("rr", [0, 1, 1], "");
    for port in [81, 82] {
        pools += &format!(
            "[[virtual_server]]\naddress = '192.168.1.100:{port}'\nreal_server = ['10.9.0.1:{port}']\n"
        );
    }
    cluster.apply("toml", &format!("[global]\ndataplane = \"{dataplane}\"\n{pools}"))?;
    let standby = (cluster.settled(NatSite::INSTANCE)? + 1) % cluster.nodes().len();
    let connect = |port| {
        let client = cluster.client.enter(|| TcpStream::connect((NatSite::VIP, port)))?;
        Ok::<_, leasehold_lab::LabError>(client.expect("a connection"))
    };
    let (mut other, clients) = (connect(80)?, [connect(81)?, connect(82)?]);
    let rs = |words: &str| cluster.cli(standby, &Vec::from_iter(words.split(' ')));
    let refusal = |words| rs(words).expect_err(words).to_string();
    let overridden =
        |word: &str| Ok::<_, leasehold_lab::LabError>(rs("rs list")?.matches(word).count());

    let why = refusal("rs drain 10.9.0.1 --keep-serving");
    assert_eq!(why.matches("would go down").count(), 2, "{why}");
    assert!(
        refusal("rs drain 10.9.0.1 10.9.0.77").contains("no real server has the address 10.9.0.77")
    );
    assert_eq!(overridden("override")?, 0, "nothing is half applied");

    rs("rs disable 192.168.1.100:80 10.9.0.1")?;
    let done = rs("rs drain 10.9.0.1")?;
    assert!(done.contains("replaces the override (disable) of 10.9.0.1:80"), "{done}");
    let why = refusal("rs drain 10.9.0.1 --wait --timeout 2s");
    assert!(why.contains("2 connections are still open"), "{why}");
    assert_eq!(overridden("override: drain")?, 3);

    let done = rs("rs drain 10.9.0.1 --wait --timeout 1s --reset --json")?;
    assert_eq!(serde_json::from_str::<Value>(&done).expect("one object")["reset"], 2, "{done}");
    for mut client in clients {
        client.set_read_timeout(Some(LATER)).expect("a socket");
        assert_eq!(
            client.read(&mut [0]).map_err(|why| why.kind()),
            Err(ErrorKind::ConnectionReset)
        );
    }
    other.write_all(b"GET / HTTP/1.0\r\n\r\n").expect("another server's connection goes on");
    other.read_exact(&mut [0]).expect("its reply");

    // In the first virtual server, its weight is 0.
    let why = refusal("rs enable 10.9.0.1 --wait --timeout 1s");
    assert!(why.contains("in 192.168.1.100:80, its weight is 0"), "{why}");
    assert_eq!(overridden("override")?, 0);
    rs("rs enable 10.9.0.1:81 --wait")?;
    connect(81).map(drop)
}

#[test]
fn a_whole_server_is_drained_and_reset_with_nftables() -> Result<()> {
    drains_a_whole_server_and_ends_with_resets("nftables")
}

#[test]
fn a_whole_server_is_drained_and_reset_with_ipvs() -> Result<()> {
    with_module("ip_vs", || drains_a_whole_server_and_ends_with_resets("ipvs"))
}

#[test]
fn a_removed_server_keeps_a_half_closed_connection_with_ipvs() -> Result<()> {
    with_module("ip_vs", || {
        let mut site = NatSite::start()?;
        site.real[0].stop();
        let listener =
            site.real[0].host.enter(|| TcpListener::bind("0.0.0.0:80"))?.expect("a port");
        let cluster = &site.cluster;
        cluster.apply("toml", &NatSite::config("rr", [1, 0, 0], ""))?;
        let holder = cluster.settled(NatSite::INSTANCE)?;
        let mut client = cluster.client.enter(|| TcpStream::connect(WEB))?.expect("a connection");
        client.set_read_timeout(Some(LATER)).expect("a socket");
        client.shutdown(Shutdown::Write).expect("a connection");
        // The check's connections close too, so this one is known by its address.
        let mut all = listener.incoming().flatten();
        let is_client = |found: &TcpStream| found.peer_addr().ok() == client.local_addr().ok();
        let mut server = all.find(is_client).expect("a connection");

        cluster.cli(holder, &["rs", "rm", WEB, "10.9.0.1:80", "--force"])?;
        for _ in 0..16 {
            server.write_all(b"x").expect("a connection");
            client.read_exact(&mut [0]).expect("the next part of the reply");
            // Sleeps so that the download outlasts several of the holder's passes.
            std::thread::sleep(std::time::Duration::from_millis(500));
        }
        Ok(())
    })
}
