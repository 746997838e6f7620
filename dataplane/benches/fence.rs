//! What the fence costs: nanoseconds a packet, and forwarded packets a second.
//!
//! `cargo bench -p leasehold-dataplane --bench fence [-- OBJECT]`, as root, with clang. `OBJECT` is
//! the `fence.o` of another version, which is measured alternately with this version.

#![allow(clippy::unwrap_used, reason = "a bench that fails has failed")]
#![allow(clippy::print_stdout, reason = "its output is what it is for")]

#[path = "../tests/dataplane/bed/mod.rs"]
mod bed;

use std::fs;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, UdpSocket};
use std::time::{Duration, Instant};

use aya::programs::{SchedClassifier, TcAttachType, TestRun, TestRunOptions};
use aya::{Ebpf, EbpfLoader};
use bed::{Bed, CLIENT_IP, CLIENT_IP6, GROUP, ahead, ip, vip};
use leasehold_dataplane::fence::Fence;

const PROGRAMS: [(&str, TcAttachType); 2] =
    [("fence_in_ether", TcAttachType::Ingress), ("fence_out_ether", TcAttachType::Egress)];

/// Addresses behind the director.
const DESTINATIONS: [(&str, IpAddr); 4] = [
    ("IPv4, other", IpAddr::V4(Ipv4Addr::new(10, 78, 0, 2))),
    ("IPv4, VIP", IpAddr::V4(Ipv4Addr::new(10, 78, 0, 100))),
    ("IPv6, other", IpAddr::V6(Ipv6Addr::new(0xfd78, 0, 0, 0, 0, 0, 0, 2))),
    ("IPv6, VIP", IpAddr::V6(Ipv6Addr::new(0xfd78, 0, 0, 0, 0, 0, 0, 0x100))),
];

/// The number of VIPs in the fence, in addition to the two in `DESTINATIONS`.
const MORE_VIPS: u32 = 1000;
const ROUNDS: usize = 25;
const SENT_FOR: Duration = Duration::from_millis(100);

fn main() {
    let bed = Bed::new();
    let mut gate = Fence::open(&bed.pin_dir).unwrap().gate().unwrap();
    let more = (0..MORE_VIPS).map(|number| IpAddr::from((0x0b00_0000 + number).to_be_bytes()));
    let vips = more.chain([DESTINATIONS[1].1, DESTINATIONS[3].1]);
    gate.set_vips(&vips.map(|address| (vip(address), GROUP)).collect()).unwrap();
    gate.open_each([(GROUP, ahead(Duration::from_secs(3600)))]).unwrap();

    let other = std::env::args().skip(1).find(|word| !word.starts_with('-'));
    let mut fences = vec![("this", load(&bed, include_bytes!("../fence/bpf/fence.o")))];
    fences.extend(other.map(|path| ("other", load(&bed, &fs::read(path).unwrap()))));
    time_programs(&load(&bed, &empty_programs()), &fences);
    time_forwarding(bed, fences);
}

/// Loads a BPF object file that uses the maps of the test bed's fence.
fn load(bed: &Bed, object: &[u8]) -> Ebpf {
    let mut loader = EbpfLoader::new();
    let pins: Vec<_> = fs::read_dir(bed.pin_dir.join("layout1")).unwrap().flatten().collect();
    let names: Vec<_> = pins.iter().map(|pin| pin.file_name().into_string().unwrap()).collect();
    for (pin, name) in pins.iter().zip(&names) {
        loader.map_pin_path(name, pin.path());
    }
    // Copy the bytes, because the parser needs aligned data.
    let aligned = object.to_vec();
    let mut loaded = loader.load(&aligned).unwrap();
    for (name, _) in PROGRAMS {
        program(&mut loaded, name).load().unwrap();
    }
    loaded
}

fn program<'a>(object: &'a mut Ebpf, name: &str) -> &'a mut SchedClassifier {
    object.program_mut(name).unwrap().try_into().unwrap()
}

fn empty_programs() -> Vec<u8> {
    let function = |(name, _)| format!("int {name}(void *skb) {{ return -1; }}");
    let text = PROGRAMS
        .map(|program| format!("__attribute__((section(\"classifier\"))) {}", function(program)));
    bed::compile_bpf(&text.join("\n"))
}

fn time_programs(empty: &Ebpf, fences: &[(&str, Ebpf)]) {
    println!("ns a packet above an empty program, least of {ROUNDS} rounds");
    for (traffic, address) in DESTINATIONS {
        for (name, side) in PROGRAMS {
            let frame = frame(address, side);
            let objects = [empty].into_iter().chain(fences.iter().map(|(_, object)| object));
            let mut least: Vec<_> = objects.map(|object| (object, u128::MAX)).collect();
            for _ in 0..ROUNDS {
                for (object, least) in &mut least {
                    let program: &SchedClassifier =
                        object.program(name).unwrap().try_into().unwrap();
                    let options = TestRunOptions {
                        data_in: Some(&frame),
                        repeat: 20_000,
                        ..Default::default()
                    };
                    let run = program.test_run(options).unwrap();
                    assert_eq!(run.return_value, u32::MAX, "the frame must pass");
                    *least = run.duration.as_nanos().min(*least);
                }
            }
            let net = fences.iter().zip(&least[1..]).map(|((label, _), (_, nanos))| {
                format!("{label} {:>4}", nanos.saturating_sub(least[0].1))
            });
            println!(
                "{traffic:<12} {:<8} {}",
                format!("{side:?}"),
                Vec::from_iter(net).join("   ")
            );
        }
    }
}

/// A TCP segment from the client to `address`, or on egress the reply.
fn frame(address: IpAddr, side: TcAttachType) -> Vec<u8> {
    let (header, mut ends) = match address {
        IpAddr::V4(address) => (
            vec![0x08, 0, 0x45, 0, 0, 40, 0, 0, 0, 0, 64, 6, 0, 0],
            [CLIENT_IP, address].map(|end| end.octets().to_vec()),
        ),
        IpAddr::V6(address) => (
            vec![0x86, 0xdd, 0x60, 0, 0, 0, 0, 20, 6, 64],
            [CLIENT_IP6, address].map(|end| end.octets().to_vec()),
        ),
    };
    if side == TcAttachType::Egress {
        ends.reverse();
    }
    [vec![2; 12], header, ends.concat(), vec![0; 20]].concat()
}

/// One core sends, forwards and receives each datagram, all within the sender's system call.
fn time_forwarding(bed: Bed, mut fences: Vec<(&'static str, Ebpf)>) {
    let other = Bed::new();
    let (client, director, server) = (&bed.client, &bed.director, &other.client);
    ip(&format!("-n {director} link add eth1 type veth peer eth1 netns {server}"));
    for (namespace, number) in [(director, 1), (server, 2), (server, 100)] {
        ip(&format!("-n {namespace} link set eth1 up"));
        ip(&format!("-n {namespace} addr add 10.78.0.{number}/24 dev eth1"));
        ip(&format!("-n {namespace} addr add fd78::{number}/64 dev eth1 nodad"));
    }
    ip(&format!("-n {client} route add default via 10.77.0.1"));
    ip(&format!("-n {client} route add default via fd77::1"));
    let forward = "sysctl net.ipv4.ip_forward=1 net.ipv6.conf.all.forwarding=1";
    bed::run("nsenter", &format!("--net=/run/netns/{director} {forward}"));
    let _sink = bed::in_ns(server, || UdpSocket::bind("[::]:9").unwrap());
    let sender = bed::in_ns(client, || UdpSocket::bind("[::]:0").unwrap());

    println!("thousand forwarded packets a second, median of {ROUNDS} rounds");
    bed.on_director(move || {
        for (traffic, address) in DESTINATIONS {
            let mut rates = vec![Vec::new(); fences.len() + 1];
            for _ in 0..ROUNDS {
                rates[0].push(forwarding_rate(&sender, address));
                for ((_, object), rates) in fences.iter_mut().zip(&mut rates[1..]) {
                    let _links = attach(object);
                    rates.push(forwarding_rate(&sender, address));
                }
            }
            let labels = ["none"].into_iter().chain(fences.iter().map(|(label, _)| *label));
            let medians = labels.zip(&mut rates).map(|(label, rates)| {
                rates.sort_unstable();
                format!("{label} {:>4}", rates[ROUNDS / 2] / 1000)
            });
            println!("{traffic:<12} {}", Vec::from_iter(medians).join("   "));
        }
    });
}

/// Attaches the programs to both of the director's interfaces. Dropping the result detaches them.
fn attach(object: &mut Ebpf) -> Vec<impl Sized + use<>> {
    let places = PROGRAMS.into_iter().flat_map(|program| [(program, "eth0"), (program, "eth1")]);
    let link = |((name, side), interface)| {
        let program = program(object, name);
        let id = program.attach(interface, side).unwrap();
        program.take_link(id).unwrap()
    };
    places.map(link).collect()
}

/// Measures forwarded packets per second. Call it in the director's namespace, because it reads the
/// packet counter of `eth1`.
fn forwarding_rate(sender: &UdpSocket, to: IpAddr) -> u128 {
    let forwarded = || -> u128 {
        let table = fs::read_to_string("/proc/thread-self/net/dev").unwrap();
        let (_, counters) = table.split_once("eth1:").unwrap();
        counters.split_whitespace().nth(9).unwrap().parse().unwrap()
    };
    let (before, begun) = (forwarded(), Instant::now());
    while begun.elapsed() < SENT_FOR {
        for _ in 0..100 {
            sender.send_to(&[0; 18], (to, 9)).unwrap();
        }
    }
    (forwarded() - before) * 1_000_000 / begun.elapsed().as_micros()
}
