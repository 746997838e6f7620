//! The loads that consist of packets. Each returns a description with what it has measured.

use std::io::{self, Read, Write};
use std::net::{Ipv4Addr, TcpListener, TcpStream, UdpSocket};
use std::sync::atomic::{AtomicU64, Ordering};
use std::thread;
use std::time::{Duration, Instant};

use leasehold_lab::cluster::Cluster;
use leasehold_lab::{Host, Lan, Result};

use super::{VIPS, failed, number_after, require};

const LINK_MBIT: u64 = 20;
const DOWNLOADS: usize = 16;
const DATAGRAM_BYTES: usize = 1400;
/// The threads of a flood. Each sends as fast as it can.
const SENDERS: usize = 8;
const TIMEOUT: Duration = Duration::from_millis(200);

const ANY: Ipv4Addr = Ipv4Addr::UNSPECIFIED;
const CLIENT: Ipv4Addr = Ipv4Addr::new(192, 168, 1, 50);
const SERVER: Ipv4Addr = Ipv4Addr::new(10, 98, 0, 21);

/// A stateful firewall, which makes the holder track every flow, and counts the clients' packets.
const FIREWALL: &str = "add table ip load; \
    add chain ip load in { type filter hook input priority 0; }; \
    add rule ip load in ip saddr 192.168.1.50 ct state new counter";

/// Runs `work` in `host`. The threads that it starts are in that host too.
fn within<T: Send>(host: &Host, work: impl FnOnce() -> io::Result<T> + Send) -> Result<T> {
    host.enter(work)?.map_err(failed("generating the load"))
}

/// Repeats `step` for `span` on one thread for each of `items`, with the number of the round.
/// Returns how many steps succeeded: under overload, some time out.
fn repeat<T: Sync>(
    items: &[T],
    span: Duration,
    step: impl Fn(&T, usize) -> io::Result<usize> + Sync,
) -> u64 {
    let (end, succeeded) = (Instant::now() + span, AtomicU64::new(0));
    thread::scope(|scope| {
        for item in items {
            scope.spawn(|| {
                let rounds = (0..).take_while(|_| Instant::now() < end);
                let count = rounds.filter(|round| step(item, *round).is_ok()).count();
                succeeded.fetch_add(count as u64, Ordering::Relaxed);
            });
        }
    });
    succeeded.into_inner()
}

/// Slows the holder's link down, and has a server behind the holder `send` through it. The holder's
/// own sockets could not fill the queue, because the kernel throttles them.
fn fill_link(
    cluster: &Cluster,
    span: Duration,
    protocol: &str,
    send: impl FnOnce(&Host) -> Result<()>,
) -> Result<String> {
    let (holder, server) = (&cluster.nodes()[0].host, Host::new("server")?);
    let inside = Lan::new("inside", "10.98.0.0/24", None)?;
    inside.attach(holder, "eth1", 1)?;
    inside.attach(&server, "eth0", 21)?;
    holder.sysctl("net.ipv4.ip_forward", "1")?;
    server.ip("link set eth0 gso_max_segs 1")?;
    server.ip("route add default via 10.98.0.1 congctl cubic")?;
    cluster.client.ip("route add 10.98.0.0/24 via 192.168.1.1")?;
    let queue = format!(
        "qdisc add dev eth0 root handle 1: tbf rate {LINK_MBIT}mbit burst 32k limit 2m\n\
         qdisc add dev eth0 parent 1:1 pfifo_fast\n"
    );
    holder.feed("tc", &["-batch", "-"], &queue)?;
    send(&server)?;
    let counters = holder.run("tc", &["-s", "qdisc", "show", "dev", "eth0"])?;
    let mbit = number_after(&counters, "Sent ")? * 8 / 1_000_000 / span.as_secs();
    let dropped = number_after(&counters, "dropped ")?;
    let applied = format!("link full of {protocol}: {mbit} Mbit/s, {dropped} packets dropped");
    require(mbit >= LINK_MBIT * 4 / 5 && dropped > 0, applied)
}

pub(super) fn fill_with_tcp(cluster: &Cluster, span: Duration) -> Result<String> {
    fill_link(cluster, span, "TCP", |server| {
        let listener = within(server, || TcpListener::bind((SERVER, 80)))?;
        within(&cluster.client, || {
            let mut ends = Vec::new();
            for _ in 0..DOWNLOADS {
                let (reader, (writer, _)) = (TcpStream::connect((SERVER, 80))?, listener.accept()?);
                reader.set_read_timeout(Some(TIMEOUT))?;
                writer.set_write_timeout(Some(TIMEOUT))?;
                ends.extend([(reader, false), (writer, true)]);
            }
            repeat(&ends, span, |(stream, is_writer), _| {
                let (mut stream, mut buffer) = (stream, [0; 1 << 14]);
                if *is_writer { stream.write(&buffer) } else { stream.read(&mut buffer) }
            });
            Ok(())
        })
    })
}

pub(super) fn fill_with_udp(cluster: &Cluster, span: Duration) -> Result<String> {
    let interval = Duration::from_micros(DATAGRAM_BYTES as u64 * 8 / (2 * LINK_MBIT));
    fill_link(cluster, span, "UDP", |server| {
        let _sink = within(&cluster.client, || UdpSocket::bind((CLIENT, 9)))?;
        let (socket, begun) = (within(server, || UdpSocket::bind((ANY, 0)))?, Instant::now());
        repeat(&[socket], span, |socket, round| {
            thread::sleep((interval * round as u32).saturating_sub(begun.elapsed()));
            socket.send_to(&[0; DATAGRAM_BYTES], (CLIENT, 9))
        });
        Ok(())
    })
}

pub(super) fn flood_with_connections(cluster: &Cluster, span: Duration) -> Result<String> {
    let holder = &cluster.nodes()[0].host;
    holder.run("nft", &[FIREWALL])?;
    let listen = |port| {
        let listener = TcpListener::bind((ANY, port))?;
        listener.set_nonblocking(true).map(|()| (listener, port))
    };
    let listeners: Vec<_> = within(holder, || (80_u16..).take(SENDERS).map(listen).collect())?;
    let completed = cluster.client.enter(|| {
        repeat(&listeners, span, |(listener, port), round| {
            let mut stream = TcpStream::connect_timeout(&(VIPS[round % 2], *port).into(), TIMEOUT)?;
            // The server closes first, so that the client does not run out of ports.
            while listener.accept().is_ok() {}
            stream.set_read_timeout(Some(TIMEOUT))?;
            stream.read(&mut [0])
        })
    })?;
    let rate = completed / span.as_secs();
    require(rate >= 2000, format!("{rate} connections a second; {}", conntrack_usage(holder)?))
}

pub(super) fn flood_with_packets(cluster: &Cluster, span: Duration) -> Result<String> {
    let holder = &cluster.nodes()[0].host;
    holder.run("nft", &[FIREWALL])?;
    let open = || (0..SENDERS).map(|_| UdpSocket::bind((ANY, 0))).collect();
    let sockets: Vec<_> = within(&cluster.client, open)?;
    repeat(&sockets, span, |socket, round| {
        // Ethernet's smallest frames, to so many ports that they fill the conntrack table.
        socket.send_to(&[0; 18], (VIPS[round % 2], 10_000 + (round / 2 % 50_000) as u16))
    });
    let rate =
        number_after(&holder.run("nft", &["list table ip load"])?, "packets ")? / span.as_secs();
    require(rate >= 20_000, format!("{rate} small packets a second; {}", conntrack_usage(holder)?))
}

fn conntrack_usage(host: &Host) -> Result<String> {
    let text = host
        .run("sysctl", &["net.netfilter.nf_conntrack_count", "net.netfilter.nf_conntrack_max"])?;
    let share = number_after(&text, "count = ")? as f64 / number_after(&text, "max = ")? as f64;
    Ok(format!("conntrack table {:.0} % full", share * 100.0))
}
