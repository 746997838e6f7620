//! The fence on the real kernel: which packets pass, and until when.

#![allow(clippy::unwrap_used, reason = "the helpers of a test may fail it too")]

use std::net::{IpAddr, Ipv6Addr};
use std::process::{Child, Command};
use std::time::Duration;

use leasehold_dataplane::fence::{Fence, Gate, boot_now};
use leasehold_dataplane::frame::{Arp, Ethernet, Mac, Tag, announcement};
use leasehold_model::{BootNanos, GroupId, Zoned};

use crate::bed::{
    self, Bed, CLIENT_IP, CLIENT_IP6, Client, DIRECTOR_IP, GROUP, VIP, VIP6, ahead, ip, vip,
};

/// A deadline that leaves a busy machine the time for a probe.
const SOON: Duration = Duration::from_secs(2);
/// Long enough for a reply to arrive over a veth on a busy machine.
const PATIENCE: Duration = Duration::from_millis(100);
const LONG: Duration = Duration::from_secs(5);
const BOTH: [IpAddr; 2] = [IpAddr::V4(VIP), IpAddr::V6(VIP6)];

/// Probes until `deadline` has passed, then fails if a reply still arrives.
fn assert_closed_after(client: &bed::Client, vip: IpAddr, deadline: BootNanos) {
    while boot_now() < deadline {
        client.probe(vip, Duration::from_millis(5));
    }
    // Discard any reply that was sent before the deadline and is still queued.
    client.wait_for(Duration::from_millis(20), |_| false);
    assert!(!client.probe(vip, PATIENCE), "{vip} answers after its deadline");
}

#[test]
fn a_bound_vip_replies_only_between_opening_and_its_deadline() {
    let bed = Bed::new();
    let fence = bed.fence();
    let client = bed.client();
    let mut gate = fence.gate().unwrap();
    for vip in BOTH {
        bed.bind(vip);
        assert!(!client.probe(vip, PATIENCE), "{vip} answers and was never opened");
        let deadline = ahead(SOON);
        gate.open_each([(GROUP, deadline)]).unwrap();
        assert!(client.reaches(vip), "{vip} is open and does not answer");
        assert_closed_after(&client, vip, deadline);
        gate.open_each([(GROUP, ahead(LONG))]).unwrap();
        assert!(client.reaches(vip), "{vip} was opened again and does not answer");
        gate.close(GROUP).unwrap();
        assert!(!client.probe(vip, PATIENCE), "{vip} answers though it was closed");
    }
    let drops = gate.drops().unwrap();
    assert!(drops.ingress.arp >= 3 && drops.ingress.neighbour_discovery >= 3, "{drops:?}");
}

/// The child process of the test below: opens the fence and waits to be killed.
fn hold_until_killed(pin_dir: &str) -> ! {
    let mut fence = Fence::open(pin_dir.as_ref()).unwrap();
    fence.attach_all().unwrap();
    fence.gate().unwrap().set_vips(&[(vip(VIP), GROUP)].into()).unwrap();
    fence.gate().unwrap().open_each([(GROUP, ahead(SOON))]).unwrap();
    loop {
        std::thread::park();
    }
}

struct Killed(Child);

impl Drop for Killed {
    fn drop(&mut self) {
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

#[test]
fn a_killed_process_leaves_the_deadline_and_the_next_one_adopts() {
    if let Ok(pin_dir) = std::env::var("LEASEHOLD_TEST_PIN_DIR") {
        hold_until_killed(&pin_dir);
    }
    let bed = Bed::new();
    bed.bind(VIP.into());
    let client = bed.client();
    let holder = Command::new("nsenter")
        .arg(format!("--net=/run/netns/{}", bed.director))
        .arg(std::env::current_exe().unwrap())
        .args(["--exact", &leasehold_lab::test_name()])
        .env("LEASEHOLD_TEST_PIN_DIR", &bed.pin_dir)
        .spawn();
    let holder = Killed(holder.unwrap());
    let limit = ahead(LONG);
    let gate = loop {
        assert!(boot_now() < limit, "the other process has not opened the fence");
        match Gate::adopt(&bed.pin_dir) {
            Ok(gate) if gate.deadline(GROUP).unwrap().is_some() => break gate,
            Ok(_) | Err(_) => std::thread::yield_now(),
        }
    };
    let deadline = gate.deadline(GROUP).unwrap().unwrap();
    // Dropping the holder sends it SIGKILL.
    drop(holder);
    assert!(client.probe(VIP.into(), PATIENCE), "the fence closed with its process");

    let pin_dir = bed.pin_dir.clone();
    let (next, attached_to, unguarded) = bed.on_director(move || {
        let mut fence = Fence::open(&pin_dir).unwrap();
        let unguarded = fence.unguarded().unwrap();
        (fence.attach_all().map(|attached| (fence, attached.lacking, unguarded))).unwrap()
    });
    assert_eq!((attached_to, unguarded), (vec![], vec![]), "what was attached is adopted");
    assert_eq!(next.gate().unwrap().deadline(GROUP).unwrap(), Some(deadline));
    assert_eq!(next.gate().unwrap().vips().unwrap(), [(vip(VIP), GROUP)].into());
    assert_closed_after(&client, VIP.into(), deadline);

    next.gate().unwrap().set_vips(&[(vip(VIP), GROUP)].into()).unwrap();
    next.gate().unwrap().open_each([(GROUP, ahead(LONG))]).unwrap();
    assert!(client.reaches(VIP.into()));
}

#[test]
fn a_deadline_that_is_written_late_opens_nothing() {
    let bed = Bed::new();
    let fence = bed.fence();
    bed.bind(VIP.into());
    let client = bed.client();
    let mut gate = fence.gate().unwrap();
    let computed = ahead(Duration::from_millis(50));
    while boot_now() < computed {
        std::thread::yield_now();
    }
    gate.open_each([(GROUP, computed)]).unwrap();
    assert!(!client.probe(VIP.into(), PATIENCE));
}

/// An Ethernet frame with an IPv4 packet of protocol 253 (RFC 3692: for experiments).
fn ipv4(client: &bed::Client, to: std::net::Ipv4Addr, fragment: u16) -> Vec<u8> {
    let mut packet = vec![0x45, 0, 0, 28, 0, 1];
    packet.extend(fragment.to_be_bytes());
    packet.extend([64, 253, 0, 0]);
    packet.extend(CLIENT_IP.octets());
    packet.extend(to.octets());
    packet.extend([0; 8]);
    Ethernet::new(Mac::BROADCAST, client.mac, 0x0800).frame(&packet)
}

#[test]
fn every_kind_of_packet_to_a_closed_vip_is_dropped() {
    let bed = Bed::new();
    let fence = bed.fence();
    let client = bed.client();
    let dropped = || fence.gate().unwrap().drops().unwrap().ingress;

    // ARP, plain and under one and two VLAN tags.
    let question = client.arp_request(VIP);
    let (header, payload) = Ethernet::parse(&question).unwrap();
    let service = Tag { service: true, control: 5 };
    for tags in [vec![], vec![tag(5)], vec![service, tag(6)]] {
        client.send(&Ethernet { tags, ..header.clone() }.frame(payload));
    }
    assert_eq!(dropped().arp, 3);

    // IPv4, whole and as a fragment, and tagged.
    for fragment in [0, 0x2000, 0x0010] {
        client.send(&ipv4(&client, VIP, fragment));
    }
    let whole = ipv4(&client, VIP, 0);
    let (header, payload) = Ethernet::parse(&whole).unwrap();
    client.send(&Ethernet { tags: vec![tag(9)], ..header }.frame(payload));
    assert_eq!(dropped().ipv4, 4);

    // A neighbour solicitation after hop-by-hop options, after destination options, and in a first
    // fragment. The fence skips all these extension headers.
    let question = client.solicitation(VIP6);
    let (header, packet) = Ethernet::parse(&question).unwrap();
    let (ip, message) = packet.split_at(40);
    for extension in [0u8, 60, 44] {
        let mut packet = ip.to_vec();
        packet[6] = extension;
        packet[5] += 8;
        packet.extend([58, 0, 0, if extension == 44 { 1 } else { 0 }, 0, 0, 0, 0]);
        packet.extend(message);
        client.send(&header.frame(&packet));
    }
    assert_eq!(dropped().neighbour_discovery, 3);

    // IPv6 to the VIP itself.
    let mut packet = vec![0x60, 0, 0, 0, 0, 0, 59, 64];
    packet.extend(CLIENT_IP6.octets());
    packet.extend(VIP6.octets());
    client.send(&Ethernet::new(Mac::BROADCAST, client.mac, 0x86dd).frame(&packet));
    assert_eq!(dropped().ipv6, 1);
}

#[test]
fn traffic_that_is_not_for_a_closed_vip_passes() {
    let bed = Bed::new();
    let fence = bed.fence();
    let client = bed.client();
    // The director's own addresses.
    for own in [DIRECTOR_IP.into(), "fd77::1".parse().unwrap()] {
        assert!(client.reaches(own), "{own}");
    }
    client.send(&ipv4(&client, DIRECTOR_IP, 0));
    // An announcement from the VIP's holder on another host must reach the director.
    client.send(&announcement(VIP.into(), client.mac, false));
    client.send(&announcement(VIP6.into(), client.mac, false));
    assert_eq!(fence.gate().unwrap().drops().unwrap(), Default::default());
}

#[test]
fn a_director_that_does_not_hold_the_vip_is_a_client_of_it() {
    let bed = Bed::new();
    let fence = bed.fence();
    // The client's namespace acts as the holder.
    bed::ip(&format!("-n {} addr add {VIP}/24 dev eth0", bed.client));
    bed::ip(&format!("-n {} addr add {VIP6}/64 dev eth0 nodad", bed.client));
    for vip in BOTH {
        let ping = format!("--net=/run/netns/{} ping -c 1 -W 5 {vip}", bed.director);
        bed::run("nsenter", &ping);
    }
    assert_eq!(fence.gate().unwrap().drops().unwrap(), Default::default());
}

#[test]
fn no_packet_leaves_from_a_closed_vip() {
    let bed = Bed::new();
    let fence = bed.fence();
    let client = bed.client();
    let director = bed::Client::new(&bed.director, "eth0");
    let reply = Arp::request(VIP, director.mac, CLIENT_IP);
    let frame = reply.frame();
    let (header, payload) = Ethernet::parse(&frame).unwrap();
    let with_tags = |tags| Ethernet { tags, ..header.clone() }.frame(payload);
    for frame in [
        announcement(VIP.into(), director.mac, false),
        with_tags(vec![tag(5)]),
        with_tags(vec![tag(5), tag(6)]),
        announcement(VIP6.into(), director.mac, false),
    ] {
        assert!(!director.offer(&frame), "{frame:x?}");
    }

    let received = client.wait_for(PATIENCE, |frame| {
        Ethernet::parse(frame).is_some_and(|(header, _)| header.source == director.mac)
            && (client.is_claim(frame, VIP.into()) || client.is_claim(frame, VIP6.into()))
    });
    assert_eq!(received, None);
    let egress = fence.gate().unwrap().drops().unwrap().egress;
    assert_eq!((egress.arp, egress.ipv6 + egress.neighbour_discovery), (3, 1));

    fence.gate().unwrap().open_each([(GROUP, ahead(LONG))]).unwrap();
    director.send(&announcement(VIP.into(), director.mac, false));
    director.send(&announcement(VIP6.into(), director.mac, false));
    for vip in BOTH {
        assert!(client.wait_for(LONG, |frame| client.is_claim(frame, vip)).is_some(), "{vip}");
    }
}

#[test]
fn a_link_local_vip_is_separate_on_each_link() {
    let bed = Bed::new();
    bed.wire("eth1");
    let (router, other) = (Ipv6Addr::new(0xfe80, 0, 0, 0, 0, 0, 0, 1), GroupId(8));
    let fence = bed.fence();
    let vips = [(vip(router), GROUP), (Zoned::new(router.into(), "eth1"), other)].into();
    fence.gate().unwrap().set_vips(&vips).unwrap();
    let mut gate = fence.gate().unwrap();
    assert_eq!(gate.vips().unwrap(), vips);
    bed.bind(router.into());
    ip(&format!("-n {} addr add {router}/64 dev eth1 nodad", bed.director));
    let clients = ["eth0", "eth1"].map(|link| Client::new(&bed.client, link));
    for (open, closed) in [(GROUP, other), (other, GROUP)] {
        gate.close(closed).unwrap();
        gate.open_each([(open, ahead(LONG))]).unwrap();
        let answers = |client: &Client| client.probe(router.into(), PATIENCE);
        assert_eq!(clients.each_ref().map(answers), [open == GROUP, open == other]);
    }

    // While the VIP is closed on eth0, tagged frames pass on to the VLAN's interface. Tag 0 counts
    // as untagged.
    let dropped = || gate.drops().unwrap().ingress.neighbour_discovery;
    let question = clients[0].solicitation(router);
    let (header, packet) = Ethernet::parse(&question).unwrap();
    for (vlan, more) in [(7, 0), (0, 1)] {
        let before = dropped();
        clients[0].send(&Ethernet { tags: vec![tag(vlan)], ..header.clone() }.frame(packet));
        assert_eq!(dropped() - before, more, "VLAN {vlan}");
    }
}

#[test]
fn vips_are_set_by_difference_and_follow_their_group() {
    let bed = Bed::new();
    let fence = bed.fence();
    let mut gate = fence.gate().unwrap();
    let other: IpAddr = "10.77.0.101".parse().unwrap();
    bed.bind(VIP.into());
    bed.bind(other);
    let client = bed.client();
    assert!(client.reaches(other), "a VIP that the fence does not know is not fenced");

    let moved = GroupId(8);
    fence.gate().unwrap().set_vips(&[(vip(VIP), moved), (vip(other), GROUP)].into()).unwrap();
    assert_eq!(gate.vips().unwrap(), [(vip(VIP), moved), (vip(other), GROUP)].into());
    gate.open_each([(GROUP, ahead(LONG))]).unwrap();
    assert!(client.reaches(other));
    assert!(!client.probe(VIP.into(), PATIENCE), "its new group is not open");
    gate.open_each([(moved, ahead(LONG))]).unwrap();
    assert!(client.reaches(VIP.into()));

    gate.close_all().unwrap();
    assert_eq!((gate.deadline(GROUP).unwrap(), gate.deadline(moved).unwrap()), (None, None));
    for closed in [VIP.into(), other] {
        assert!(!client.probe(closed, PATIENCE));
    }
    let vips: std::collections::BTreeMap<Zoned, GroupId> = (0..20_000u32)
        .map(|number| (vip((0x0b00_0000 + number).to_be_bytes()), GroupId(number)))
        .collect();
    fence.gate().unwrap().set_vips(&vips).unwrap();
    assert_eq!(gate.vips().unwrap(), vips);
    for number in 0..20_000 {
        gate.open_each([(GroupId(number), BootNanos(1))]).unwrap();
    }
}

/// An 802.1Q tag with priority 0.
fn tag(vlan: u16) -> Tag {
    Tag { service: false, control: vlan }
}
