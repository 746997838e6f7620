//! A director's own connections from a VIP are reset when the VIP leaves, and only then.

use std::io::{self, ErrorKind, Read, Write};
use std::net::{SocketAddr, TcpListener, TcpStream, UdpSocket};

use leasehold_lab::cluster::{Cluster, Plan, SOON};
use leasehold_lab::{Result, Signal, find_binary};
use socket2::{Domain, Socket, Type};

pub(crate) const VIPS: [&str; 2] = ["192.168.1.100", "fd77::100"];

pub(crate) const CONFIG: &str = "[instance.web]\nvirtual_router_id = 1\ninterface = \"eth0\"\n\
    virtual_ipaddress = [\"192.168.1.100/24\"]\nvirtual_ipaddress_excluded = [\"fd77::100/64\"]\n";

/// Sockets with the same local address.
struct Sockets {
    /// For IPv4, the accepted end is an IPv6 socket with a mapped address.
    ends: [TcpStream; 2],
    connected: UdpSocket,
    listener: TcpListener,
    unconnected: UdpSocket,
}

impl Sockets {
    fn open(address: &str) -> io::Result<Self> {
        let server = TcpListener::bind("[::]:0")?;
        let (listener, unconnected) =
            (TcpListener::bind((address, 0))?, UdpSocket::bind((address, 0))?);
        let client = Socket::new(Domain::for_address(listener.local_addr()?), Type::STREAM, None)?;
        let at = |port| listener.local_addr().map(|own| SocketAddr::new(own.ip(), port));
        client.bind(&at(0)?.into())?;
        client.connect_timeout(&at(server.local_addr()?.port())?.into(), SOON)?;
        let ends = [client.into(), server.accept()?.0];
        ends.iter().try_for_each(|end| end.set_read_timeout(Some(SOON)))?;
        let connected = UdpSocket::bind((address, 0))?;
        connected.connect(unconnected.local_addr()?)?;
        connected.set_read_timeout(Some(SOON))?;
        Ok(Self { ends, connected, listener, unconnected })
    }

    fn on(cluster: &Cluster, director: usize, address: &str) -> Self {
        let open =
            |this: &Cluster| this.nodes()[director].host.enter(|| Self::open(address)).ok()?.ok();
        cluster.wait_for("the address to be bound", open).expect("sockets")
    }

    fn assert_alive(&self) {
        (&self.ends[0]).write_all(b"x").expect("an open connection");
        (&self.ends[1]).read_exact(&mut [0]).expect("an open connection");
    }

    fn assert_reset(&self) {
        let reads = self.ends.iter().map(|mut end| end.read(&mut [0]));
        for read in reads.chain([self.connected.recv(&mut [0])]) {
            assert_eq!(read.map_err(|error| error.kind()), Err(ErrorKind::ConnectionAborted));
        }
        assert!(matches!(self.listener.take_error(), Ok(None)));
        assert!(matches!(self.unconnected.take_error(), Ok(None)));
    }
}

pub(crate) fn serving(directors: usize) -> Result<Cluster> {
    let plan = Plan { directors, subnet6: Some("fd77::/64"), ..Plan::new(find_binary()?) };
    let cluster = Cluster::start(&plan)?;
    cluster.apply("toml", CONFIG)?;
    Ok(cluster)
}

#[test]
fn a_move_a_crash_and_a_stop_reset_them() -> Result<()> {
    let mut cluster = serving(3)?;
    let faults: [fn(&mut Cluster, usize) -> Result<()>; 3] = [
        |cluster, holder| {
            cluster.daemon(holder)?.kill(Signal::SIGKILL)?;
            cluster.daemon(holder)?.wait_for_line("the guard has cleaned up", SOON)?;
            cluster.mark_down(holder);
            cluster.run(holder)
        },
        |cluster, holder| {
            let next = &cluster.nodes()[(holder + 1) % 3].name;
            cluster.cli(holder, &["move", "web", "--to", next]).map(drop)
        },
        Cluster::stop,
    ];
    for fault in faults {
        let holder = cluster.settled("web")?;
        let from_vips = VIPS.map(|vip| Sockets::on(&cluster, holder, vip));
        let unrelated = Sockets::on(&cluster, holder, "127.0.0.1");
        fault(&mut cluster, holder)?;
        assert_ne!(cluster.settled("web")?, holder);
        from_vips.iter().for_each(Sockets::assert_reset);
        unrelated.assert_alive();
    }
    Ok(())
}

#[test]
fn they_survive_a_lease_that_lapses_and_reopens() -> Result<()> {
    let cluster = serving(3)?;
    let holder = cluster.settled("web")?;
    let others = [1, 2].map(|step| (holder + step) % 3);
    for other in others {
        cluster.cli(holder, &["drain", &cluster.nodes()[other].name])?;
    }
    let from_vips = VIPS.map(|vip| Sockets::on(&cluster, holder, vip));
    let host = &cluster.nodes()[holder].host;
    let bound = || host.ip("address").map(|all| VIPS.map(|vip| all.contains(vip))).ok();
    cluster.lan.isolate(host)?;
    cluster.eventually("the VIPs to be unbound", bound, |bound| *bound == Some([false; 2]))?;
    cluster.lan.heal_all()?;
    cluster.eventually("the VIPs to be bound", bound, |bound| *bound == Some([true; 2]))?;
    from_vips.iter().for_each(Sockets::assert_alive);
    Ok(())
}
