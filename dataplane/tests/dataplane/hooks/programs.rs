//! The BPF programs: their position among other programs, upgrades, and unusual frames.

use std::net::Ipv6Addr;
use std::process::Command;

use aya::maps::{Array, HashMap, Map, MapData};
use leasehold_dataplane::frame::{Ethernet, Mac, Tag};
use leasehold_fence::{Hook, Side};

use super::{PATIENCE, SLOT, fence, hooks};
use crate::bed::{self, Bed, VIP};

#[derive(Clone, Copy, PartialEq)]
pub(super) enum Place {
    First,
    Last,
}

/// Attaches a program that accepts every packet, on both sides of `eth0`. Dropping the result
/// detaches it.
pub(super) fn attach_accepting(bed: &Bed, hook: Hook, place: Place) -> aya::Ebpf {
    use aya::programs::tc::{NlOptions, TcAttachOptions};
    use aya::programs::{LinkOrder, SchedClassifier, TcAttachType};

    let text = "__attribute__((section(\"classifier\"))) int agent(void *skb) { return 0; }";
    let mut agent = aya::Ebpf::load(&bed::compile_bpf(text)).unwrap();
    bed.on_director(move || {
        let program: &mut SchedClassifier = agent.program_mut("agent").unwrap().try_into().unwrap();
        program.load().unwrap();
        for side in [TcAttachType::Ingress, TcAttachType::Egress] {
            let options = match hook {
                Hook::Tcx if place == Place::Last => TcAttachOptions::TcxOrder(LinkOrder::last()),
                Hook::Tcx => TcAttachOptions::TcxOrder(LinkOrder::first()),
                Hook::Clsact => {
                    let priority = if place == Place::First { 1 } else { 2 };
                    TcAttachOptions::Netlink(NlOptions { priority, ..NlOptions::default() })
                }
            };
            program.attach_with_options("eth0", side, options).unwrap();
        }
        agent
    })
}

#[test]
fn the_fence_moves_back_ahead_of_another_program_each_time() {
    for hook in hooks() {
        let bed = Bed::new();
        bed.bind(VIP.into());
        let (mut fence, client, mut agents) = (fence(&bed, hook), bed.client(), Vec::new());
        for _ in 0..2 {
            agents.push(attach_accepting(&bed, hook, Place::First));
            assert!(client.reaches(VIP.into()), "{hook:?}: it does not bypass the fence");
            fence = bed.on_director(move || {
                let displaced = fence.attach_all().unwrap().displaced;
                let sides: Vec<Side> = displaced.iter().map(|entry| entry.side).collect();
                assert_eq!(sides, [Side::Ingress, Side::Egress]);
                assert!(displaced[0].program.contains("id "), "{displaced:?}");
                assert_eq!(fence.attach_all().unwrap(), Default::default());
                fence
            });
            assert!(!client.probe(VIP.into(), PATIENCE), "{hook:?}");
        }
        // A filter is detached in the namespace of the thread that drops it.
        bed.on_director(move || drop(agents));
    }
}

#[test]
fn vips_that_an_earlier_release_put_behind_the_fence_are_fenced_from_the_start() {
    let bed = Bed::new();
    bed.bind(VIP.into());
    let (hook, client) = (Hook::of_kernel(), bed.client());
    drop(fence(&bed, hook));
    // An earlier release writes `vips`, but does not update the maps that were added later.
    let pinned = |name| MapData::from_pin(bed.pin_dir.join("layout1").join(name)).unwrap();
    let mut prefilter: Array<_, [u8; 8192]> = Map::Array(pinned("prefilter")).try_into().unwrap();
    prefilter.set(0, [0; 8192], 0).unwrap();
    let mut short_keys: HashMap<_, u32, [u32; 5]> =
        Map::HashMap(pinned("short_keys")).try_into().unwrap();
    let (key, mut entry) = short_keys.iter().next().unwrap().unwrap();
    entry[4] = SLOT + 1;
    short_keys.insert(key, entry, 0).unwrap();
    assert!(client.reaches(VIP.into()));

    let mut next = leasehold_fence::Fence::open(&bed.pin_dir, leasehold_model::zone_of).unwrap();
    next.gate.open_until(SLOT + 1, u64::MAX).unwrap();
    assert!(!client.probe(VIP.into(), PATIENCE));
}

#[test]
fn vips_with_the_same_short_key_follow_their_own_slots() {
    let bed = Bed::new();
    // The two addresses differ only in their second 32-bit word, which the short key omits.
    let vips = [0, 1].map(|subnet| Ipv6Addr::new(0xfd77, 0, 0, subnet, 0, 0, 0, 0x100));
    let (mut fence, client) = (fence(&bed, Hook::of_kernel()), bed.client());
    fence.gate.set_vips(&[((vips[0].into(), 0), 0), ((vips[1].into(), 0), 1)].into()).unwrap();
    vips.iter().for_each(|vip| bed.bind((*vip).into()));
    for (open, closed) in [(0_u8, 1_u8), (1, 0)] {
        fence.gate.open_until(open.into(), u64::MAX).unwrap();
        fence.gate.close(closed.into()).unwrap();
        assert!(client.reaches(vips[usize::from(open)].into()));
        assert!(!client.probe(vips[usize::from(closed)].into(), PATIENCE));
    }
}

#[test]
fn a_frame_that_the_fence_cannot_read_is_dropped() {
    let bed = Bed::new();
    let _fence = fence(&bed, Hook::of_kernel());
    let director = bed::Client::new(&bed.director, "eth0");
    let header = |ether_type| Ethernet::new(Mac::BROADCAST, director.mac, ether_type);
    let tag = Tag { service: false, control: 0 };
    let tagged = |count| Ethernet { tags: vec![tag; count], ..header(0x0800) };
    assert!(director.offer(&tagged(4).frame(&[0; 20])));
    assert!(!director.offer(&tagged(5).frame(&[0; 20])));
    for (ether_type, length) in [(0x0800, 19), (0x86dd, 39), (0x0806, 7)] {
        assert!(!director.offer(&header(ether_type).frame(&vec![0; length])), "{ether_type:x}");
    }
}

/// A script that writes one IPv4 packet to `tun0` for each address argument. Only one byte of each
/// packet is in the skb's linear area.
const WRITE_PAGED: &str = "
import fcntl, os, socket, struct, sys
tun = os.open('/dev/net/tun', os.O_RDWR)
fcntl.ioctl(tun, 0x400454ca, struct.pack('16sH22x', b'tun0', 0x5001))
for to in sys.argv[1:]:
    ip = struct.pack('!BBH4xBB2x4s4s', 0x45, 0, 8000, 64, 253, b'\\1' * 4, socket.inet_aton(to))
    os.write(tun, struct.pack('BBHHHH', 0, 0, 1, 0, 0, 0) + ip.ljust(8000, b'\\0'))
";

#[test]
fn a_paged_packet_on_a_device_without_ethernet_is_read() {
    let bed = Bed::new();
    bed::ip(&format!("-n {} tuntap add tun0 mode tun vnet_hdr", bed.director));
    bed::ip(&format!("-n {} link set tun0 up", bed.director));
    let fence = fence(&bed, Hook::of_kernel());
    let addresses = [VIP.to_string(), bed::DIRECTOR_IP.to_string()];
    let write = || Command::new("python3").args(["-c", WRITE_PAGED]).args(addresses).status();
    assert!(bed.on_director(write).unwrap().success());
    assert_eq!(fence.gate.drops().unwrap().ingress.ipv4, 1);
}
