//! A real server may keep a closed connection for a minute, so no holder gives its port to another client.

use std::collections::BTreeSet;

use leasehold_tests::with_ipvs_and_nftables;

use super::*;

const CLIENTS: [[u8; 4]; 2] = [[192, 168, 1, 60], [192, 168, 1, 61]];

/// Every client uses the same ports, which source NAT keeps if they are free.
fn connect(site: &Site, client: [u8; 4]) -> Result<Vec<Socket>> {
    let open = |port| -> std::io::Result<Socket> {
        let socket = Socket::new(Domain::IPV4, Type::STREAM, None)?;
        socket.set_reuse_address(true)?;
        socket.bind(&SocketAddr::from((client, port)).into())?;
        socket.connect_timeout(&site.layout.address(0).into(), SOON).map(|()| socket)
    };
    let all = || (20_000..).take(COUNT).map(|port| open(port).expect("a connection")).collect();
    site.cluster.client.enter(all)
}

fn sources_at_the_server(site: &Site) -> Result<BTreeSet<String>> {
    let vip = site.layout.vip().to_string();
    let sources = || {
        let listed = site.real_hosts[0].run("ss", &["-Htn", "state", "established", "dst", &vip]);
        let last = |line: &str| line.split_whitespace().last().map(str::to_owned);
        listed.unwrap_or_default().lines().filter_map(last).collect::<BTreeSet<_>>()
    };
    site.cluster.eventually("the server's connections", sources, |all| all.len() == COUNT)
}

/// The seconds that are left to each of the first client's entries, once `count` are in `TIME_WAIT`.
fn time_waits(site: &Site, count: usize) -> Result<Vec<u32>> {
    let client = Ipv4Addr::from(CLIENTS[0]).to_string();
    let words = ["-L", "-p", "tcp", "-s", &client, "--state", "TIME_WAIT"];
    let seconds = || {
        let listed = site.holder_host().run("conntrack", &words).expect("conntrack");
        Vec::from_iter(listed.lines().filter_map(|it| it.split_whitespace().nth(2)?.parse().ok()))
    };
    site.cluster.eventually("the entries in TIME_WAIT", seconds, |all| all.len() == count)
}

fn keeps_them_out_of_use(dataplane: &str) -> Result<()> {
    let mut site = start(Layout { servers: 1, ..Layout::new(dataplane, &[SourceVip]) })?;
    for client in CLIENTS {
        site.cluster.client.add_address("eth0", &Ipv4Addr::from(client).to_string())?;
    }
    site.settle()?;
    wait_until_copied(&site, Event::PowerLoss)?;
    let closed = connect(&site, CLIENTS[0])?;
    let before = sources_at_the_server(&site)?;
    // The server answers with a FIN, since these clients have sent nothing.
    drop(closed);
    time_waits(&site, COUNT)?;
    wait_until_copied(&site, Event::PowerLoss)?;
    site.go_through(Event::PowerLoss, &[])?;

    let left = time_waits(&site, COUNT)?;
    assert!(left.iter().all(|seconds| (30..65).contains(seconds)), "{left:?}");
    let _open = connect(&site, CLIENTS[1])?;
    let after = sources_at_the_server(&site)?;
    assert!(before.is_disjoint(&after), "{before:?} and {after:?}");
    // The first client may use its own ports again.
    let _reopened = connect(&site, CLIENTS[0])?;
    time_waits(&site, 0).map(drop)
}

#[test]
fn the_next_holder_keeps_the_ports_of_closed_connections_out_of_use() -> Result<()> {
    keeps_them_out_of_use("nftables")
}

#[test]
fn the_next_holder_keeps_them_out_of_use_with_ipvs() -> Result<()> {
    with_ipvs_and_nftables(|| keeps_them_out_of_use("ipvs"))
}
