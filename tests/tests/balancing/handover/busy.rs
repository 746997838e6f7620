//! A planned move with a connection table that is too large to read while the VIP is down.
//!
//! `HANDOVER_ENTRIES` sets the table's size, and `--nocapture` shows the measurements.

use std::io::{self, Read, Write};
use std::net::{Ipv4Addr, SocketAddr, TcpStream};
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread::{self, JoinHandle};
use std::time::{Duration, Instant};

use leasehold_lab::cluster::Cluster;
use leasehold_lab::site::{LATER, Mode, NatSite, RealServer, ask};
use leasehold_lab::vm::with_module;
use leasehold_lab::{Host, Result, now_ns, until};
use socket2::{Domain, Protocol, Socket, Type};

use super::{DIRECT, INSTANCE, TUNNEL, VIPS, config, wait_for_sync};

/// The forwarding method of each of the `VIPS`.
const METHODS: [&str; 3] = ["NAT", "DR", "TUN"];

/// More than a handover ever reads.
const ENTRIES: u32 = 51_000;

/// The service of the idle connections that fill the table. Its real server drops every packet.
const IDLE_PORT: u16 = 81;
const SINK: u16 = 13;

/// The part of nginx's slow download that a client fetches. It takes four seconds.
const BYTES: usize = 1 << 18;

/// A client connects this often, from a second before the move until its end.
const EVERY: Duration = Duration::from_millis(25);
const CLIENTS_MAX: usize = 400;

#[test]
fn a_busy_site_keeps_its_connections() -> Result<()> {
    with_module("ip_vs", || {
        let wanted = std::env::var("HANDOVER_ENTRIES").ok();
        let entries = wanted.map_or(ENTRIES, |text| text.parse().expect("a number"));
        let site = NatSite::start()?;
        let cluster = &site.cluster;
        let _direct = RealServer::start(&cluster.lan, "direct", 11, DIRECT, Mode::Direct)?;
        let _tunnel = RealServer::start(&cluster.lan, "tunnel", 12, TUNNEL, Mode::Tunnel)?;
        let sink = Host::new("sink")?;
        cluster.lan.attach(&sink, "eth0", SINK)?;
        sink.sysctl("net.ipv4.ip_forward", "0")?;
        cluster.client.sysctl("net.ipv4.conf.all.rp_filter", "0")?;
        cluster.apply("toml", &busy_config())?;
        (0..3).try_for_each(|index| wait_for_sync(cluster, index, true))?;
        let holder = cluster.settled(INSTANCE)?;
        for vip in VIPS {
            until("an answer", LATER, || ask(&cluster.client, vip))?;
        }
        // A move before that may lose idle connections, as the manual's limits say.
        cluster.daemon(holder)?.wait_for_line("have caught up on connections", LATER)?;
        let begun = Instant::now();
        cluster.client.enter(|| open_idle(entries))?.expect("a raw socket");
        assert_eq!(idle_on(cluster, holder)?, entries);
        println!("{entries} entries in {:.0?}", begun.elapsed());

        let next = (holder + 1) % 3;
        let (clients, outage) = move_under_load(cluster, holder, next)?;
        let (downloads, waiting) = (clients.downloads.len(), clients.waiting.len());
        let copied = idle_on(cluster, next)?;
        let (broken, reset) = clients.failures();
        println!(
            "outage {outage:.2?}; {broken} of {downloads} downloads broke; {reset} of {waiting} \
             connections without a request broke; {copied} of {entries} idle connections were kept"
        );
        let log = cluster.daemon(holder)?.output();
        log.iter().filter(|line| line.contains("connections")).for_each(|line| println!("{line}"));
        // The clients connect one at a time, so at most one is in its handshake.
        assert!(broken + reset <= 1);
        assert_eq!(copied, entries);
        let services = cluster.nodes()[holder].host.run("ipvsadm", &["-Ln"])?;
        assert!(!services.contains("127."), "{services}");
        Ok(())
    })
}

/// The sync names the instance, as most files of keepalived do.
fn busy_config() -> String {
    config().replace("id = 7", &format!("id = 7, instance = \"{INSTANCE}\""))
        + &format!(
            "[[virtual_server]]\naddress = \"{DIRECT}:{IDLE_PORT}\"\nlb_algo = \"rr\"\n\
             lb_kind = \"DR\"\nreal_server = [{{ address = \"192.168.1.{SINK}:{IDLE_PORT}\" }}]\n"
        )
}

/// Sends the SYN and two ACKs of each connection, from unused addresses of the test's subnet. With
/// DR, a director sees no more of a connection than that.
fn open_idle(count: u32) -> io::Result<()> {
    const PORTS: u32 = 50_000;
    const SYN: u8 = 0x02;
    const ACK: u8 = 0x10;
    const IPPROTO_RAW: i32 = 255;
    let socket = Socket::new(Domain::IPV4, Type::RAW, Some(Protocol::from(IPPROTO_RAW)))?;
    let vip: Ipv4Addr = DIRECT.parse().expect("an address");
    let to = SocketAddr::from((vip, 0)).into();
    // An IP header without options, and then a TCP header.
    let mut packet = [0; 40];
    (packet[0], packet[8], packet[9], packet[32]) = (0x45, 64, 6, 0x50);
    packet[16..20].copy_from_slice(&vip.octets());
    packet[22..24].copy_from_slice(&IDLE_PORT.to_be_bytes());
    for nth in 0..count {
        let host = u8::try_from(120 + nth / PORTS).expect("fewer entries");
        let port = u16::try_from(10_000 + nth % PORTS).expect("a port");
        packet[12..16].copy_from_slice(&[192, 168, 1, host]);
        packet[20..22].copy_from_slice(&port.to_be_bytes());
        for flags in [SYN, ACK, ACK] {
            packet[33] = flags;
            socket.send_to(&packet, &to)?;
        }
    }
    Ok(())
}

/// How many of the idle connections a director has.
fn idle_on(cluster: &Cluster, director: usize) -> Result<u32> {
    let service = format!("{DIRECT}:{IDLE_PORT}");
    let text = cluster.nodes()[director].host.run("ipvsadm", &["-Ln", "-t", &service])?;
    let active = text.split_whitespace().nth_back(1).and_then(|word| word.parse().ok());
    Ok(active.unwrap_or_else(|| panic!("no count in {text}")))
}

/// Moves the instance while clients connect. Returns the clients and the outage.
fn move_under_load(cluster: &Cluster, from: usize, to: usize) -> Result<(Clients, Duration)> {
    let vip = NatSite::VIP.parse().expect("an address");
    let observer = cluster.lan.observe(&cluster.client, &[vip])?;
    observer.wait_for(vip, None, LATER)?;
    let (has_moved, client) = (AtomicBool::new(false), &cluster.client);
    let (clients, asked_ns) = thread::scope(|scope| {
        let clients = scope.spawn(|| client.enter(|| Clients::connect_until(&has_moved)));
        // Sleeps so that some clients connect before the move.
        thread::sleep(Duration::from_secs(1));
        let asked_ns = now_ns();
        let moved = cluster.cli(from, &["move", INSTANCE, "--to", &cluster.nodes()[to].name]);
        has_moved.store(true, Ordering::Relaxed);
        moved.and(clients.join().expect("the clients")).map(|clients| (clients, asked_ns))
    })?;
    observer.wait_for(vip, Some(cluster.nodes()[to].port.mac), LATER)?;
    let outage = observer.stop()?.outage(vip, asked_ns).expect("replies");
    Ok((clients, Duration::from_nanos(outage.length_ns)))
}

/// Every other client downloads at once. The others send their request after the move.
#[derive(Default)]
struct Clients {
    downloads: Vec<JoinHandle<Option<String>>>,
    waiting: Vec<Client>,
}

impl Clients {
    fn connect_until(stop: &AtomicBool) -> Self {
        let mut clients = Self::default();
        for nth in (0..CLIENTS_MAX).take_while(|_| !stop.load(Ordering::Relaxed)) {
            let stream = TcpStream::connect((VIPS[nth % 3], 80));
            let client = Client { nth, connected: Instant::now(), stream };
            if nth.is_multiple_of(2) {
                clients.downloads.push(thread::spawn(|| client.failure(BYTES)));
            } else {
                clients.waiting.push(client);
            }
            // Sleeps to set the rate of new connections.
            thread::sleep(EVERY);
        }
        clients
    }

    /// Prints the failures. Returns how many downloads fail, and how many of the later requests.
    fn failures(self) -> (usize, usize) {
        let reset: Vec<_> =
            self.waiting.into_iter().filter_map(|client| client.failure(1)).collect();
        let downloads = self.downloads.into_iter().map(|thread| thread.join().expect("a download"));
        let broken: Vec<_> = downloads.flatten().collect();
        for failure in broken.iter().chain(&reset) {
            eprintln!("{failure}");
        }
        (broken.len(), reset.len())
    }
}

struct Client {
    nth: usize,
    connected: Instant,
    stream: io::Result<TcpStream>,
}

impl Client {
    /// Fetches `bytes`, and describes the failure if there is one.
    fn failure(self, bytes: usize) -> Option<String> {
        let Self { nth, connected, stream } = self;
        let mut reply = String::new();
        let error = stream.and_then(|stream| fetch(stream, bytes, &mut reply)).err()?;
        let (method, read, age) = (METHODS[nth % 3], reply.len(), connected.elapsed());
        Some(format!(
            "client {nth} by {method}, after {age:.2?} and {read} of {bytes} bytes: {error}"
        ))
    }
}

fn fetch(mut stream: TcpStream, bytes: usize, reply: &mut String) -> io::Result<()> {
    stream.set_read_timeout(Some(Duration::from_secs(30)))?;
    let request = format!("GET /big HTTP/1.0\r\nRange: bytes=0-{}\r\n\r\n", bytes - 1);
    stream.write_all(request.as_bytes())?;
    stream.read_to_string(reply)?;
    let is_whole = reply.split_once("\r\n\r\n").is_some_and(|(_, body)| body.len() == bytes);
    if is_whole { Ok(()) } else { Err(io::ErrorKind::UnexpectedEof.into()) }
}
